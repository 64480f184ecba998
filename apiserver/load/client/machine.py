"""The phases of a client's load test, and what they measure. It takes samples, does no I/O and reads no clock.

    STARTING ─▶ SYNCING ─▶ FIRST_PASS ─▶ READY ─▶ CHANGING ─▶ READING ─▶ HANDLING ─┐
                                           ▲                                       │
                                           └───────────────────────────────────────┘

The last phase finds a client that reads into a queue of its own. Such a client has no lag, but it is still working after
it has read the last event. When the client is idle, the state of each copy is judged (end_state.py).

A lag counts from the write, and not from when the write was due as in kvcluster.bench. Our own delay is thus not blamed on
the client. If we cannot keep the rate, the result is inconclusive.
"""

from __future__ import annotations

from collections import Counter, deque
from dataclasses import dataclass
from enum import Enum, auto
from http import HTTPStatus
from math import inf

from apiserver.load.client.end_state import Verdict
from apiserver.load.client.reactions import ClientRequests
from apiserver.load.client.samples import CopyNames, Dependent, LoadSample
from apiserver.load.client.settings import ClientLoad
from apiserver.testing.operator.idleness import ClientHistory, ClientState, IdleCriteria, judge_client
from kvcluster.bench import LatencyTrend, Plan, Recorder

REACTIONS = "reactions"
"""The name of the series of reaction times."""
QUIET_S = 0.5
"""A client is idle after this time without work. Every step of a sweep waits for it."""
REACTION_PATIENCE_S = 3.0
"""The quiet time for a client that has left out some reactions. It may delay them on purpose."""
LOSS_PATIENCE_S = 10.0
"""The quiet time before work counts as lost. Only a run that is about to fail waits for it, so it can outlast a short timer."""
PATIENCE_SHARE = 0.25
"""The share of the timeout after which a wait for an idle client ends: 30 s by default, the longest backoff of client-go."""


class Phase(Enum):
    """What the test waits for."""

    STARTING = auto()
    """The client's webhooks must respond, if it has any."""
    SYNCING = auto()
    """The client must read the copies, and watch them."""
    FIRST_PASS = auto()
    """The client must become idle."""
    READY = auto()
    """Nothing. `begin` starts a measurement."""
    CHANGING = auto()
    """The driver must write all changes."""
    READING = auto()
    """The client must read the last change."""
    HANDLING = auto()
    """The client must become idle again."""
    NOT_STARTED = auto()
    """Nothing. The client has not come as far as a measurement."""


@dataclass
class Startup:
    """How the client has read the objects. Everything counts from its first request for them.

    Attributes:
        sync_s: The time until it had read all objects and was watching. None if it has never asked for all objects.
        our_cpu_s: The CPU time of the fake cluster in that time.
        idle_s: The time until it was idle. None if it was still busy at the timeout.
        cpu_s: Its CPU time until then.
        added_rss_bytes: The growth of its memory until then.
    """

    sync_s: float | None = None
    our_cpu_s: float = 0.0
    idle_s: float | None = None
    cpu_s: float = 0.0
    added_rss_bytes: int = 0


@dataclass
class OurSide:
    """What the fake cluster has needed while it changed the objects."""

    span_s: float = 0.0
    cpu_s: float = 0.0
    waited_s: float = 0.0
    longest_delay_s: float = 0.0


@dataclass
class WorkQueue:
    """What the client's `workqueue_*` metrics have shown during a measurement.

    Attributes:
        max_depth: The most items that waited.
        handled: The items that were finished; None if the client does not publish that.
        is_seen_after_reading: Whether the last reading has succeeded, after the client had read the last change.
    """

    max_depth: float = 0.0
    handled: float | None = None
    is_seen_after_reading: bool = False


