"""The rules for how long a run waits. Each is a function of the run's situation, and machine.py applies them."""

from __future__ import annotations

from apiserver.explore.kopf import find_failing_handler
from apiserver.explore.running.durations import START_S, TIMER_S
from apiserver.explore.running.experiment import Expectation, Wait
from apiserver.explore.running.pods import is_warming_up
from apiserver.explore.running.situation import Situation
from apiserver.explore.running.trials import REQUEST_ERRORS
from apiserver.testing.operator.durations import BACKOFF_S, POLL_S, QUIET_S, SETTLED_S, SLEEP_S
from apiserver.testing.operator.idleness import POLLING_ROUNDS, ClientState

# ---- the start ----


def is_retrying_before_watches(run: Situation) -> bool:
    """Returns whether the operator is waiting to retry a request, and has not opened its watches.

    kopf with only a Role retries its list of namespaces for 54 s, and then begins to work.
    """
    if run.judgment.state is not ClientState.AWAITING_RETRY:
        return False
    watched = run.sample.client.watched
    if run.experiment.is_reference:
        return not watched
    return not run.experiment.profile.watched <= watched


def has_started(run: Situation) -> bool:
    """Returns whether the operator has opened its watches, and its webhooks respond."""
    if not run.judgment.is_ready or is_retrying_before_watches(run):
        return False
    # A reference does not know the watches yet. Twice QUIET_S lets the operator open all of them.
    return not run.experiment.is_reference or run.judgment.idle_s >= 2 * QUIET_S


def find_max_start_s(run: Situation) -> float:
    """Returns for how long the operator may be starting."""
    max_start_s = START_S + run.experiment.profile.duration_s
    may_be_compiling = run.operator.is_busy and not run.judgment.is_ready  # as `go run` does
    if may_be_compiling or is_retrying_before_watches(run):
        return max_start_s + run.patience_s
    return max_start_s


# ---- a checkpoint ----


def is_users_reference(run: Situation) -> bool:
    return run.experiment.is_reference and not run.experiment.is_derived


def is_idle(run: Situation, expectation: Expectation) -> bool:
    """Returns whether the operator has been idle for long enough that the state can be compared."""
    if run.trials.is_lasting or run.judgment.idle_s < _find_min_idle_s(run, expectation):
        return False
    if expectation.wait is Wait.QUIET:
        return True
    # A new process may wait for its predecessor to expire before it watches, as with kopf's peering.
    lacks_watches = not run.experiment.profile.watched <= run.sample.client.watched
    if lacks_watches and run.waited_s < run.patience_s:
        return False
    return not is_pod_warming_up(run)


def _find_min_idle_s(run: Situation, expectation: Expectation) -> float:
    usual, timers, current = expectation.usual, run.timers, run.trials.current
    if is_users_reference(run) and not run.scenario.steps:
        return 2 * QUIET_S  # the operator has nothing to reconcile again
    if expectation.wait is not Wait.QUIET:
        return timers.settled_s

    # The request that the fault is to hit may be one of the last, and leave no trace in the state.
    if current is not None and (point := current.awaited_point) is not None:
        is_last_chance = run.checkpoint_number == point.step if point.has_step else run.scenario.has_ended
        if is_last_chance:
            return timers.settled_s

    # The operator has not reacted to the error that the fault has injected.
    last_request = run.operator.last_request
    has_injected_error = current is not None and current.has_begun and current.kind in REQUEST_ERRORS
    if has_injected_error and last_request is not None and last_request.faults:
        return max(timers.scale(BACKOFF_S), timers.settled_s)

    # A last reconcile leaves no trace in the state either, but could repair what the next step is to test.
    if usual is None:
        return timers.settled_s if run.experiment.profile.has_timer else QUIET_S
    if usual.is_polling:
        return QUIET_S
    # On a starved host, a timer takes next to no time on the run's clock. Then only the missing requests show it.
    lacks_requests = not run.is_tested and not run.step_log.counts >= usual.requests
    if usual.pause_s > TIMER_S or lacks_requests:
        return timers.settled_s

    # Before a fault, it is enough that the operator has sent all requests of the references.
    is_before_fault = run.experiment.has_faults and not run.is_tested and not run.scenario.has_ended
    if is_before_fault:
        return usual.pause_s + POLL_S / 2
    return QUIET_S


def find_max_busy_s(run: Situation) -> float:
    """Returns how long the operator may stay busy at a checkpoint before the run fails as "never idle".

    An operator that works periodically gets one period more than the patience, so that it can be judged while it is
    idle.
    """
    patience_s = run.patience_s
    if not run.experiment.has_faults:
        patience_s = max(patience_s, START_S)
    return patience_s + run.timers.scale(SLEEP_S) + run.experiment.profile.step_s


