"""An experiment, and the recording of its run.

An experiment is a list of steps, optional faults, and the state to expect at each *checkpoint*. Checkpoint 0 is before the
first step, and checkpoint n is after step n. Every run of an exploration is an experiment:

| run                 | steps                                   | expected state                            |
|---------------------|-----------------------------------------|-------------------------------------------|
| reference           | the scenario                            | none; the run records it                  |
| run with a fault    | the scenario                            | that of the references after each step    |
| check of a property | create the sample, then the check's own | the check's goal, based on the references |
| control             | as a failed run, without fault or check | as for the failed run                     |
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Hashable, Mapping, Sequence
from enum import Enum, auto
from typing import Any, NamedTuple

from apiserver.client import Client
from apiserver.diagnosis.assumptions import Assumptions
from apiserver.explore.comparing.assessment import Assessment
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.differences import ObjectName
from apiserver.explore.planning.points import Trace
from apiserver.explore.results import Check, PlannedFault, Step
from apiserver.server.interception import LoggedRequest

Symptoms = frozenset[Hashable]
"""The symptoms of a failed run, in a form that can be compared between runs.

These are the keys of the differences, or the run's `Ending` if the run has failed in another way, such as a hot loop.
"""


class Activity(NamedTuple):
    """A summary of the operator's requests between a step and the next checkpoint.

    Attributes:
        requests: The numbers of its requests, by verb and resource. Watches, Events and Leases are left out.
        pause_s: The longest time for which it was quiet, and then sent another request.
        is_polling: Whether it keeps sending requests although nothing changes.
    """

    requests: Counter[tuple[str, str]]
    pause_s: float
    is_polling: bool


class Profile(NamedTuple):
    """How the operator behaves in a whole run without a fault. The defaults stand for an unknown operator.

    Attributes:
        watched: The resources that it watches once it has started.
        requests: The number of its requests.
        duration_s: The duration of the run.
        step_s: The longest time from the start of a step to its last change.
        pause_s: The longest time for which it has seemed idle while the scenario was still waiting for it.
        has_timer: Whether it reconciles again after a pause, without an event, in any step.
        stack_traces: The signatures of the stack traces that it logs.
        missing_rules: The RBAC rules that it lacks.
    """

    watched: frozenset[str] = frozenset()
    requests: int = 0
    duration_s: float = 0.0
    step_s: float = 0.0
    pause_s: float = 0.0
    has_timer: bool = False
    stack_traces: frozenset[str] = frozenset()
    missing_rules: frozenset[str] = frozenset()


class Wait(Enum):
    """How long the operator must be idle at a checkpoint before the state is compared."""

    NONE = auto()
    """The next step starts at once, without a comparison."""
    QUIET = auto()
    """A short idle time is enough, because reaching the expected state shows that the operator has done its work."""
    SETTLED = auto()
    """The operator must be idle for as long as in a reference (`Timers.settled_s`).

    This is for a checkpoint without an expected state, or with a state that is already right before the operator
    reacts.
    """
    OPERATOR = auto()
    """Like SETTLED, but only the operator must be idle. The cluster may stay busy, for example with retrying an image pull."""
    TIMERS = auto()
    """The run waits for `Expectation.hold_s` after the last change, to reveal the operator's slow timers and loops."""


Assess = Callable[[Sequence["Checkpoint"], EndState], Assessment]
"""Compares a state with the expected one. The first argument has the run's earlier checkpoints."""


class Expectation(NamedTuple):
    """How a run waits at one checkpoint, and which state it expects there.

    Attributes:
        wait: For how long the operator must be idle.
        assess: The comparison; None if any state is right.
        usual: What the operator does in the references; None if they do not have this step.
        awaits_retries: Whether a retry that is known to be pending counts as work. A user's scenario may leave a handler
            failing on purpose, until its next step.
        is_irreversible: Whether no later write can repair a violation, so that the operator needs no patience.
        hold_s: The shortest time that the run spends at the checkpoint.
    """

    wait: Wait = Wait.SETTLED
    assess: Assess | None = None
    usual: Activity | None = None
    awaits_retries: bool = False
    is_irreversible: bool = False
    hold_s: float = 0.0


