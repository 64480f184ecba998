"""The one definition of an idle client, for `run_operator`, `apiserver load` and `explore`. It does no I/O and reads no clock.

`ClientHistory` sums up the samples, so that a test of an hour needs no more memory than one of a second. `judge_client`
says what they mean:

    history.add(sample)
    if judge_client(history, IdleCriteria(quiet_s=1.2)).state is ClientState.IDLE:
        ...
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from enum import Enum, auto
from typing import NamedTuple

from apiserver.server.fault_injection import LoggedRequest
from apiserver.server.fault_injection.activity import ROUTINE_RESOURCES
from apiserver.testing.operator.durations import BACKOFF_S, QUIET_S, SLEEP_S
from apiserver.testing.operator.samples import ClientSample, ProcessState
from apiserver.testing.operator.writes import ChangeFilter, is_write

POLLING_ROUNDS = 3
"""A client that has repeated a request this often without changing anything is polling.

Two can be a retry; each further round makes every run of a polling operator longer.
"""
LOOP_RATE = 2.0
"""A client that repeats a request so many times per second is looping, even if the gaps look like idleness.

It is twice the rate of an operator that requeues every second, which is not a hot loop.
"""
BACKOFF_GROWTH = 4.0
"""How much longer than the previous backoff the next one may be. client-go doubles it, and adds up to 100 % of jitter."""
INVALID = (400, 422)
"""The statuses of a write that no retry repairs. Operators provoke 404 and 409 on purpose, and 403 has its own alarm."""
RETRIED = (0, 401, 403, 429, *INVALID)
"""The statuses below 500 after which a client may back off and try again. With 0, it has got no response."""
MAX_FAILURES = 1000
"""How many different failing requests are remembered. Beyond that, the oldest is forgotten, and with it its backoff."""


class ClientState(Enum):
    """What a client is doing."""

    WORKING = auto()
    """It is starting or has work, or has been quiet for less than the quiet time."""
    AWAITING_RETRY = auto()
    """Its last request has failed, and its backoff may not be over yet. It is quiet, but it has not finished."""
    IDLE = auto()
    POLLING = auto()
    """It repeats requests, but nothing has changed for twice the quiet time."""
    LOOPING = auto()
    """It repeats a request at the loop rate or faster, and nothing changes."""


class IdleCriteria(NamedTuple):
    """What a client does when it has no work.

    Attributes:
        watched: The resources that it watches.
        may_poll: Whether it may keep sending requests.
        sleep_s: How long it may be silent between two polls.
        quiet_s: For how long it must have had no work.
        loop_rate: How often per second of real time it must not repeat a request.
        needs_webhooks: Whether its webhooks must respond.
    """

    watched: frozenset[str] = frozenset()
    may_poll: bool = False
    sleep_s: float = 0.0
    quiet_s: float = QUIET_S
    loop_rate: float = LOOP_RATE
    needs_webhooks: bool = True

    @classmethod
    def assume(cls, watched: frozenset[str], quiet_s: float = QUIET_S) -> IdleCriteria:
        """Returns the criteria for an unknown client, which is watching these resources. Without watches, it must poll."""
        return cls(may_poll=True, sleep_s=0.0 if watched else SLEEP_S, quiet_s=quiet_s)


class Judgment(NamedTuple):
    """The result of `judge_client`.

    Attributes:
        state: What the client is doing.
        idle_s: For how long it has had no work, on the clock of its history. Polling counts half, and only if it is
            allowed. A backoff counts in full, so a caller that does not wait for retries can go by this number alone.
        is_ready: Whether it has connected, its webhooks respond, and its usual watches are open or overdue.
    """

    state: ClientState
    idle_s: float
    is_ready: bool


class Failure(NamedTuple):
    """A request that has failed.

    Attributes:
        request: Its latest attempt.
        time_s: When that attempt was sampled, in real time like the client's own sleeps.
        backoff_s: The time since the attempt before; 0 if there was none.
        first_s: When the first attempt was sampled.
    """

    request: LoggedRequest
    time_s: float
    backoff_s: float
    first_s: float

    def __str__(self) -> str:
        request = self.request
        return f"{request.verb} {request.resource_path or request.path} (status {request.status or 'none'})"

    @property
    def is_backing_off(self) -> bool:
        """Whether the attempts become rarer. If each backoff doubles, the last one is half of them all; in a loop far less."""
        return self.backoff_s >= (self.time_s - self.first_s) / BACKOFF_GROWTH


class ClientHistory:
    """What the samples of a client add up to.

    Args:
        rate: How much faster than real time the client's clock runs.
        max_computing_s: For how long a computation counts as work if no request, event or change comes with it. It may
            be a busy loop.

    Attributes:
        latest: The last sample.
        now_s: The client's clock: the seconds until the last sample, without those in which the client or its cluster
            waited for a CPU. So a busy host rarely changes a verdict.
        changed_s: When an object last changed, or `note_change` was called.
        changes: How often that has happened.
        writes: How many of the client's own requests have changed an object.
        is_busy: Whether the client needed a CPU at the last sample.
        last_request: The client's last request that was not for an Event or a Lease.
        failure: That request, if it has failed and the process is still the same.
    """

    def __init__(self, rate: float = 1.0, max_computing_s: float = SLEEP_S) -> None:
        self.rate = rate
        self.latest = ClientSample()
        self.now_s = 0.0
        self.changed_s = 0.0
        self.changes = 0
        self.writes = 0
        self.is_busy = True
        self.last_request: LoggedRequest | None = None
        self.failure: Failure | None = None
        self._max_computing_s = max_computing_s
        self._is_change = ChangeFilter()
        self._has_new_change = False
        self._active_s = 0.0  # the last request or watch event
        self._due_s = 0.0  # the last sample at which the cluster had work due
        self._computing_s = 0.0  # the last sample at which the client needed a CPU
        self._computed_s = 0.0  # how long it has needed a CPU since its last visible activity
        self._owed_s: dict[str, float] = {}  # the waits of its threads that the clock has not made up for yet
        self._failures: dict[tuple[str, str], Failure] = {}  # by verb and path, until such a request succeeds
        # The requests since the last change:
        self._repeating_since_s = 0.0  # in real time
        self._repeats: Counter[tuple[str, str]] = Counter()
        self._successes: Counter[tuple[str, str]] = Counter()
        self._rejections: Counter[str] = Counter()

    def note_change(self) -> None:
        """Records that the client may have new work, for example because a fault has ended. It counts from the next sample."""
        self.changed_s = self.now_s
        self.changes += 1
        self._has_new_change = True
        self._repeating_since_s = self.latest.time_s
        self._repeats.clear()
        self._successes.clear()
        self._rejections.clear()

    def add(self, sample: ClientSample) -> None:
        """Takes the next sample."""
        previous, self.latest = self.latest, sample
        elapsed_s = sample.time_s - previous.time_s
        assert elapsed_s >= 0, "the samples are out of order"
        passed_s = self._find_passed_s(sample, elapsed_s)
        self.now_s += passed_s

        # A new process has work, and so have controllers that may have waited for their webhooks.
        if sample.starts != previous.starts:
            self.failure = None
            self._failures.clear()
            self.note_change()
        elif previous.awaits_webhooks and not sample.awaits_webhooks:
            self.note_change()
        for request in sample.requests:
            is_change = self._is_change(request)
            if sample.is_own(request):
                if is_change:
                    self.writes += 1
                self._add_own_request(request)
            if is_change:
                self.note_change()
        if self._has_new_change:
            self._has_new_change = False
            self.changed_s = self.now_s

        was_active = sample.silent_s < elapsed_s
        if was_active:
            self._active_s = self.now_s
        self.is_busy = sample.is_runnable or was_active

        # Work without any request or change counts only for a while: it may be a busy loop, or an endless series of timers.
        if sample.timer_s < SLEEP_S - self.unchanged_s * self.rate:
            self._due_s = self.now_s
        if sample.is_runnable and self._silent_s < self._max_computing_s:
            self._computing_s = self.now_s
            self._computed_s += passed_s
        self._computed_s = min(self._computed_s, self._silent_s)

    def _find_passed_s(self, sample: ClientSample, elapsed_s: float) -> float:
        """Returns the part of the elapsed time in which nobody has waited for a CPU. Threads that wait together count once."""
        owed_s = self._owed_s
        for thread, wait_s in sample.cpu_waits_s.items():
            owed_s[thread] = owed_s.get(thread, 0.0) + wait_s  # Linux reports a wait only when it is over
        client_pause_s = min(max(owed_s.values(), default=0.0), elapsed_s)
        pause_s = max(client_pause_s, elapsed_s - sample.interval_s)
        self._owed_s = {thread: wait_s - pause_s for thread, wait_s in owed_s.items() if wait_s > pause_s}

        # A starved cluster needs several late samples for one request. A whole interval for each would exceed any timeout.
        if max(sample.silent_s, sample.interval_s) < elapsed_s:
            return min(elapsed_s - pause_s, sample.cluster_cpu_s)
        return elapsed_s - pause_s

    def _add_own_request(self, request: LoggedRequest) -> None:
        if request.resource in ROUTINE_RESOURCES:
            return  # an Event that reports an error is no retry, and neither is the renewal of a Lease
        self.last_request = request
        key = (request.verb, request.path)
        has_failed = request.status in RETRIED or request.status >= 500
        earlier = self._failures.pop(key, None)
        self.failure = None
        if has_failed:
            time_s = self.latest.time_s
            if earlier is None:
                self.failure = Failure(request, time_s, backoff_s=0.0, first_s=time_s)
            else:
                self.failure = Failure(request, time_s, time_s - earlier.time_s, earlier.first_s)
            self._failures[key] = self.failure
            if len(self._failures) > MAX_FAILURES:
                del self._failures[next(iter(self._failures))]

        if not request.resource:
            return  # clients repeat discovery without polling
        self._repeats[key] += 1
        if not has_failed:
            self._successes[key] += 1
        if is_write(request) and request.status in INVALID:
            self._rejections[f"{request.verb} {request.resource_path} (status {request.status})"] += 1

    @property
    def unchanged_s(self) -> float:
        """The seconds since `changed_s`."""
        return self.now_s - self.changed_s

    @property
    def stable_s(self) -> float:
        """The seconds since the last change, or since the cluster last had work due."""
        return self.now_s - max(self.changed_s, self._due_s)

    @property
    def _silent_s(self) -> float:
        return min(self.stable_s, self.now_s - self._active_s)

    @property
    def quiet_s(self) -> float:
        """The seconds without computation since the last change, request or watch event, or work due in the cluster.

        Once a computation has been over for QUIET_S, it has led to nothing, and the time before it counts again. Runtimes
        wake up periodically, and on a busy host a sample often finds them waiting for a CPU.
        """
        resting_s = self.now_s - self._computing_s
        if resting_s >= QUIET_S:
            return self._silent_s - self._computed_s
        return min(self._silent_s, resting_s)

    @property
    def repeats(self) -> int:
        """How often the client has sent its most frequent request since the last change."""
        return max(self._repeats.values(), default=0)

    @property
    def successful_repeats(self) -> int:
        """As `repeats`, without the requests that have failed."""
        return max(self._successes.values(), default=0)

    @property
    def repeating_s(self) -> float:
        """The seconds of real time since the last change. On the clock of a starved client, any polling would be a loop."""
        return self.latest.time_s - self._repeating_since_s

    @property
    def has_pending_list(self) -> bool:
        """Whether a list or watch has got 429 or a server error within SLEEP_S, and has not succeeded since.

        Each informer has its own backoff, so the client's last request says nothing about it.
        """
        for failure in self._failures.values():
            request = failure.request
            is_transient = request.status == 429 or request.status >= 500
            if request.verb in ("list", "watch") and is_transient and self.latest.time_s - failure.time_s < SLEEP_S:
                return True
        return False

    def find_rejected_write(self) -> str:
        """Returns a write that the server has found invalid again and again since the last change; "" if there is none."""
        return next((write for write, count in self._rejections.items() if count >= POLLING_ROUNDS), "")


def judge_client(history: ClientHistory, criteria: IdleCriteria) -> Judgment:
    """Says whether a client is working, waiting to retry, idle, polling or looping.

    A client has no work if it is ready, or was stopped on purpose, and is quiet: no object changes, it sends no request,
    gets no event and needs no CPU, and the cluster has no work due. A client that polls is never quiet. Its time counts
    half, which tells polling from the last requests after a change.
    """
    sample, quiet_s = history.latest, history.quiet_s
    if sample.process is ProcessState.STOPPED:
        state = ClientState.IDLE if quiet_s >= criteria.quiet_s else ClientState.WORKING
        return Judgment(state, quiet_s, is_ready=False)

    has_watches = sample.watched >= criteria.watched or history.unchanged_s > SLEEP_S
    has_webhooks = not sample.awaits_webhooks or not criteria.needs_webhooks
    is_ready = sample.has_connected and has_webhooks and has_watches
    repeats = history.repeats
    silence_s = polling_s = 0.0
    if is_ready and quiet_s >= criteria.sleep_s:
        silence_s = quiet_s
    if is_ready and criteria.may_poll and repeats >= POLLING_ROUNDS:
        polling_s = history.stable_s / 2

    retry = _find_pending_retry(history)
    is_frequent = repeats >= max(POLLING_ROUNDS, criteria.loop_rate * history.repeating_s)
    if retry is not None and (retry.is_backing_off or not is_frequent):
        state = ClientState.AWAITING_RETRY
    elif is_frequent:
        state = ClientState.LOOPING
    elif silence_s >= criteria.quiet_s:
        state = ClientState.IDLE
    elif polling_s >= criteria.quiet_s:
        state = ClientState.POLLING
    else:
        state = ClientState.WORKING
    return Judgment(state, max(silence_s, polling_s), is_ready)


def _find_pending_retry(history: ClientHistory) -> Failure | None:
    """Returns the client's last request if it has failed so recently that the backoff before a retry may not be over."""
    failure, sample = history.failure, history.latest
    if failure is None or sample.process is not ProcessState.RUNNING:
        return None
    # Each round of a client that polls may end with a probe for an optional right.
    if not sample.watched and history.successful_repeats >= POLLING_ROUNDS:
        return None
    longest_backoff_s = max(BACKOFF_S / history.rate, BACKOFF_GROWTH * failure.backoff_s)
    if sample.time_s - failure.time_s >= longest_backoff_s:
        return None
    return failure


