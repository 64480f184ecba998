"""Decides when the waits of `run_operator` end: for a start, for a takeover and for idleness. It does no I/O and reads no clock.

The caller asks after each sample, and passes the state that the previous call has returned.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from apiserver.client import Object
from apiserver.testing.operator.durations import BACKOFF_S, QUIET_S, SETTLED_S, SLEEP_S
from apiserver.testing.operator.idleness import ClientHistory, ClientState, IdleCriteria, judge_client

START_QUIET_S = 2 * QUIET_S
"""For how long a new process must have been idle. The test pays this for each start, so it is shorter than SETTLED_S."""


class StartWait(NamedTuple):
    """The state of a wait for a start.

    Attributes:
        starts: How many processes have been started, including the one that is awaited.
        since_s: When `watched` or `is_standby` last changed, on the clock of the history.
        watched: What the process watched at the last sample.
        is_standby: Whether it was a standby at the last sample.
    """

    starts: int
    since_s: float
    watched: frozenset[str] = frozenset()
    is_standby: bool = False


def has_started(wait: StartWait, history: ClientHistory) -> tuple[bool, StartWait]:
    """Returns whether the newest process has started, and the next state of the wait.

    A process has started if it is idle, or if it has opened no further watch for BACKOFF_S. The second condition is for an
    operator that finds work at once. The test need not wait until that is done.
    """
    sample = history.latest
    if sample.starts < wait.starts:
        return False, wait  # the last sample shows the previous process
    if (sample.watched, sample.is_standby) != (wait.watched, wait.is_standby):
        wait = wait._replace(since_s=history.now_s, watched=sample.watched, is_standby=sample.is_standby)
    unchanged_s = history.now_s - wait.since_s

    judgment = judge_client(history, IdleCriteria.assume(sample.watched, START_QUIET_S))
    if not judgment.is_ready:
        return False, wait
    if sample.watched and unchanged_s >= BACKOFF_S:
        return True, wait
    if not sample.watched and sample.is_standby:
        # It will watch only when the older process has gone, and that one stays until this one is ready.
        return unchanged_s >= START_QUIET_S, wait
    if not sample.watched and judgment.state is ClientState.AWAITING_RETRY:
        return False, wait  # kopf retries a denied list of namespaces for a minute, and only then begins to watch
    if sample.watched and history.has_pending_list:
        return False, wait  # with realistic delays, the first list of a custom resource gets 429
    return judgment.idle_s >= START_QUIET_S, wait


def are_elections_over(leases: Iterable[Object | None]) -> bool:
    """Returns whether each Lease that a successor has read has a holder. None stands for a Lease that does not exist."""
    return all(lease is None or (lease.get("spec") or {}).get("holderIdentity") for lease in leases)


class IdleWait(NamedTuple):
    """The state of `wait_idle`. The times are on the clock of the history.

    Attributes:
        disturbed: The resources whose watches a fault has affected. A refused connection or a broken watch is no failed
            request in the log, but the operator backs off all the same.
        retries_until_s: Until when a retry is awaited.
        busy_s: When a process last stopped or started, or a retry was last awaited.
    """

    disturbed: frozenset[str]
    retries_until_s: float
    busy_s: float

    @classmethod
    def begin(cls, now_s: float, timeout_s: float, disturbed: Iterable[str] = ()) -> IdleWait:
        # A test may well assert what the operator does not achieve while a fault lasts, so retries never cause the timeout.
        patience_s = min(SLEEP_S, timeout_s / 2, timeout_s - 2 * SETTLED_S)
        return cls(frozenset(disturbed), now_s + patience_s, now_s)


def is_idle(wait: IdleWait, history: ClientHistory, *, is_changing: bool, has_process: bool) -> tuple[bool, IdleWait]:
    """Returns whether the operator is idle, and the next state of the wait.

    Args:
        wait: The state of the wait.
        history: The samples.
        is_changing: Whether a process is stopping, starting or taking over.
        has_process: Whether a process runs.
    """
    watched = history.latest.watched | history.latest.watched_by_older
    judgment = judge_client(history, IdleCriteria.assume(watched, SETTLED_S))
    lacks_watch = history.has_pending_list or not wait.disturbed <= watched
    may_retry = lacks_watch or judgment.state is ClientState.AWAITING_RETRY
    awaits_retry = may_retry and has_process and history.now_s < wait.retries_until_s
    if is_changing or awaits_retry:
        wait = wait._replace(busy_s=history.now_s)
    # Several retries look like polling, which counts as idleness. But the work only begins after the last one.
    return min(judgment.idle_s, history.now_s - wait.busy_s) >= SETTLED_S, wait