def is_pod_warming_up(run: Situation) -> bool:
    """Returns whether the run should wait for a pod that is about to become ready.

    This applies only to derived scenarios. A scenario that the user has written has its own waits.
    """
    patience_s = run.conditions.patience_s
    if not run.experiment.is_derived or run.waited_s > patience_s:
        return False
    return run.sample.client.timer_s < patience_s and is_warming_up(run.sample.state)


def is_held_up(run: Situation) -> bool:
    """Returns whether the operator has done nothing yet, is waiting to retry a request, and still has patience left.

    The run does not wait for the retries of an operator that has already worked, because an informer that lacks an
    optional RBAC rule retries forever.
    """
    is_in_backoff = run.judgment.state is ClientState.AWAITING_RETRY
    return is_in_backoff and not run.has_operator_worked and run.waited_s < run.conditions.patience_s


def find_failing_work(run: Situation) -> str:
    """Describes work that the operator has failed to do and will retry, such as a rejected write; "" if there is no
    sign of any.
    """
    if rejected := run.operator.find_rejected_write():
        return f"the operator keeps sending a write that the server rejects: {rejected}"
    return find_failing_handler(run.sample.state)


def is_late(run: Situation) -> bool:
    """Returns whether the operator seems to be waiting for a retry timer.

    That is so if a fault or a check has begun, and the operator has been idle for long although the run still waits for
    it.
    """
    if not run.is_tested or run.trials.is_lasting:
        return False
    if run.judgment.idle_s < QUIET_S or run.operator.unchanged_s < run.timers.late_s:
        return False
    return not is_pod_warming_up(run)


class TimerWatch:
    """Watches an idle operator for slow timers, at a checkpoint with `Wait.TIMERS`.

    For example, it learns that the operator writes again after a pause of 5 s, so that other runs can wait that long.

    Attributes:
        longest_change_pause_s: The longest pause after which an object has changed again.
    """

    def __init__(self, run: Situation, hold_s: float) -> None:
        self.longest_change_pause_s = 0.0
        self._run = run
        self._hold_s = hold_s
        self._request_pauses_s: list[float] = []  # those that a request without a change has ended
        self._remember()

    def _remember(self) -> None:
        self._changes = self._run.operator.changes
        self._requests = self._run.step_log.counts.total()
        self._unchanged_s = self._run.operator.unchanged_s

    def update(self) -> bool:
        """Takes note of the latest sample. Returns whether it shows a change."""
        step_log = self._run.step_log
        has_changed = self._run.operator.changes != self._changes
        if has_changed:
            self.longest_change_pause_s = max(self.longest_change_pause_s, self._unchanged_s)
        elif step_log.counts.total() != self._requests and step_log.last_pause_s > SETTLED_S:
            self._request_pauses_s.append(step_log.last_pause_s)
        self._remember()
        return has_changed

    @property
    def is_periodic(self) -> bool:
        """Whether requests come back again and again. They are then a resync, for which no step needs to wait."""
        has_many_rounds = len(self._request_pauses_s) >= POLLING_ROUNDS
        return has_many_rounds or self._run.operator.unchanged_s > POLLING_ROUNDS * self._hold_s

    @property
    def is_over(self) -> bool:
        operator, pauses_s = self._run.operator, self._request_pauses_s
        may_come_back = bool(pauses_s) and operator.quiet_s < max(pauses_s) + SETTLED_S
        return operator.unchanged_s >= self._hold_s and (self.is_periodic or not may_come_back)


# ---- a lasting fault ----


def should_end_fault(run: Situation, *, has_step_written: bool) -> bool:
    """Returns whether a lasting fault should end, because nothing makes progress any more while it lasts."""
    scenario, fault, timers = run.scenario, run.trials.current, run.timers
    assert fault is not None
    assert fault.is_lasting

    # An operator that retries because of the fault never becomes idle.
    usual_duration_s = run.experiment.profile.duration_s
    lasting_s = run.now_s - fault.began_s
    if lasting_s > usual_duration_s + timers.scale(BACKOFF_S) and run.sample.client.has_connected:
        return True
    if lasting_s > usual_duration_s + START_S:
        return True

    if scenario.is_in_step and not has_step_written:
        return False  # the operator would miss nothing
    if run.trials.is_spanned(scenario):
        return False
    if not scenario.is_in_call and not scenario.has_ended:
        min_idle_s = SETTLED_S  # the scenario's next step may be a moment away
    elif fault.kind == "stale-cache":
        min_idle_s = timers.scale(SETTLED_S)
    else:
        min_idle_s = QUIET_S
    return min(lasting_s, run.judgment.idle_s) >= min_idle_s


def holds_reads(run: Situation) -> bool:
    """Returns whether a read of the scenario must wait for the operator.

    It must after a fault at a step, because the scenario may rely on the operator's being fast.
    """
    current = run.trials.current
    if current is None or not current.has_begun or current.first_step is None:
        return False
    may_have_work = current.is_lasting or run.scenario.is_in_step or run.judgment.idle_s < QUIET_S
    return may_have_work and run.waited_s < run.patience_s