def find_disturbed_watches(requests: Iterable[LoggedRequest]) -> set[str]:
    """Returns the resources with a watch that a fault has affected, without Events and Leases."""
    resources = {request.resource for request in requests if request.verb == "watch" and request.faults}
    return resources.difference(ROUTINE_RESOURCES)


def find_frequent_request(requests: Iterable[LoggedRequest]) -> str:
    """Returns the request that best describes a client that never rests, such as "update sites/status".

    That is the most frequent write that the client keeps sending, because a loop usually reads more often than it writes,
    but the write is what drives it. Without such a write, it is the most frequent request. Events and Leases do not count.
    """
    relevant = [request for request in requests if request.resource not in ROUTINE_RESOURCES]
    if not relevant:
        return "none"
    counts = _count_recurring_writes(relevant) or Counter(map(_name_request, relevant))
    return max(counts, key=counts.__getitem__)


def _count_recurring_writes(requests: Sequence[LoggedRequest]) -> Counter[str]:
    """Counts the writes that were repeated, and were still sent in the second half of both the requests and their time.

    The other writes are work that the client has finished, such as the creates before a loop of reads.
    """
    middle_s = (requests[0].time_s + requests[-1].time_s) / 2
    second_half = [request for request in requests[len(requests) // 2 :] if request.time_s >= middle_s]
    recent = {_name_request(request) for request in second_half if is_write(request)}
    counts = Counter(_name_request(request) for request in requests if is_write(request))
    return Counter({name: count for name, count in counts.items() if count > 1 and name in recent})


def _name_request(request: LoggedRequest) -> str:
    return f"{request.verb} {request.resource_path or request.path}"
