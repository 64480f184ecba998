"""Measures who uses this host's CPUs during a run: the server, the generator, or other processes. It needs Linux.

The server is found by its sockets: it is every process that the workers are connected to, and every process that those are
connected to in turn. That includes the other members of a cluster, the server behind a proxy, and an API server's etcd.
"""

from __future__ import annotations

import os
import time
from collections.abc import Collection, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from kvcluster.bench.host.cpu_quota import QuotaMeter
from kvcluster.bench.measurements import Host, ServerProcess
from kvcluster.support.process import inspection, pool

FORWARDERS = frozenset({"docker-proxy", "rootlessport", "rootlesskit", "slirp4netns", "pasta"})
"""The processes that forward a port into a container, whose sockets are not visible here."""
SERVERS = frozenset({"etcd", "kube-apiserver", "kvcluster", "apiserver"})
"""The commands that count as a local server if its sockets are hidden: in a container, of another user, or unix sockets."""


class _Host(NamedTuple):
    """A clock, and the seconds that the CPUs of the test together have been idle and have handled interrupts."""

    now_s: float
    idle_s: float
    interrupts_s: float
    cpus: int


class CpuUsage:
    """The CPU time of the host and of the processes of a load test, between `begin` and the last `sample`.

    Args:
        server_pids: The servers that the user has named.
        worker_pids: The workers, which must be connected to the server by now.
        reports_found: Whether `servers` returns the servers that were found, if the user has named none.
    """

    def __init__(self, server_pids: Sequence[int], worker_pids: Collection[int], reports_found: bool = False) -> None:
        found = find_servers(worker_pids)
        self._server_pids = server_pids or (sorted(found) if reports_found else ())
        self._pids = {os.getpid(), *worker_pids, *server_pids, *found}
        self._cpus = {cpu for pid in self._pids for cpu in inspection.read_affinity(pid)}
        self._quota_meter = QuotaMeter(self._pids)
        self.begin()

    def begin(self) -> None:
        self._last: dict[int, inspection.Usage] = {}
        self._quota_meter.begin()
        self.sample()
        self._first, self._first_host = dict(self._last), self._last_host

    def sample(self) -> None:
        """Reads the counters. A process that has exited keeps those of its last sample."""
        self.quotas = self._quota_meter.read()
        self._last_host = _read_host(self._cpus)
        self._last.update((pid, usage) for pid in self._pids if (usage := inspection.read_usage(pid)) is not None)

    def servers(self) -> list[ServerProcess]:
        """Returns the CPU seconds and the resident memory of each named server."""
        return [
            ServerProcess(pid=pid, cpu_s=round(self._cpu_s(pid), 3), rss_mb=round(self._last[pid].rss_bytes / 1e6, 1))
            for pid in dict.fromkeys(self._server_pids)
            if pid in self._first
        ]

    def add_to(self, host: Host) -> Host:
        """Returns `host` with the mean number of cores that were idle, and that other processes used, if they are known.

        Other processes include those of other containers and, as stolen time, those of other virtual machines.
        Only the CPUs count on which the server or the generator may run.
        """
        first, last = self._first_host, self._last_host
        if first is None or last is None or last.now_s == first.now_s:
            return host
        span_s, idle_s = last.now_s - first.now_s, last.idle_s - first.idle_s
        interrupts_s = last.interrupts_s - first.interrupts_s  # mostly the network traffic of the test
        rounding_s = (last.cpus + len(self._first)) / os.sysconf("SC_CLK_TCK")
        other_s = last.cpus * span_s - idle_s - interrupts_s - sum(map(self._cpu_s, self._first)) - rounding_s
        return replace(
            host,
            usable_cpus=last.cpus,
            idle_cores=round(idle_s / span_s, 2),
            other_cores=round(max(other_s, 0.0) / span_s, 2),
        )

    def _cpu_s(self, pid: int) -> float:
        return self._last[pid].cpu_s - self._first[pid].cpu_s


def read_waited_s() -> float:
    """Returns the seconds this thread has spent on the run queue, or 0 on systems that do not report it."""
    try:
        return int(Path("/proc/thread-self/schedstat").read_text().split()[1]) / 1e9
    except OSError, IndexError, ValueError:
        return 0.0


def _read_host(cpus: Collection[int]) -> _Host | None:
    rows = inspection.read_cpu_times()
    if len(rows) > len(cpus):  # LXCFS shows only a container's CPUs, under other numbers
        rows = [row for number, row in enumerate(rows) if number in cpus] or rows
    if not any(any(row) for row in rows):  # sandboxes such as gVisor report zeros
        return None
    idle_s, interrupts_s = sum(row.idle_s for row in rows), sum(row.interrupts_s for row in rows)
    return _Host(time.monotonic(), idle_s, interrupts_s, cpus=len(rows))


def find_servers(client_pids: Collection[int]) -> set[int]:
    """Returns the local processes that serve these clients, directly or through each other."""
    sockets = list(inspection.list_tcp_sockets())
    listening = {tcp_socket.port for tcp_socket in sockets if not tcp_socket.peer_port}
    connected = [tcp_socket for tcp_socket in sockets if tcp_socket.peer_port]
    # Only ports are compared, because an IPv6 socket shows an IPv4 address in another form.
    accepted_by = {
        (connection.port, connection.peer_port): connection.pid
        for connection in connected
        if connection.port in listening
    }

    servers: set[int] = set()
    clients = set(client_pids)
    while clients:
        peers = {
            accepted_by.get((connection.peer_port, connection.port))
            for connection in connected
            if connection.pid in clients
        }
        clients = {pid for pid in peers if pid is not None} - servers
        servers |= clients

    is_remote = any(
        connection.pid in client_pids and connection.host != connection.peer_host for connection in connected
    )
    if not is_remote and all(_command_of(pid) in FORWARDERS for pid in servers):
        servers.update(pid for pid in inspection.list_pids() if _command_of(pid) in SERVERS | FORWARDERS)
    return servers


def _command_of(pid: int) -> str:
    """Returns the name of a process's binary or, for Python, of its script or top-level package."""
    binary, *arguments = inspection.read_command_line(pid) or [""]
    if not Path(binary).name.startswith("python"):
        return Path(binary).name
    script, *rest = [argument for argument in arguments if not argument.startswith("-")] or [""]
    if rest[:1] == ["bench"] or script == pool.__name__:  # another load test is no server, and neither are its workers
        return ""
    return Path(script).name.partition(".")[0]
