"""Keeps the operator of one run alive, as a kubelet would. It has the run's clock, and the one definition of idle."""

from __future__ import annotations

import asyncio
import itertools
import os
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from time import thread_time
from typing import TYPE_CHECKING, NamedTuple

from apiserver.client import Object
from apiserver.server.fault_injection import ClientActivity, LoggedRequest
from apiserver.server.fault_injection.activity import ROUTINE_RESOURCES
from apiserver.testing.operator.deployment import find_service_account
from apiserver.testing.operator.durations import QUIET_S, SLEEP_S
from apiserver.testing.operator.faster_clock import FasterClock, find_faster_clock
from apiserver.testing.operator.pod.operator_pod import OperatorPod
from apiserver.testing.operator.pod.process import OperatorProcess, read_all_lines, read_last_lines
from apiserver.testing.operator.samples import ProcessState
from apiserver.testing.operator.writes import ChangeFilter, is_write
from kvcluster.support.security.pki import PrivateKey, make_kubeconfig_key
from kvcluster.support.terminal import sanitize
from kvcluster.support.timing.unpatched import monotonic

if TYPE_CHECKING:
    from apiserver.testing.aio import AsyncLocalCluster

MAX_BACKOFF_S = 5.0
"""The longest delay before an operator that keeps exiting is restarted.

A kubelet's limit of five minutes would outlast the patience.
"""
POLLING_ROUNDS = 3
"""An operator that has repeated a request this often without changing anything is polling.

Two can be a retry; each further round makes every run of a polling operator longer.
"""
LOG_LINES = 30
"""The lines of the operator's output that a report shows. Go's loggers print a stack trace below each error."""
INVALID = (400, 422)
"""The statuses of a write that no retry repairs. Operators provoke 404 and 409 on purpose, and 403 has its own alarm."""

_run_numbers = itertools.count(1)


class Command(NamedTuple):
    """How to start the operator.

    Attributes:
        arguments: The executable and its arguments.
        env: Additional environment variables.
        key: The private key of all its client certificates. A new one costs 45 ms of CPU time.
        clock: Its faster clock; None for normal speed.
        deployment: The Deployment whose pod it replaces, as it is stored; or None.
    """

    arguments: Sequence[str]
    env: Mapping[str, str]
    key: PrivateKey
    clock: FasterClock | None = None
    deployment: Object | None = None

    @property
    def rate(self) -> float:
        """How much faster than real time the operator's clock runs."""
        return 1.0 if self.clock is None else self.clock.rate


def build_command(
    operator: Sequence[str | os.PathLike[str]], env: Mapping[str, str], clock_rate: float = 1.0
) -> Command:
    """Returns how to start an operator. Raises TypeError or ValueError."""
    if not isinstance(operator, list | tuple) or not operator:
        raise TypeError(
            f'operator {operator!r}: expected an executable and its arguments, such as ["python", "main.py"]'
        )
    arguments, variables = [*map(str, operator)], {name: str(value) for name, value in env.items()}
    return Command(arguments, variables, make_kubeconfig_key(), find_faster_clock(clock_rate, arguments))


class IdleCriteria(NamedTuple):
    """What the operator does when it has no work.

    Attributes:
        watched: The resources that it watches.
        may_poll: Whether it may keep sending requests.
        sleep_s: How long it may be silent between two polls.
    """

    watched: frozenset[str] = frozenset()
    may_poll: bool = False
    sleep_s: float = 0.0

    @classmethod
    def assume(cls, watched: frozenset[str]) -> IdleCriteria:
        """Returns the criteria for an unknown operator, which is watching these resources. Without watches, it must poll."""
        return cls(may_poll=True, sleep_s=0.0 if watched else SLEEP_S)


