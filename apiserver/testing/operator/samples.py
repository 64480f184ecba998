"""What is observed about a client under test. observer.py takes the samples, and idleness.py draws the conclusions."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import Enum, auto
from math import inf
from typing import NamedTuple

from apiserver.server.fault_injection import LoggedRequest
from apiserver.testing.processes.usage import ProcessUsage


class ProcessState(Enum):
    """Whether the client has a process."""

    RUNNING = auto()
    RESTARTING = auto()
    """It has exited by itself, and will be started again after a backoff."""
    STOPPED = auto()
    """It has not been started yet, or was killed on purpose."""


class ClientSample(NamedTuple):
    """The client and its cluster at one moment, and what has happened since the previous sample.

    Attributes:
        time_s: The seconds of real time since the observation began.
        interval_s: The longest time by which this sample should have followed the previous one. If it is later, the
            cluster has waited for a CPU, because the cluster and the observer share a thread.
        cluster_cpu_s: The CPU time of that thread since the previous sample.
        requests: The requests of all clients and components since the previous sample, in the order of their responses.
        process_prefix: How the `process` of each request of this client begins.
        process: Whether the client has a process.
        starts: How many processes have been started so far.
        exit_codes: The codes with which processes have exited by themselves since the previous sample.
        has_connected: Whether the present process has sent a request.
        awaits_webhooks: Whether that process serves webhooks, and they have not responded yet.
        watched: The resources that it watches, without Events and Leases.
        watched_by_older: The resources that older processes watch. Such processes run during a rolling update.
        is_standby: Whether an older process runs, and the present one has read a Lease, as a candidate of an election does.
        silent_s: The seconds since its last request or watch event; 0 while a request is in flight.
        is_runnable: Whether one of its threads runs, or waits for a CPU.
        cpu_waits_s: For each thread, how long it has waited for a CPU since the previous sample.
        usage: The CPU time and the memory of the present process; None if this sample has not measured them.
        timer_s: In how many seconds the cluster will do some work by itself, such as starting a pod.
    """

    time_s: float = 0.0
    interval_s: float = inf
    cluster_cpu_s: float = 0.0
    requests: Sequence[LoggedRequest] = ()
    process_prefix: str = "operator-"
    process: ProcessState = ProcessState.STOPPED
    starts: int = 0
    exit_codes: Sequence[int] = ()
    has_connected: bool = False
    awaits_webhooks: bool = False
    watched: frozenset[str] = frozenset()
    silent_s: float = inf
    is_runnable: bool = False
    cpu_waits_s: Mapping[str, float] = frozendict()
    usage: ProcessUsage | None = None
    timer_s: float = inf
    watched_by_older: frozenset[str] = frozenset()
    is_standby: bool = False

    def is_own(self, request: LoggedRequest) -> bool:
        """Returns whether a request comes from the client under test."""
        return request.process.startswith(self.process_prefix)