class Measurement:
    """The changes at one rate.

    Attributes:
        plan: The settings.
        first: The last sample before the first change.
        recorder: The lag of each change, with the series REACTIONS.
        reaction_trend: The reaction times over the run.
        changes: The changes that were written, by verb.
        unselected: The changes that the server has sent to none of the client's watches, because of their selectors.
        our_side: Our usage during the changes.
        queue: The client's work queue.
        client_cpu_s: The client's CPU time, from the first change until it was idle.
        busy_after_s: For how long the client has worked after it had read the last event.
        read_s: The time from the first change until the client had read the last one, or until we gave up.
        outages: For each incident from which the client has recovered, its time, and when the client had read the next change.
        open_watches: The seconds since `first` and the number of the client's open watches, whenever that number has changed.
        slowest_reaction_s: The longest reaction time.
        is_idle: Whether the client has become idle in the end.
    """

    def __init__(self, plan: Plan, first: LoadSample) -> None:
        self.plan = plan
        self.first = first
        self._time_s = self._second_s = first.time_s
        self.recorder = Recorder(lambda: self._time_s, sending_s=plan.duration_s)
        self.reaction_trend = LatencyTrend(plan.duration_s)
        self.changes: Counter[str] = Counter()
        self.unselected = 0
        self.our_side = OurSide()
        self.queue = WorkQueue()
        self.client_cpu_s = self.busy_after_s = self.read_s = 0.0
        self.outages: list[tuple[float, float]] = []
        self.open_watches = [(0.0, first.open_watches)]
        self.slowest_reaction_s = 0.0
        self.is_idle = False
        self.has_reactions = False
        self._reactions = self.recorder.series(REACTIONS)
        self._unrecovered: deque[float] = deque()  # the times of the incidents since the last change that was read

    def add(self, sample: LoadSample) -> None:
        """Records the changes, the incidents and the lags of a sample."""
        self._time_s = sample.time_s
        for change in sample.changes:
            self.changes[change.verb] += 1
            if not change.is_selected:
                self.unselected += 1
        self._unrecovered.extend(time_s for _, time_s in sample.incidents)
        if sample.open_watches != self.open_watches[-1][1]:
            self.open_watches.append((sample.time_s - self.first.time_s, sample.open_watches))

        trend = self.recorder.trend
        assert trend is not None
        for written_s, read_s in sample.reads:
            self.recorder.record(read_s - written_s)
            trend.add(written_s, read_s - written_s)
            while self._unrecovered and self._unrecovered[0] <= written_s:
                self.outages.append((self._unrecovered.popleft(), read_s))

        is_over = self.read_s and not self._reactions.counts  # the timeline needs no rows for the wait until it is idle
        if sample.time_s - self._second_s >= 1 and not is_over:
            self._second_s += int(sample.time_s - self._second_s)
            self.recorder.tick()

    @property
    def has_recovered(self) -> bool:
        """Whether the client has read a change from after the last incident."""
        return not self._unrecovered

    def add_reaction(self, changed_s: float, reacted_s: float) -> None:
        self.has_reactions = True
        self.slowest_reaction_s = max(self.slowest_reaction_s, reacted_s - changed_s)
        self._reactions.record(reacted_s - changed_s)
        self.reaction_trend.add(changed_s, reacted_s - changed_s)