class Supervisor:
    """The processes of the operator in one run. Each has its own credentials, so that a fence stops only one.

    Attributes:
        processes: A pattern that matches the names of all these processes.
        pod: The pod in which they run.
        requests: The requests of all clients and components since the start of the run.
        own_requests: Those of the operator.
        exit_codes: The codes with which the operator has exited by itself.
        idle_criteria: What does not count as work.
        now_s: The run's clock: the seconds until the last `observe`, without those in which the operator or its cluster
            waited for a CPU. So a busy host rarely changes a verdict.
        changed_s: When an object last changed, or `note_change` was called.
        changes: How often that has happened.
        is_busy: Whether the operator needed a CPU at the last `observe`.
    """

    def __init__(self, cluster: AsyncLocalCluster, command: Command) -> None:
        self.process_prefix = f"operator-{next(_run_numbers)}-"
        self.processes = f"{self.process_prefix}*"
        self.requests: list[LoggedRequest] = []
        self.own_requests: list[LoggedRequest] = []
        self.exit_codes: list[int] = []
        self.idle_criteria = IdleCriteria()
        self.now_s = self.changed_s = self._active_s = self._computing_s = self._due_s = 0.0
        self.changes = self._observed_changes = 0
        self.is_busy = True
        self._observed_s = self._repeating_since_s = monotonic()
        self._cluster_cpu_s = thread_time()
        self._computed_s = 0.0  # how long the operator has needed a CPU since its last visible activity
        self._owed_s: dict[str, float] = {}  # the waits of its threads that the clock has not made up for yet
        self._cluster = cluster
        self._command = command
        self._repeats: Counter[tuple[str, str]] = Counter()
        self._rejections: Counter[str] = Counter()
        self._is_change = ChangeFilter()
        self.starts = 0
        self.process: OperatorProcess | None = None
        self._name = ""
        self.activity: ClientActivity | None = None
        self._restart_s: float | None = None
        self._switching = asyncio.Lock()  # the scenario's task kills, while the run's task restarts
        self._awaits_webhooks = False
        self.pod = OperatorPod(cluster, command.deployment, command.arguments[0])
        cluster.fault_injector.requests.listeners.append(self._record)

    async def __aenter__(self) -> Supervisor:
        return self

    async def __aexit__(self, *_: object) -> None:
        """Kills the operator and removes its files."""
        self._cluster.fault_injector.requests.listeners.remove(self._record)
        await self.pod.close()

    def is_operator(self, request: LoggedRequest) -> bool:
        """Returns whether a request comes from the operator."""
        return request.process.startswith(self.process_prefix)

    def _record(self, request: LoggedRequest) -> None:
        self.requests.append(request)
        if self.is_operator(request):
            self.own_requests.append(request)
            if request.resource not in ("", *ROUTINE_RESOURCES):
                self._repeats[request.verb, request.path] += 1
                if is_write(request) and request.status in INVALID:
                    self._rejections[f"{request.verb} {request.resource_path} (status {request.status})"] += 1
        if self._is_change(request):
            self.note_change()

    def note_change(self) -> None:
        """Records that the operator may have new work: an object has changed, it has started, or a fault has ended."""
        self.changed_s = self.now_s
        self.changes += 1
        self._repeating_since_s = monotonic()
        self._repeats.clear()
        self._rejections.clear()

    # ---- the process ----

    @property
    def state(self) -> ProcessState:
        if self.process is not None:
            return ProcessState.RUNNING
        if self._restart_s is not None:
            return ProcessState.RESTARTING
        return ProcessState.STOPPED

    async def start(self) -> None:
        """Starts a new process of the operator, unless one is running. Raises OperatorStartError."""
        async with self._switching:
            if self.process is not None:
                return
            name = f"{self.process_prefix}{self.starts + 1}"
            arguments, env, key, clock, deployment = self._command
            kubeconfig = await self._cluster.admit_process(name, find_service_account(deployment), key)
            activity = self._cluster.fault_injector.track(name)
            self.pod.kill()  # the process that `stand_by` has left
            self.process = await self.pod.start(name, arguments, env, kubeconfig, clock)
            self._name, self.activity, self._restart_s = name, activity, None
            self.starts += 1
            self._awaits_webhooks = self.pod.has_webhooks
            self.note_change()

    async def kill(self) -> None:
        """Kills the operator, and releases its Leases. It stays down until `start`."""
        async with self._switching:
            self.pod.kill()
            await self._forget_process()

    async def stand_by(self) -> None:
        """Works like `kill`, but a process with webhooks keeps serving them until `start`.

        It gets no events and cannot write, like a replica that is not the leader.
        """
        async with self._switching:
            if self.process is None or not await self.pod.serves_webhooks():
                self.pod.kill()
            else:
                faults = self._cluster.fault_injector.faults
                faults.hold_events(process=self._name)
                for verb in ("create", "update", "patch", "delete*"):
                    faults.fail(503, verb=verb, process=self._name)
            await self._forget_process()

    def skip_webhooks(self) -> None:
        """Lets the present process become ready although its webhooks do not respond."""
        self._awaits_webhooks = False

    async def _forget_process(self) -> None:
        activity = self.activity
        self.process = self.activity = self._restart_s = None
        if activity is not None:
            await activity.release_leases()

    async def restart_if_exited(self) -> None:
        """Restarts an operator that has exited, with a backoff."""
        if self._restart_s is not None and monotonic() >= self._restart_s:
            await self.start()
        process = self.process
        if process is None or (code := process.exit_code) is None:
            return
        await self.kill()
        backoff_s = min(0.1 * (2 ** min(len(self.exit_codes), 10) - 1), MAX_BACKOFF_S)
        self._restart_s = monotonic() + backoff_s / self._command.rate
        # An operator that has written its own certificate may exit, to get the files sooner than from a kubelet.
        if not process.has_lost_port and not (code == 0 and self.pod.has_new_files):
            self.exit_codes.append(code)

    def read_last_lines(self) -> list[str]:
        """Returns the last lines of the output of all processes."""
        return [sanitize(line) for line in read_last_lines(self.pod.log)]

    def read_whole_log(self) -> list[str]:
        """Returns the output of all processes."""
        return read_all_lines(self.pod.log)

    # ---- its activity ----

    async def observe(self, interval_s: float) -> None:
        """Advances the clock, and samples the activity. The last call should have been at most `interval_s` ago."""
        process, activity = self.process, self.activity
        silent_s = await activity.idle_s() if activity is not None else SLEEP_S
        elapsed_s = monotonic() - self._observed_s
        self._observed_s += elapsed_s
        passed_s = elapsed_s - self._find_pause_s(elapsed_s, interval_s)
        used_cpu_s = thread_time() - self._cluster_cpu_s
        self._cluster_cpu_s += used_cpu_s
        # A starved cluster needs several late samples for one request. A whole interval for each would exceed any timeout.
        if max(silent_s, interval_s) < elapsed_s:
            passed_s = min(passed_s, used_cpu_s)
        self.now_s += passed_s
        if self._awaits_webhooks and not self.pod.webhook_problem:  # its controllers may have waited for them
            self._awaits_webhooks = False
            self.note_change()
        if self._observed_changes != self.changes:
            self._observed_changes, self.changed_s = self.changes, self.now_s
        if silent_s < elapsed_s:
            self._active_s = self.now_s
        is_computing = process is not None and process.is_computing
        self.is_busy = is_computing or silent_s < elapsed_s
        # Work without any request or change counts only for a while: it may be a busy loop, or an endless series of timers.
        if self.has_timer_within(SLEEP_S - self.unchanged_s * self._command.rate):
            self._due_s = self.now_s
        if is_computing and self._silent_s < SLEEP_S:
            self._computing_s = self.now_s
            self._computed_s += passed_s
        self._computed_s = min(self._computed_s, self._silent_s)

    def _find_pause_s(self, elapsed_s: float, interval_s: float) -> float:
        """Returns the part of the elapsed time that does not count. Threads that wait together count once."""
        owed_s = self._owed_s
        for thread, wait_s in (self.process.read_cpu_waits_s() if self.process else {}).items():
            owed_s[thread] = owed_s.get(thread, 0.0) + wait_s  # Linux reports a wait only when it is over
        # If this call is late, so is the cluster, which runs in the same thread.
        pause_s = max(min(max(owed_s.values(), default=0.0), elapsed_s), elapsed_s - interval_s)
        self._owed_s = {thread: wait_s - pause_s for thread, wait_s in owed_s.items() if wait_s > pause_s}
        return pause_s

    def has_timer_within(self, seconds: float) -> bool:
        """Returns whether the cluster will do some work by itself, such as starting a pod."""
        clock = self._cluster.clock
        due_s = clock.next_due_s()
        return clock.mode != "manual" and due_s is not None and due_s - clock.monotonic_s() < seconds

    @property
    def has_connected(self) -> bool:
        """Whether the operator is running and has sent a request."""
        return self.activity is not None and self.activity.requests > 0

    @property
    def is_ready(self) -> bool:
        """Whether the operator has connected, its webhooks respond, and its usual watches are open or overdue."""
        has_watches = self.watched >= self.idle_criteria.watched or self.unchanged_s > SLEEP_S
        return self.has_connected and not self._awaits_webhooks and has_watches

    def describe_unready(self) -> str:
        """Returns a sentence on why the operator does not become ready; "" if it has connected and its webhooks respond."""
        if not self.has_connected:
            return (
                f"the operator sent no request within {self.now_s:.0f} s; it must use the kubeconfig that is "
                "named by $KUBECONFIG, or by {kubeconfig} in its command"
            )
        return self.pod.webhook_problem

    @property
    def watched(self) -> frozenset[str]:
        """The resources that the operator is watching."""
        watches = () if self.activity is None else self.activity.watches
        return frozenset(watch.request.info.resource for watch in watches).difference(ROUTINE_RESOURCES)

    @property
    def unchanged_s(self) -> float:
        """The seconds since `changed_s`."""
        return self.now_s - self.changed_s

    @property
    def _silent_s(self) -> float:
        return self.now_s - max(self.changed_s, self._active_s, self._due_s)

    @property
    def quiet_s(self) -> float:
        """The seconds without computation since the last change, request or watch event, or work due in the cluster.

        Once a computation has been over for QUIET_S, it has led to nothing, and the time before it counts again. Runtimes
        wake up periodically, and on a busy host a sample often finds them waiting for a CPU.
        """
        resting_s = self.now_s - self._computing_s
        return self._silent_s - self._computed_s if resting_s >= QUIET_S else min(self._silent_s, resting_s)

    def find_frequent_request(self, among: Iterable[LoggedRequest] | None = None) -> str:
        """Returns the operator's most frequent request, such as "update sites/status"; by default among all of them."""
        sent = self.own_requests if among is None else among
        requests = (request for request in sent if request.resource not in ROUTINE_RESOURCES)
        counts = Counter(f"{request.verb} {request.resource_path or request.path}" for request in requests)
        return max(counts, key=counts.__getitem__, default="none")

    def find_rejected_write(self) -> str:
        """Returns a write that the server has found invalid again and again since `changed_s`; "" if there is none."""
        return next((write for write, count in self._rejections.items() if count >= POLLING_ROUNDS), "")

    @property
    def repeats(self) -> int:
        """How often the operator has sent its most frequent request since `changed_s`."""
        return max(self._repeats.values(), default=0)

    def is_looping(self, rate: float) -> bool:
        """Returns whether the operator has repeated a request `rate` times per second or more since `changed_s`.

        These are real seconds, as in its own sleeps. On the clock of a starved run, any polling would look like a loop.
        """
        return self.repeats >= max(POLLING_ROUNDS, rate * (monotonic() - self._repeating_since_s))

    @property
    def idle_s(self) -> float:
        """The seconds for which there has been no work. Every wait of a run goes by this.

        The operator is idle if it is ready, or was stopped on purpose, and is quiet: no object changes, it sends no
        request, gets no event and needs no CPU, and the cluster has no work due. An operator that polls is never quiet.
        Its time counts half, which tells polling from the last requests after a change.
        """
        is_stopped = self.process is None and self._restart_s is None
        if is_stopped:
            return self.quiet_s
        if not self.is_ready:
            return 0.0
        quiet_s = self.quiet_s if self.quiet_s >= self.idle_criteria.sleep_s else 0.0
        is_polling = self.idle_criteria.may_poll and self.repeats >= POLLING_ROUNDS
        return max(quiet_s, (self.now_s - max(self.changed_s, self._due_s)) / 2 if is_polling else 0.0)
