"""Keeps the operator of one run alive, as a kubelet would, and monitors its activity and the cluster's."""

from __future__ import annotations

import itertools
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING

from apiserver.explore.operator_process import OperatorProcess, read_last_lines
from apiserver.explore.plan import ChangeFilter
from apiserver.explore.results import ExplorationError
from apiserver.server.auth.user import MASTERS
from apiserver.server.fault_injection import ClientActivity, LoggedRequest
from apiserver.server.fault_injection.activity import ROUTINE_RESOURCES
from kvcluster.process.private_dir import PrivateDir
from kvcluster.security.pki import PrivateKey
from kvcluster.terminal import sanitize

if TYPE_CHECKING:
    from apiserver.cluster.in_process import InProcessCluster

MAX_BACKOFF_S = 5.0
"""The longest delay before an operator that keeps exiting is restarted.

A kubelet's limit of five minutes would outlast `patience`.
"""
MAX_PORT_RETRIES = 3
"""How often an operator with `{port}` is restarted because another process has taken its port.

Such a race is rare, so more conflicts mean that it has a fixed port too; they raise PortConflictError.
"""
MAX_COMPUTING_S = 5.0
"""An operator that uses the CPU for this long without a request counts as idle. It may be waiting in a busy loop.

A reconcile that really computes for longer is taken for finished.
"""
POLLING_ROUNDS = 3
"""An operator that has repeated a request this often without changing anything has nothing left to do.

Two can be a retry; each further round makes every run of a polling operator longer.
"""
LOOP_RATE = 2.0
"""The requests per second of a hot loop on a busy host, where the gaps between them look like idleness.

It is twice the rate of an operator that requeues every second, which is not a hot loop.
"""
PORT_IN_USE = re.compile(
    r"(address|port( \d+)?) (is )?(already )?in use|EADDRINUSE|(cannot|failed to) bind", re.IGNORECASE
)

_run_numbers = itertools.count(1)


class PortConflictError(ExplorationError):
    """The operator has exited because one of its ports is in use."""


