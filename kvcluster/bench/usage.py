"""Measures who uses this host's CPUs during a run: the server, the generator, or other processes. It needs Linux's /proc.

The server is found by its sockets: it is every process that the workers are connected to, and every process that those are
connected to in turn. That includes the other members of a cluster, the server behind a proxy, and an API server's etcd.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from kvcluster.bench.measurements import Host, ServerProcess

PROC = Path("/proc")
TCP_LISTEN = "0A"
FORWARDERS = frozenset({"docker-proxy", "rootlessport", "rootlesskit", "slirp4netns", "pasta"})
"""The processes that forward a port into a container, whose sockets are not visible here."""
SERVERS = frozenset({"etcd", "kube-apiserver", "kvcluster", "apiserver"})
"""The commands that count as a local server if its sockets are hidden: in a container, of another user, or unix sockets."""


class _Process(NamedTuple):
    cpu_s: float
    rss_mb: float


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
    """

    def __init__(self, server_pids: Sequence[int], worker_pids: Collection[int]) -> None:
        self._server_pids = server_pids
        self._pids = {os.getpid(), *worker_pids, *server_pids, *find_servers(worker_pids)}
        self._cpus = {cpu for pid in self._pids for cpu in _read_affinity(pid)}
        self.begin()

    def begin(self) -> None:
        self._last: dict[int, _Process] = {}
        self.sample()
        self._first, self._first_host = dict(self._last), self._last_host

    def sample(self) -> None:
        """Reads the counters. A process that has exited keeps those of its last sample."""
        self._last_host = _read_host(self._cpus)
        self._last.update((pid, process) for pid in self._pids if (process := _read_process(pid)) is not None)

    def servers(self) -> list[ServerProcess]:
        """Returns the CPU seconds and the resident memory of each named server."""
        return [
            ServerProcess(pid=pid, cpu_s=round(self._cpu_s(pid), 3), rss_mb=round(self._last[pid].rss_mb, 1))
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
        return int((PROC / "thread-self/schedstat").read_text().split()[1]) / 1e9
    except (OSError, IndexError, ValueError):
        return 0.0


def _read(path: Path) -> str:
    """Returns a file of /proc, or "" if the process has exited or the system does not have the file."""
    try:
        return path.read_text(errors="replace")
    except OSError:
        return ""


def _read_affinity(pid: int) -> Iterator[int]:
    """Yields the numbers of the CPUs that taskset or a container leaves to a process."""
    status = dict(line.partition(":")[::2] for line in _read(PROC / f"{pid}/status").splitlines())
    for span in filter(None, status.get("Cpus_allowed_list", "").strip().split(",")):
        first, _, last = span.partition("-")
        yield from range(int(first), int(last or first) + 1)


def _read_host(cpus: Collection[int]) -> _Host | None:
    rows = [line.split() for line in _read(PROC / "stat").splitlines() if line.startswith("cpu")][1:]
    if len(rows) > len(cpus):  # LXCFS shows only a container's CPUs, under other numbers
        rows = [row for row in rows if int(row[0].removeprefix("cpu")) in cpus] or rows
    if not any(int(ticks) for row in rows for ticks in row[1:]):  # sandboxes such as gVisor report zeros
        return None
    idle, iowait, irq, softirq = (
        sum(int(row[column]) for row in rows) / os.sysconf("SC_CLK_TCK") for column in range(4, 8)
    )
    return _Host(time.monotonic(), idle + iowait, irq + softirq, cpus=len(rows))


def _read_process(pid: int) -> _Process | None:
    fields = _read(PROC / f"{pid}/stat").rpartition(")")[2].split()
    pages = _read(PROC / f"{pid}/statm").split()
    if not fields or not pages:
        return None
    cpu_s = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    return _Process(cpu_s, int(pages[1]) * os.sysconf("SC_PAGE_SIZE") / 1e6)


def find_servers(client_pids: Collection[int]) -> set[int]:
    """Returns the local processes that serve these clients, directly or through each other."""
    pids = [int(path.name) for path in PROC.glob("[0-9]*")]
    sockets = {pid: set(_sockets_of(pid)) for pid in pids}
    rows = [line.split() for table in ("tcp", "tcp6") for line in _read(PROC / "net" / table).splitlines()[1:]]
    accepted = _pair_local_sockets(rows)
    servers: set[int] = set()
    clients = set(client_pids)
    while clients:
        wanted = {accepted[inode] for pid in clients for inode in sockets.get(pid, ()) if inode in accepted}
        clients = {pid for pid in pids if sockets[pid] & wanted} - servers
        servers |= clients
    remote = {row[9] for row in rows if row[1].partition(":")[0] != row[2].partition(":")[0]}
    is_remote = any(sockets.get(pid, set()) & remote for pid in client_pids)
    if not is_remote and all(_command_of(pid) in FORWARDERS for pid in servers):
        servers.update(pid for pid in pids if _command_of(pid) in SERVERS | FORWARDERS)
    return servers


def _sockets_of(pid: int) -> Iterator[str]:
    """Yields the inodes of a process's sockets, if this user may see them."""
    with contextlib.suppress(OSError):
        for descriptor in (PROC / f"{pid}/fd").iterdir():
            with contextlib.suppress(OSError):
                if (target := os.readlink(descriptor)).startswith("socket:["):
                    yield target.removeprefix("socket:[").removesuffix("]")


def _pair_local_sockets(rows: Sequence[Sequence[str]]) -> dict[str, str]:
    """Maps the inode of the client's socket to that of the server's, for each TCP connection within this host."""
    listening, inodes = set(), {}
    for row in rows:
        # Only ports are compared, because an IPv6 socket shows an IPv4 address in another form.
        port, peer_port = (address.rpartition(":")[2] for address in row[1:3])
        if row[3] == TCP_LISTEN:
            listening.add(port)
        elif row[9] != "0":  # a closed connection has no inode
            inodes[port, peer_port] = row[9]
    return {
        inode: inodes[peer_port, port]
        for (port, peer_port), inode in inodes.items()
        if peer_port in listening and (peer_port, port) in inodes
    }


def _command_of(pid: int) -> str:
    """Returns the name of a process's binary or, for Python, of its script or top-level package."""
    binary, *arguments = _read(PROC / f"{pid}/cmdline").split("\0")
    if not Path(binary).name.startswith("python"):
        return Path(binary).name
    script, *rest = [argument for argument in arguments if not argument.startswith("-")] or [""]
    return "" if rest[:1] == ["bench"] else Path(script).name.partition(".")[0]  # another load test is no server