class LoadMachine:
    """Follows the client from its start through any number of measurements.

    Attributes:
        phase: What the test waits for.
        latest: The last sample.
        requests: The client's requests and reactions.
        startup: The client's start. It is complete in the phase READY.
        measurement: The present or the last measurement; None before `begin`.
        peak_rss_bytes: The client's highest resident memory.
        names: How the copies are named.
        wanted_dependents: The objects that the next sample must look up, for its `dependents`.
    """

    def __init__(self, load: ClientLoad, names: CopyNames) -> None:
        self.phase = Phase.STARTING
        self.latest = LoadSample(time_s=inf)
        self.requests = ClientRequests(load, names)
        self.startup = Startup()
        self.measurement: Measurement | None = None
        self.peak_rss_bytes = 0
        self.names = names
        self.wanted_dependents: list[Dependent] = []
        self._load = load
        self._history = ClientHistory(max_computing_s=load.timeout_s)
        self._phase_s = inf  # when the phase began
        self._progress_s = inf  # when the client last came closer to the end of the phase
        self._queued_s = -inf  # the last reading at which its work queue had items
        self._cpu_s = 0.0  # of all its processes
        self._process_cpu_s = 0.0
        self._read_cpu_s = 0.0
        self._rss_bytes = 0

    def begin(self, plan: Plan) -> None:
        """Begins a measurement. The samples from now on must have the changes."""
        assert self.phase is Phase.READY
        self.measurement = Measurement(plan, self.latest)
        self.requests.begin()
        self.wanted_dependents = []
        self._enter(Phase.CHANGING)

    def on_sample(self, sample: LoadSample) -> Phase:
        """Takes the next sample, and returns the phase after it."""
        assert self.phase not in (Phase.READY, Phase.NOT_STARTED)
        previous, self.latest = self.latest, sample
        if self._phase_s == inf:
            self._enter(Phase.STARTING)
        self._record(previous, sample)

        watches = sample.watches
        if self.phase in (Phase.STARTING, Phase.SYNCING, Phase.FIRST_PASS) and sample.interrupted:
            self.phase = Phase.NOT_STARTED
        elif self.phase is Phase.STARTING:
            if not sample.client.awaits_webhooks:
                self._enter(Phase.SYNCING)
            elif self._is_hopeless(has_progress=False, may_repeat=True):
                self.phase = Phase.NOT_STARTED
        elif self.phase is Phase.SYNCING:
            has_progress = watches.first_progress != previous.watches.first_progress
            if watches.synced_s is not None:
                self._end_sync()
            elif self._is_hopeless(has_progress=has_progress, may_repeat=False):
                self.phase = Phase.NOT_STARTED
        elif self.phase is Phase.FIRST_PASS:
            idle_since_s = self._find_idle_since_s(QUIET_S)
            if idle_since_s is not None or self._is_timed_out():
                self._end_first_pass(idle_since_s)
        else:
            self._advance_measurement(previous, sample)
        return self.phase

    def _enter(self, phase: Phase) -> None:
        self.phase = phase
        self._phase_s = self._progress_s = self.latest.time_s
        # The client gets its whole quiet time in each phase, and the pages of an earlier list are not taken for polling.
        self._history.note_change()

    # ---- recording ----

    def _record(self, previous: LoadSample, sample: LoadSample) -> None:
        client, measurement = sample.client, self.measurement
        self._history.add(client)

        # After an exit, the usage is zero. After a restart, the CPU time begins at zero again.
        if client.starts != previous.client.starts:
            self._process_cpu_s = 0.0
        if client.usage is not None and client.usage.rss_bytes:
            used_s = client.usage.cpu_s - self._process_cpu_s
            self._process_cpu_s = client.usage.cpu_s
            self._cpu_s += used_s
            self._rss_bytes = client.usage.rss_bytes
            self.peak_rss_bytes = max(self.peak_rss_bytes, self._rss_bytes)
            if measurement is not None:
                measurement.client_cpu_s += used_s
        if sample.queue is not None and sample.queue.depth:
            self._queued_s = sample.queue.time_s

        self.wanted_dependents = []
        if sample.dependents is not None:
            self.requests.dependents.set_remaining(sample.dependents)
        self.requests.start_revision = sample.start_revision
        if any(action == "restart" for action, _ in sample.incidents):
            self.requests.has_restarted = True
        for change in sample.changes:
            self.requests.add_change(change)
        for request in client.requests:
            if client.is_own(request):
                arrived_s = sample.time_s - (sample.cluster_time_s - request.time_s)
                cause = self.requests.add_request(request, arrived_s)
                if cause is not None and measurement is not None:
                    measurement.add_reaction(cause.written_s, arrived_s + request.duration_s)
            else:
                self.requests.add_foreign_request(request)
        if measurement is not None:
            measurement.add(sample)
            self._record_queue(measurement.queue, previous, sample)

    def _record_queue(self, queue: WorkQueue, previous: LoadSample, sample: LoadSample) -> None:
        reading = sample.queue
        if reading is None:
            return
        if reading.error:  # the queue may have items for much longer than the earlier readings have shown
            queue.is_seen_after_reading = False
            return
        queue.max_depth = max(queue.max_depth, reading.depth)
        if self.phase is Phase.HANDLING and reading.time_s >= self._phase_s:
            queue.is_seen_after_reading = True
        if reading.handled is not None:
            # A failed reading keeps the last count. Only a new process has a lower one.
            before = previous.queue.handled if previous.queue is not None else None
            if before is None or before > reading.handled:
                before = 0.0
            queue.handled = (queue.handled or 0.0) + reading.handled - before

    # ---- waiting ----

    def _is_timed_out(self) -> bool:
        return self.latest.time_s - self._phase_s > self._load.timeout_s

    def _is_hopeless(self, *, has_progress: bool, may_repeat: bool) -> bool:
        """Returns whether a wait is over: after the timeout, or sooner if the client does nothing that could help.

        Args:
            has_progress: Whether the client has come closer to the goal since the previous sample.
            may_repeat: Whether repeated requests may lead to the goal, as the pages of a list do.
        """
        # On a busy host, the server has needed over 30 s to encode 50,000 pods in protobuf.
        if has_progress or self.latest.watches.in_flight:
            self._progress_s = self.latest.time_s
        if self._is_timed_out():
            return True
        patience_s = PATIENCE_SHARE * self._load.timeout_s
        if self.latest.time_s - self._progress_s <= patience_s:
            return False
        state = judge_client(self._history, IdleCriteria(may_poll=True, quiet_s=QUIET_S)).state
        is_repeating = state in (ClientState.POLLING, ClientState.LOOPING)
        return self._history.quiet_s >= patience_s or (is_repeating and not may_repeat)

    def _find_idle_since_s(self, quiet_s: float) -> float | None:
        """Returns since when the client has been idle; None if it is not idle, or if its work queue has items."""
        history, queue = self._history, self.latest.queue
        judgment = judge_client(history, IdleCriteria(may_poll=True, quiet_s=quiet_s))
        if judgment.idle_s < quiet_s:
            return None
        if judgment.state is ClientState.AWAITING_RETRY:
            # An informer that lacks an optional right retries for ever. If the client has written, it works without it.
            assert history.failure is not None
            request = history.failure.request
            is_denied_informer = request.verb in ("list", "watch") and request.status == HTTPStatus.FORBIDDEN
            if not (is_denied_informer and history.writes):
                return None
        is_queue_empty = queue is not None and queue.time_s >= self._phase_s and not (queue.depth or queue.in_progress)
        if self._load.metrics_url and not is_queue_empty:
            return None
        is_polling = history.quiet_s < quiet_s
        idle_s = history.stable_s if is_polling else history.quiet_s
        return max(self.latest.time_s - idle_s, self._phase_s, self._queued_s)

    # ---- the ends of the phases ----

    def _end_sync(self) -> None:
        first_request = self.latest.first_request
        assert first_request is not None
        self.startup.our_cpu_s = self.latest.our_cpu_s - first_request.our_cpu_s
        self._enter(Phase.FIRST_PASS)

    def _end_first_pass(self, idle_since_s: float | None) -> None:
        first_request, watches, startup = self.latest.first_request, self.latest.watches, self.startup
        assert first_request is not None
        assert watches.synced_s is not None
        if watches.listed_s is not None:  # some clients open their watch first, and list afterward
            startup.sync_s = max(watches.synced_s, watches.listed_s) - first_request.time_s
        if idle_since_s is not None:
            startup.idle_s = idle_since_s - first_request.time_s
        startup.cpu_s = self._cpu_s - first_request.cpu_s
        startup.added_rss_bytes = self._rss_bytes - first_request.rss_bytes
        self._enter(Phase.READY)

    def _advance_measurement(self, previous: LoadSample, sample: LoadSample) -> None:
        measurement = self.measurement
        assert measurement is not None
        first = measurement.first
        if self.phase is Phase.CHANGING:
            ours = measurement.our_side
            ours.span_s = sample.time_s - first.time_s
            ours.cpu_s = sample.our_cpu_s - first.our_cpu_s
            ours.waited_s = sample.our_waited_s - first.our_waited_s
            ours.longest_delay_s = max(ours.longest_delay_s, sample.our_delay_s)
            if sample.is_changing and not sample.interrupted:
                return
            self._enter(Phase.READING)

        if self.phase is Phase.READING:
            unread = sample.watches.unread
            has_progress = unread != previous.watches.unread
            is_hopeless = self._is_hopeless(has_progress=has_progress, may_repeat=sample.watches.lists > 0)
            if unread and not sample.interrupted and not is_hopeless:
                return
            measurement.read_s = sample.time_s - first.time_s
            measurement.recorder.tick()
            self._read_cpu_s = self._cpu_s
            if unread or sample.interrupted:
                self._end_measurement()
            else:
                self._enter(Phase.HANDLING)
            return

        writes_slowly = measurement.has_reactions or self.requests.has_uncaused_writes
        quiet_s = REACTION_PATIENCE_S if writes_slowly and self.requests.backlog.pending else QUIET_S
        idle_since_s = self._find_idle_since_s(quiet_s)
        if idle_since_s is not None and not self._is_state_final(measurement):
            idle_since_s = None
        if idle_since_s is None and not self._is_timed_out() and not sample.interrupted:
            return
        measurement.is_idle = idle_since_s is not None and not sample.interrupted
        # A client that only waits, for example for a timer, is not behind, unless its work queue has items.
        until_idle_s = (sample.time_s if idle_since_s is None else idle_since_s) - self._phase_s
        computing_s = min(self._cpu_s - self._read_cpu_s, until_idle_s)
        measurement.busy_after_s = max(computing_s, self._queued_s - self._phase_s)
        # With many workers, a queue is empty even if they are all stuck.
        if idle_since_s is None and sample.queue is not None and sample.queue.in_progress:
            measurement.busy_after_s = until_idle_s
        self._end_measurement()

    def _is_state_final(self, measurement: Measurement) -> bool:
        """Returns whether the copies of an idle client can be judged. Otherwise it may ask for their dependents."""
        backlog, dependents = self.requests.backlog, self.requests.dependents
        self.wanted_dependents = dependents.list_due()
        if self.wanted_dependents and self.latest.dependents is None:
            return False
        if Verdict.WRONG not in (*backlog.judge().values(), *dependents.judge(backlog).values()):
            return True
        # A client that has been slow before gets more time.
        patience_s = max(LOSS_PATIENCE_S, 2 * measurement.slowest_reaction_s)
        return self._find_idle_since_s(min(patience_s, PATIENCE_SHARE * self._load.timeout_s)) is not None

    def _end_measurement(self) -> None:
        # The first pass has lasted at least until the last write that no change explains.
        first_request, uncaused_s = self.latest.first_request, self.requests.list_uncaused_s()
        assert first_request is not None
        if uncaused_s and self.startup.idle_s is not None:
            self.startup.idle_s = max(uncaused_s) - first_request.time_s
        self._enter(Phase.READY)