class Trial(NamedTuple):
    """A fault or a check, together with the step of an experiment at which it starts.

    Attributes:
        planned: The fault or the check.
        step: The step right before which the fault is armed, or with which the check begins. With 0, a fault is armed
            before the operator starts.
        earlier_occurrences: How many requests that match the fault's point are sent before that step. They are
            subtracted from the point's `occurrence`, because the fault is armed too late to count them.
        spans_until: The checkpoint until which a lasting fault continues; 0 if it ends at the next checkpoint.
    """

    planned: PlannedFault | Check
    step: int
    earlier_occurrences: int = 0
    spans_until: int = 0


class Experiment(NamedTuple):
    """The plan of one run: its scenario, its faults or checks, and the expected state after each step.

    Attributes:
        role: The purpose of the run, such as "control". It names the directory of the run's artifacts.
        scenario: A function that takes the cluster, and executes the steps.
        expectations: One for each checkpoint. Without any, the run only records the state at each checkpoint.
        trials: The faults or checks, in the order of their steps. Until the first one begins, a difference is no failure.
        profile: What is known about the operator.
        is_reference: Whether the run records what other runs will expect.
        is_derived: Whether the steps are derived from samples, and not written by the user.
        is_patient: Whether the operator gets the whole patience. Otherwise the run fails as soon as the operator is late.
        is_fast: Whether the run uses the faster clock, if the exploration has one.
        own_kinds: The API groups and resources that the operator must be allowed to list. By default, these are the
            custom resources that a user's scenario writes.
        usual_steps: The steps of the references, if a user's function may take other ones.
        last_checkpoint: The checkpoint at which the run stops; None for the end of the scenario.
        afterward: The expectation for one more checkpoint, which follows the last one without a step.
        inspect: Called with a client at the end of a run that has not failed, while the operator is still running.
    """

    role: str
    scenario: Callable[[Any], object]
    expectations: Sequence[Expectation] = ()
    trials: Sequence[Trial] = ()
    profile: Profile = Profile()
    is_reference: bool = False
    is_derived: bool = False
    is_patient: bool = True
    is_fast: bool = False
    own_kinds: Sequence[tuple[str, str]] = ()
    usual_steps: Sequence[Step] | None = None
    last_checkpoint: int | None = None
    afterward: Expectation | None = None
    inspect: Callable[[Client], Awaitable[None]] | None = None

    @property
    def has_faults(self) -> bool:
        return any(isinstance(trial.planned, PlannedFault) for trial in self.trials)


class Checkpoint(NamedTuple):
    """The state and the requests that a run has recorded after one step, or at the moment of its failure in that step.

    Attributes:
        number: The position of its expectation in the experiment.
        state: The state of the cluster.
        assessment: How that state differs from the expected one.
        is_skipped: Whether the next step has started without waiting for the operator.
        is_tested: Whether a fault or a check had begun.
        activity: What the operator has done since the step.
        requests: The operator's requests since the step.
        rejected: The writes of any client since the step that the server has rejected as invalid or forbidden.
        watched: The resources that the operator was watching.
        pending_pods: For some of the pods that are Pending, what `apiserver why` says.
    """

    number: int
    state: EndState
    assessment: Assessment
    is_skipped: bool
    is_tested: bool
    activity: Activity
    requests: Sequence[LoggedRequest]
    rejected: Sequence[LoggedRequest]
    watched: frozenset[str]
    pending_pods: Mapping[ObjectName, str]


class Ending(Enum):
    """Why a run has ended."""

    FINISHED = auto()
    DIVERGED = auto()
    """The run has ended early without a failure: the operator has missed steps, and its state is right for that.

    The later states of the references do not apply to such a run.
    """
    WRONG_STATE = auto()
    NEVER_IDLE = auto()
    HOT_LOOP = auto()
    EXITED = auto()
    SCENARIO_FAILED = auto()
    STEP_REJECTED = auto()
    """The scenario has failed because a step has raised another error than a timeout."""


