"""Keeps the operator of one run alive, as a kubelet would."""

from __future__ import annotations

import asyncio
import itertools
import os
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from apiserver.client import Object
from apiserver.server.fault_injection import ClientActivity, LoggedRequest
from apiserver.testing.operator.deployment import find_service_account
from apiserver.testing.operator.faster_clock import FasterClock, find_faster_clock
from apiserver.testing.operator.pod.operator_pod import OperatorPod
from apiserver.testing.operator.pod.process import OperatorProcess, read_all_lines, read_last_lines
from apiserver.testing.operator.samples import ProcessState
from kvcluster.support.security.pki import PrivateKey, reuse_kubeconfig_key
from kvcluster.support.terminal import sanitize
from kvcluster.support.timing.unpatched import monotonic

if TYPE_CHECKING:
    from apiserver.testing.local_backend import LocalBackend

MAX_BACKOFF_S = 5.0
"""The longest delay before an operator that keeps exiting is restarted.

A kubelet's limit of five minutes would outlast the patience.
"""

_run_numbers = itertools.count(1)

_KEY_OWNER = "kvcluster:operator"
"""The identity whose key all operators under test share. Their certificates name their own users."""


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
    key = reuse_kubeconfig_key(_KEY_OWNER)
    return Command(arguments, variables, key, find_faster_clock(clock_rate, arguments))


class Supervisor:
    """The processes of the operator in one run. Each has its own credentials, so that a fence stops only one.

    Attributes:
        processes: A pattern that matches the names of all these processes.
        pod: The pod in which they run.
        requests: The requests of all clients and components since the start of the run.
        own_requests: Those of the operator.
        exit_codes: The codes with which the operator has exited by itself.
        process_prefix: How each of their names begins.
        starts: How many processes have been started.
        process: The present process; None if it has been killed.
        activity: The requests and watches of that process.
    """

    def __init__(self, cluster: LocalBackend, command: Command) -> None:
        self.process_prefix = f"operator-{next(_run_numbers)}-"
        self.processes = f"{self.process_prefix}*"
        self.requests: list[LoggedRequest] = []
        self.own_requests: list[LoggedRequest] = []
        self.exit_codes: list[int] = []
        self._cluster = cluster
        self._command = command
        self.starts = 0
        self.process: OperatorProcess | None = None
        self._name = ""
        self.activity: ClientActivity | None = None
        self._restart_s: float | None = None
        self._switching = asyncio.Lock()  # the scenario's task kills, while the run's task restarts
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
            kubeconfig = await self._cluster.endpoint.admit_process(name, find_service_account(deployment), key)
            activity = self._cluster.fault_injector.track(name)
            self.pod.kill()  # the process that `stand_by` has left
            self.process = await self.pod.start(name, arguments, env, kubeconfig, clock)
            self._name, self.activity, self._restart_s = name, activity, None
            self.starts += 1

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
