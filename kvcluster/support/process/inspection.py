"""Identifies and measures processes. This is the only module that uses psutil.

psutil takes 15 ms to load, so modules that every test loads import this one only where they need it. The guard
(guard.py) and the processes that supervise pods have only the standard library, and read /proc themselves.

No function raises if a process has exited, or if the system does not tell, as Linux does not without /proc.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import psutil

_UNAVAILABLE = (psutil.Error, OSError)


# -- identity -----------------------------------------------------------------------------------------------------------


def find_identity(pid: int) -> str:
    """Returns a string that tells a process from every other one that has had or will have its PID; "" if it is unknown.

    The identity comes from the start time of the process. It stays the same if the system clock is set.
    """
    try:
        if not psutil.LINUX:
            # macOS stores the time of day at which the process has started, and never corrects it. `create_time` does
            # correct it if the clock was set after psutil was imported. The hash is that of the PID and the stored time.
            process = psutil.Process(pid)
            process.create_time()  # raises if the time is unknown, in which case the hash would identify nothing
            return f"hash {hash(process)}"
        if os.readlink("/proc/self") != str(os.getpid()):
            return ""  # this /proc belongs to another PID namespace, in which the PID means another process
        # Linux stores the time since the boot. psutil adds the time of the boot, which moves whenever the clock is set.
        while True:
            boot_s = psutil.boot_time()
            since_boot_s = psutil.Process(pid).create_time() - boot_s
            if psutil.boot_time() == boot_s:
                return f"{since_boot_s:.2f} s after boot {_read_boot_id()}"
    except _UNAVAILABLE:
        return ""


def _read_boot_id() -> str:
    """A service that starts at each boot may get the same PID at the same time after the boot. Source: random(4)."""
    try:
        with open("/proc/sys/kernel/random/boot_id") as file:
            return file.read().strip()
    except OSError:  # systemd's ProcSubset hides the file
        return ""


def is_alive(pid: int, identity: str) -> bool:
    """Returns false if the process with this PID and identity has exited for certain. A zombie counts as exited.

    True is no permission to send a signal: if either identity is unknown, any process with the PID counts.
    """
    # These are read before the check for existence, because they are also unknown for a process that has just gone.
    status, current_identity = _read_status(pid), find_identity(pid)
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        pass
    if status in (psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD) and not _has_other_threads(pid):
        return False
    return not identity or not current_identity or current_identity == identity


def _has_other_threads(pid: int) -> bool:
    """Linux reports a zombie as soon as the main thread has exited. But ports and locks are only released with the last one."""
    try:
        return psutil.Process(pid).num_threads() > 1
    except _UNAVAILABLE:
        return False


def is_paused(pid: int) -> bool:
    """Returns whether a signal has stopped the process."""
    return _read_status(pid) == psutil.STATUS_STOPPED


def _read_status(pid: int) -> str:
    try:
        return psutil.Process(pid).status()
    except psutil.ZombieProcess:
        return psutil.STATUS_ZOMBIE
    except _UNAVAILABLE:
        return ""


def list_pids() -> list[int]:
    """Returns the IDs of all processes."""
    try:
        return psutil.pids()
    except (*_UNAVAILABLE, IndexError):  # psutil expects at least one process
        return []


def read_command_line(pid: int) -> list[str]:
    """Returns the executable and the arguments of a process; nothing if they are unknown."""
    try:
        return psutil.Process(pid).cmdline()
    except _UNAVAILABLE:
        return []


def is_own_process(pid: int) -> bool:
    """Returns whether a process is known to have the user and the mount namespace of this process. Linux only."""
    try:
        user_ids = psutil.Process(pid).uids()
        has_same_mounts = os.readlink(f"/proc/{pid}/ns/mnt") == os.readlink("/proc/self/ns/mnt")
    except _UNAVAILABLE:
        return False
    return has_same_mounts and user_ids.real == user_ids.effective == os.geteuid()


def list_deleted_files(pid: int) -> list[Path]:
    """Returns the last paths of the deleted files that a process has open. Linux only. Source: proc_pid_fd(5)."""
    paths = []
    with suppress(OSError):
        for descriptor in os.listdir(f"/proc/{pid}/fd"):
            with suppress(OSError):  # it was closed meanwhile
                target = os.readlink(f"/proc/{pid}/fd/{descriptor}")
                if target.endswith(" (deleted)"):
                    paths.append(Path(target.removesuffix(" (deleted)")))
    return paths


# -- CPU time and memory ------------------------------------------------------------------------------------------------


class Usage(NamedTuple):
    """What one process has used. Times have a resolution of 10 ms on Linux.

    Attributes:
        cpu_s: The CPU time of its threads.
        children_cpu_s: The CPU time of those of its children that have exited and were reaped.
        rss_bytes: Its resident memory.
    """

    cpu_s: float
    children_cpu_s: float
    rss_bytes: int


def read_usage(pid: int) -> Usage | None:
    """Returns the CPU time and the memory of a process, or None."""
    try:
        process = psutil.Process(pid)
        times, memory = process.cpu_times(), process.memory_info()
    except _UNAVAILABLE:
        return None
    return Usage(times.user + times.system, times.children_user + times.children_system, memory.rss)


class Thread:
    """A thread of another process, on Linux, where psutil accepts the ID of a thread in place of a PID."""

    def __init__(self, thread_id: int) -> None:
        self._thread: psutil.Process | None = None
        with suppress(*_UNAVAILABLE):
            self._thread = psutil.Process(thread_id)

    def is_runnable(self) -> bool:
        """Returns whether the thread runs, or waits for a CPU or a disk."""
        if self._thread is None:
            return False
        try:
            return self._thread.status() in (psutil.STATUS_RUNNING, psutil.STATUS_DISK_SLEEP)
        except _UNAVAILABLE:
            return False


def read_affinity(pid: int) -> list[int]:
    """Returns the numbers of the CPUs that taskset or a container leaves to a process. macOS does not tell."""
    try:
        return psutil.Process(pid).cpu_affinity() if psutil.LINUX else []
    except _UNAVAILABLE:
        return []


class CpuTimes(NamedTuple):
    """How one CPU has spent its time since the boot.

    Attributes:
        idle_s: It was idle, or has waited for a disk.
        interrupts_s: It has handled interrupts.
        tasks_s: It has run processes.
    """

    idle_s: float
    interrupts_s: float
    tasks_s: float


def read_cpu_times() -> list[CpuTimes]:
    """Returns the times of each CPU, in the order of their numbers. Only Linux tells all of them."""
    if not psutil.LINUX:
        return []
    try:
        cpus = psutil.cpu_times(percpu=True)
    except _UNAVAILABLE:
        return []
    return [CpuTimes(cpu.idle + cpu.iowait, cpu.irq + cpu.softirq, cpu.user + cpu.nice + cpu.system) for cpu in cpus]


# -- sockets ------------------------------------------------------------------------------------------------------------


class TcpSocket(NamedTuple):
    """A TCP socket in the network namespace of this process.

    Attributes:
        pid: A process that has the socket open; None if this user may not see it.
        peer_port: 0 for a socket that listens.
    """

    pid: int | None
    host: str
    port: int
    peer_host: str = ""
    peer_port: int = 0


def list_tcp_sockets() -> Iterator[TcpSocket]:
    """Yields the listening and the connected sockets of the host. On macOS, only root sees any."""
    with suppress(*_UNAVAILABLE, IndexError):
        for connection in psutil.net_connections("tcp"):
            if connection.laddr and (connection.raddr or connection.status == psutil.CONN_LISTEN):
                yield TcpSocket(connection.pid, *connection.laddr, *connection.raddr)


def is_listening(pid: int, port: int) -> bool:
    """Returns whether a process listens on a TCP port of this host. A pod, which has its own ports, does not."""
    try:
        connections = psutil.Process(pid).net_connections("tcp")
    except _UNAVAILABLE:
        return False
    return any(connection.status == psutil.CONN_LISTEN and connection.laddr.port == port for connection in connections)