class TrialRecord(NamedTuple):
    """Whether a fault or a check has really taken place in a run, and which request the fault has hit.

    Attributes:
        has_begun: Whether the fault was injected, or the check has taken its first step.
        miss: If a fault has begun, but not as planned, a sentence that says why. Otherwise "".
        hit: The request that the fault has hit.
        could_span: Whether the next step was due while the fault lasted.
    """

    has_begun: bool
    miss: str
    hit: LoggedRequest | None
    could_span: bool


class Exit(NamedTuple):
    """The operator has exited by itself in a run with faults, and was restarted.

    Attributes:
        code: The exit code.
        is_tested: Whether a fault had begun.
    """

    code: int
    is_tested: bool


class Recording(NamedTuple):
    """Everything that a finished run has observed: states, requests, the log, and how it ended.

    The run's verdict is computed from this value alone.

    Attributes:
        experiment: The experiment.
        ending: Why the run has ended.
        error: What the operator or the scenario did instead of finishing, in a sentence; "" for a wrong state.
        checkpoints: The checkpoints, in order. If the run has failed, the last one shows the failure.
        trials: The records of the faults and checks that the run has got to. It has not tried the others.
        exits: The exits of the operator that have not ended the run.
        is_late: Whether the run has had to wait for a timer of the operator after a trial had begun.
        is_conclusive: Whether the operator has had the whole patience for a single trial.
        has_ended_midway: Whether the scenario had further steps or waits.
        has_exec_handlers: Whether the test has set handlers for commands in pods.
        trace: The requests of all clients, and the steps.
        requests: The operator's requests.
        log: The operator's whole output. It may contain the values of Secrets.
        profile: How the operator has behaved.
        duration_s: The duration, in seconds of real time.
        exception: The error that the scenario has raised.
        assumptions: What the simulated nodes have assumed about containers.
        has_own_network: Whether the operator has run in a network namespace of its own.
    """

    experiment: Experiment
    ending: Ending
    error: str
    checkpoints: Sequence[Checkpoint]
    trials: Sequence[TrialRecord]
    exits: Sequence[Exit]
    is_late: bool
    is_conclusive: bool
    has_ended_midway: bool
    has_exec_handlers: bool
    trace: Trace
    requests: Sequence[LoggedRequest]
    log: Sequence[str]
    profile: Profile
    duration_s: float
    exception: BaseException | None
    assumptions: Assumptions = Assumptions()
    has_own_network: bool = False

    def __repr__(self) -> str:
        """Describes the recording without its log, which may contain Secrets. pytest prints the arguments of failed calls."""
        return f"<Recording of a {self.experiment.role}: {self.ending.name}>"

    @property
    def last(self) -> Checkpoint:
        return self.checkpoints[-1]

    @property
    def has_failed(self) -> bool:
        return self.ending not in (Ending.FINISHED, Ending.DIVERGED)

    @property
    def symptoms(self) -> Symptoms:
        """What is wrong at the last checkpoint."""
        if self.has_failed and self.ending is not Ending.WRONG_STATE:
            return frozenset([self.ending])
        return frozenset(difference.key for difference in self.last.assessment.violations)

    def find_trial(self, planned: PlannedFault | Check) -> tuple[Trial, TrialRecord]:
        """Returns the trial for a fault or a check, and the record of that trial. The run must have reached the trial."""
        pairs = zip(self.experiment.trials, self.trials, strict=False)
        return next((trial, record) for trial, record in pairs if trial.planned == planned)


def count_equal_steps(first: Sequence[Step], second: Sequence[Step]) -> int:
    """Counts the steps with which two runs both begin. Only their methods count, since names may be generated."""
    count = 0
    for one, other in zip(first, second, strict=False):
        if one.method != other.method:
            break
        count += 1
    return count
