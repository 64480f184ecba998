"""The messages between the state machine of a run and its driver: observations (`RunSample`), and actions."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from apiserver.diagnosis.assumptions import Assumptions
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.differences import ObjectName
from apiserver.explore.planning.tracker import Observation
from apiserver.explore.results import Step
from apiserver.explore.running.experiment import Recording, Trial
from apiserver.server.interception import LoggedRequest
from apiserver.testing.operator.samples import ClientSample


class ScenarioStatus(NamedTuple):
    """The progress of the thread that executes the scenario: its steps so far, and whether it is paused or has ended.

    Attributes:
        steps: The steps that have begun.
        is_paused: Whether a step waits for `TakeStep`.
        is_in_call: Whether a call of the cluster is in progress. Otherwise the scenario computes, sleeps, or has ended.
        is_in_step: Whether a step is in progress.
        timed_calls: How many waits and steps have begun. Each has a timeout of its own.
        has_ended: Whether the scenario has returned or raised an error.
        error: That error in one line; "" if there is none.
        has_step_failed: Whether the last step has raised an error other than a timeout.
    """

    steps: Sequence[Step] = ()
    is_paused: bool = False
    is_in_call: bool = False
    is_in_step: bool = False
    timed_calls: int = 0
    has_ended: bool = False
    error: str = ""
    has_step_failed: bool = False


class RunSample(NamedTuple):
    """One observation of a run: the operator, the cluster's objects and the scenario at one moment.

    The driver takes such a sample many times per second. It has nothing to do with the sample objects of `--sample`.

    Attributes:
        client: The operator and the requests.
        state: The objects of the cluster. It is the same value as in the previous sample, unless one has been written.
        scenario: The scenario.
        triggered: The positions of the armed faults whose request the operator has sent.
        webhook_problem: Why the operator's webhooks do not respond yet, as a sentence; "" once they have.
        unused_fault: After the end of the scenario, the error for a fault of its own that has hit nothing; otherwise "".
    """

    client: ClientSample
    state: EndState
    scenario: ScenarioStatus = ScenarioStatus()
    triggered: frozenset[int] = frozenset()
    webhook_problem: str = ""
    unused_fault: str = ""


@dataclass(frozen=True)
class StartOperator:
    """Start the first process of the operator."""


@dataclass(frozen=True)
class StartScenario:
    """Start the thread of the scenario, which pauses before each step."""


@dataclass(frozen=True)
class ArmFault:
    """Prepare the fault of this trial, and cancel the previous fault if it has not begun.

    Trials are armed in the order of their positions.
    """

    trial: Trial


@dataclass(frozen=True)
class BeginFault:
    """Do what the fault of an armed trial needs besides a rule of the server, such as killing the operator."""

    position: int


@dataclass(frozen=True)
class EndFault:
    """End a lasting fault."""

    position: int


@dataclass(frozen=True)
class TakeStep:
    """Resume the paused scenario, so that it executes the step with this number."""

    number: int


@dataclass(frozen=True)
class DiagnosePods:
    """Find out why pods are Pending in the state of a checkpoint, for the report. `position` is the checkpoint's index."""

    position: int


@dataclass(frozen=True)
class PublishInterim:
    """Tell the scheduler that the operator is late, with the recording that the run would have if it failed now.

    `recording` is None if the operator has recovered since then.
    """

    recording: Recording | None


@dataclass(frozen=True)
class Inspect:
    """Call `Experiment.inspect`."""


@dataclass(frozen=True)
class Sleep:
    """Take the next sample after an interval, or as soon as the scenario pauses or ends.

    Attributes:
        interval_s: That interval.
        is_busy: Whether the run needs a CPU.
        is_waiting: Whether it is waiting for a timer of the operator, or for the end of the patience.
    """

    interval_s: float
    is_busy: bool
    is_waiting: bool


@dataclass(frozen=True)
class End:
    """The run is over."""

    recording: Recording


@dataclass(frozen=True)
class Abort:
    """The operator cannot run at all. The recording's `error` says why.

    Attributes:
        recording: The run so far.
        may_be_interference: Whether another run may be the cause, so that this one must be repeated.
        may_be_due_to_pod: Whether the cause may be something that the operator's process lacks, compared with a pod.
    """

    recording: Recording
    may_be_interference: bool
    may_be_due_to_pod: bool


Action = (
    StartOperator
    | StartScenario
    | ArmFault
    | BeginFault
    | EndFault
    | TakeStep
    | DiagnosePods
    | PublishInterim
    | Inspect
    | Sleep
    | End
    | Abort
)
"""An instruction of the state machine for the driver.

A list of actions is executed in order. The last action, and no other, is `Sleep`, `End` or `Abort`.
"""


class Details(NamedTuple):
    """The parts of a `Recording` that the state machine does not need, such as the operator's log.

    The driver reads them only when it completes a recording, and not with each sample.

    Attributes:
        hits: For each armed trial, the `hit` of its `TrialRecord`.
        misses: For each armed trial, the `miss` of its `TrialRecord`.
        observations: As in `Trace`.
        diagnoses: The results of `DiagnosePods`, by the position of the checkpoint.

    `Recording` documents the other attributes.
    """

    log: Sequence[str]
    hits: Sequence[LoggedRequest | None]
    misses: Sequence[str]
    observations: Mapping[int, Observation]
    diagnoses: Mapping[int, Mapping[ObjectName, str]]
    exception: BaseException | None
    has_exec_handlers: bool
    assumptions: Assumptions
    duration_s: float
    has_own_network: bool = False


def add_details(recording: Recording, details: Details) -> Recording:
    """Returns a recording of the state machine with the details that the driver has read, such as the log."""
    checkpoints = []
    for position, checkpoint in enumerate(recording.checkpoints):
        checkpoints.append(checkpoint._replace(pending_pods=details.diagnoses.get(position, {})))
    trials = []
    for record, hit, miss in zip(recording.trials, details.hits, details.misses, strict=False):
        trials.append(record._replace(hit=hit, miss=miss))
    return recording._replace(
        checkpoints=checkpoints,
        trials=trials,
        trace=recording.trace._replace(observations=details.observations),
        log=details.log,
        exception=details.exception,
        has_exec_handlers=details.has_exec_handlers,
        assumptions=details.assumptions,
        duration_s=details.duration_s,
        has_own_network=details.has_own_network,
    )
