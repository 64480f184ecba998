"""A run as a state machine. The runs (runs.py) only report which events hold; this table decides what follows.

    STARTING ─▶ PLAYING ─▶ SETTLING ─────────────────▶ LEAVING ─▶ FINISHED
                 ▲  │        │  └─▶ RECOVERING ─▶ ─────┘  │
                 │  ▼        ▼          ▼                 │
                 │ failure  HOLDING   failure             │
                 └────────────────────────────────────────┘

The scenario is paused before each step, and at its end. These moments are the *checkpoints*; the first has the number 0.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from enum import Enum, auto


class State(Enum):
    """Where a run is."""

    STARTING = auto()
    """The operator starts."""
    PLAYING = auto()
    """The scenario executes a step, or waits."""
    SETTLING = auto()
    """At a checkpoint, without a fault so far. Nothing is judged."""
    RECOVERING = auto()
    """At a checkpoint, after the fault. The state must become right."""
    HOLDING = auto()
    """A control stays at the checkpoint at which another run has failed."""
    LEAVING = auto()
    """The checkpoint is over."""
    FINISHED = auto()
    WRONG_STATE = auto()
    EXTRA_WRITES = auto()
    NEVER_IDLE = auto()
    SCENARIO_FAILED = auto()


class Event(Enum):
    """What holds at one moment of a run."""

    READY = auto()
    """The operator has started."""
    STEP_DUE = auto()
    """The scenario is paused before a step."""
    SCENARIO_ENDED = auto()
    SCENARIO_ERROR = auto()
    """The scenario has raised an error, or polls although nothing changes any more."""
    FAULTED = auto()
    """The fault has begun."""
    FAULT_LASTS = auto()
    """The fault has begun, and has not ended."""
    UNCHECKED = auto()
    """The next step starts without a comparison: it starts early, a fault spans it, or the references have no state."""
    HOLD = auto()
    """This is the checkpoint that a control is to observe."""
    RIGHT = auto()
    """The operator is idle, no fault lasts, and the state is that of the references."""
    RECREATED = auto()
    """As RIGHT, but an object was deleted and made again."""
    SETTLED = auto()
    """The operator has been idle for so long that nothing more is expected."""
    OUT_OF_PATIENCE = auto()
    """The patience is over, and the operator is idle. A periodic resync thus does not change the verdict."""
    RESTLESS = auto()
    """The operator is in a hot loop, or is not idle even after the patience."""
    RELEASED = auto()
    """A control has seen what it was to see."""


TRANSITIONS: Mapping[State, Mapping[Event, State]] = {
    State.STARTING: {
        Event.READY: State.PLAYING,
        Event.RESTLESS: State.NEVER_IDLE,
    },
    State.PLAYING: {
        Event.RESTLESS: State.NEVER_IDLE,
        Event.SCENARIO_ERROR: State.SCENARIO_FAILED,
        Event.STEP_DUE: State.SETTLING,
        Event.SCENARIO_ENDED: State.SETTLING,
    },
    State.SETTLING: {
        Event.FAULTED: State.RECOVERING,
        Event.HOLD: State.HOLDING,
        Event.UNCHECKED: State.LEAVING,
        Event.RIGHT: State.LEAVING,
        Event.SETTLED: State.LEAVING,
        Event.RESTLESS: State.NEVER_IDLE,
    },
    State.RECOVERING: {
        Event.RESTLESS: State.NEVER_IDLE,
        Event.UNCHECKED: State.LEAVING,
        Event.RECREATED: State.EXTRA_WRITES,
        Event.RIGHT: State.LEAVING,
        Event.OUT_OF_PATIENCE: State.WRONG_STATE,
    },
    State.HOLDING: {
        Event.RESTLESS: State.NEVER_IDLE,
        Event.RELEASED: State.FINISHED,
    },
    State.LEAVING: {
        Event.STEP_DUE: State.PLAYING,
        Event.FAULT_LASTS: State.RECOVERING,  # "stale-restart" begins after the last checkpoint
        Event.SCENARIO_ENDED: State.FINISHED,
    },
}
"""For each state, the events that end it. If several hold, the first one counts. A state without a row ends the run."""


def find_next_state(state: State, events: Collection[Event]) -> State | None:
    """Returns the state that follows; None if the run stays where it is."""
    return next((target for event, target in TRANSITIONS[state].items() if event in events), None)