class Supervisor:
    """The processes of the operator in one run. Each has its own user, so that a fence stops only one.

    Attributes:
        users: A pattern that matches the users of all these processes.
        requests: The requests of all clients and components since the start of the run.
        own_requests: Those of the operator.
        exits: How often the operator has exited by itself.
        changed_s: When `note_change` was last called, by `now_s`.
    """

    def __init__(
        self, cluster: InProcessCluster, command: Sequence[str], env: Mapping[str, str], key: PrivateKey
    ) -> None:
        self._prefix = f"operator-{next(_run_numbers)}-"
        self.users = f"{self._prefix}*"
        self.requests: list[LoggedRequest] = []
        self.own_requests: list[LoggedRequest] = []
        self.exits = 0
        self._cpu_wait_s = self._earlier_cpu_wait_s = 0.0  # of all processes, and of those before the current one
        self.changed_s = self._computed_s = monotonic()
        self._cluster = cluster
        self._command = command
        self._env = env
        self._key = key
        self._repeats: Counter[tuple[str, str]] = Counter()
        self._is_change = ChangeFilter()
        self._process_numbers = itertools.count(1)
        self._process: OperatorProcess | None = None
        self._activity: ClientActivity | None = None
        self._restart_s: float | None = None
        self._directory = PrivateDir()
        self._log = Path(self._directory.name) / "log"
        self._log.touch()
        cluster.fault_injector.requests.on_request = self._record

    def close(self) -> None:
        """Kills the operator and removes its files."""
        self._cluster.fault_injector.requests.on_request = None
        if self._process is not None:
            self._process.kill()
        self._directory.cleanup()

    def now_s(self) -> float:
        """Returns the time in seconds on a clock that is paused while the operator waits for a CPU.

        Timeouts use it, so that a busy host does not change a verdict.
        """
        return monotonic() - self._cpu_wait_s

    def is_operator(self, request: LoggedRequest) -> bool:
        """Returns whether a request comes from the operator."""
        return request.user.startswith(self._prefix)

    def _record(self, request: LoggedRequest) -> None:
        self.requests.append(request)
        if self.is_operator(request):
            self.own_requests.append(request)
            if request.resource not in ("", *ROUTINE_RESOURCES):
                self._repeats[request.verb, request.path] += 1
        if self._is_change(request):
            self.note_change()

    def note_change(self) -> None:
        """Records that the operator may have new work: an object has changed, it has started, or a fault has ended."""
        self.changed_s = self.now_s()
        self._repeats.clear()

    def start(self) -> None:
        """Starts a new process of the operator, unless one is running."""
        if self._process is not None:
            return
        user = f"{self._prefix}{next(self._process_numbers)}"
        self._activity = self._cluster.fault_injector.track(user)
        kubeconfig = self._cluster.issue_kubeconfig(user, [MASTERS], self._key)
        self._process = OperatorProcess(self._command, self._env, kubeconfig, Path(self._directory.name), self._log)
        self._earlier_cpu_wait_s = self._cpu_wait_s
        self._restart_s = None
        self.note_change()

    async def kill(self) -> None:
        """Kills the operator, and releases its Leases. It stays down until `start`."""
        process, activity = self._process, self._activity
        self._process = self._activity = self._restart_s = None
        if process is not None and activity is not None:
            process.kill()
            await activity.release_leases()

    async def check(self, *, may_exit: bool) -> None:
        """Restarts an operator that has exited, with a backoff.

        Raises:
            PortConflictError: It has exited because a port is in use.
            ExplorationError: It has exited for another reason, and `may_exit` is false.
        """
        if self._restart_s is not None and monotonic() >= self._restart_s:
            self.start()
        if self._process is None:
            return
        self._cpu_wait_s = self._earlier_cpu_wait_s + self._process.read_cpu_wait_s()
        if (code := self._process.exit_code) is None:
            return
        if conflict := next(filter(PORT_IN_USE.search, self.read_log()), None):
            chooses_ports = any("{port}" in argument for argument in (*self._command, *self._env.values()))
            if not chooses_ports or self.exits >= MAX_PORT_RETRIES:
                raise PortConflictError(
                    "a port of the operator is in use; write {port} in its command to give each process a free one, "
                    f"or use one job: {conflict}"
                )
            self._log.write_bytes(b"")
        elif not may_exit:
            when = "without a fault" if self.has_connected else "before its first request"
            raise ExplorationError(f"the operator exited with code {code} {when}: {self.read_last_line()}")
        await self.kill()
        self._restart_s = monotonic() + min(0.1 * (2 ** min(self.exits, 10) - 1), MAX_BACKOFF_S)
        self.exits += 1

    def read_log(self) -> list[str]:
        """Returns the last lines of the output of all processes."""
        return [sanitize(line) for line in read_last_lines(self._log)]

    def read_last_line(self) -> str:
        """Returns the last line of the output that is not blank, or "no output"."""
        return next((line for line in reversed(self.read_log()) if line.strip()), "no output")

    @property
    def has_connected(self) -> bool:
        """Whether the operator is running and has sent a request."""
        return self._activity is not None and self._activity.requests > 0

    @property
    def is_computing(self) -> bool:
        """Whether the operator uses a CPU or waits for one."""
        return self._process is not None and self._process.is_computing

    @property
    def watched(self) -> frozenset[str]:
        """The resources that the operator is watching."""
        watches = () if self._activity is None else self._activity.watches
        return frozenset(watch.request.info.resource for watch in watches).difference(ROUTINE_RESOURCES)

    @property
    def unchanged_s(self) -> float:
        """The seconds since `changed_s`."""
        return self.now_s() - self.changed_s

    @property
    def is_repeating(self) -> bool:
        """Whether the operator has been polling since `changed_s`."""
        return max(self._repeats.values(), default=0) >= POLLING_ROUNDS

    @property
    def is_looping(self) -> bool:
        """Whether the operator has been repeating one request at LOOP_RATE or faster since `changed_s`."""
        return self.is_repeating and max(self._repeats.values()) >= LOOP_RATE * self.unchanged_s

    async def idle_s(self) -> float:
        """Returns the seconds for which the cluster has not changed and the operator has done nothing.

        On a busy host, an operator may be quiet only because it waits for a CPU. That does not count as idle.
        """
        if self._activity is None:
            return self.unchanged_s
        quiet_s = min(await self._activity.idle_s(), self.unchanged_s)
        if quiet_s > MAX_COMPUTING_S:
            return quiet_s
        if self.is_computing:
            self._computed_s = monotonic()
        return min(quiet_s, monotonic() - self._computed_s)
