"""Measures the CPU time and memory of process trees from /proc. Upstream, cAdvisor does this with cgroups.

The supervisors of pods use this module: a node's init process, and supervisor.py. They have only the standard library,
and an init process reads the /proc of its own PID namespace, so they cannot use psutil.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from typing import NamedTuple

_TICK_NS = 1_000_000_000 // os.sysconf("SC_CLK_TCK")
_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
_SIGTIMEDWAIT = {"x86_64": "128"}
"""The number of the system call rt_sigtimedwait, where it is not the generic one."""


class Process(NamedTuple):
    parent: int
    time_ns: int
    memory_bytes: int


def read_usage(workloads: Collection[int], directory: str = "/proc") -> dict[int, tuple[int, int]]:
    """Returns (CPU time in nanoseconds, memory in bytes) by PID, from the /proc at `directory`, or {} without /proc.

    It includes descendants, even those that have exited and were reaped. Shared memory counts for each process.
    """
    processes = _read_processes(directory)
    usage = {workload: (0, 0) for workload in workloads if workload in processes}
    for pid, ancestor in _find_descendants(processes, usage):
        time_ns, memory_bytes = usage[ancestor]
        usage[ancestor] = time_ns + processes[pid].time_ns, memory_bytes + processes[pid].memory_bytes
    return usage


def read_private_memory(workload: int, directory: str = "/proc", written_bytes: int = 0) -> int:
    """Returns the private memory of a process tree in bytes. It is slower than `read_usage`.

    Memory that the processes share counts once. File-backed mappings do not count, because the kernel can drop them.
    `written_bytes` is from `read_layer_bytes`. The processes may have mapped those files, so only the larger of the two
    counts.
    """
    sizes_kb = {"Pss_Anon": 0, "Pss_Shmem": 0}
    for pid, _ in _find_descendants(_read_processes(directory), {workload}):
        with suppress(OSError), open(f"{directory}/{pid}/smaps_rollup") as file:
            for line in file:
                name = line.partition(":")[0]
                if name in sizes_kb:
                    sizes_kb[name] += int(line.split()[1])
    return (sizes_kb["Pss_Anon"] << 10) + max(sizes_kb["Pss_Shmem"] << 10, written_bytes)


def read_layer_bytes(workload: int, directory: str) -> int:
    """Returns the bytes in a container's writable layer, which is in memory.

    The result is 0 for workloads that see the host's own files.
    """
    root = f"{directory}/{workload}/root"
    with suppress(OSError):  # it has exited
        if os.stat(root).st_dev != os.stat("/").st_dev:
            used = os.statvfs(root)
            return (used.f_blocks - used.f_bfree) * used.f_frsize
    return 0


def _find_descendants(processes: Mapping[int, Process], workloads: Collection[int]) -> Iterator[tuple[int, int]]:
    """Yields each process of the workloads, with the workload that it belongs to."""
    for pid in processes:
        ancestor = pid
        while ancestor not in workloads and ancestor in processes:
            ancestor = processes[ancestor].parent
        if ancestor in workloads and ancestor in processes:
            yield pid, ancestor


def _read_processes(directory: str) -> dict[int, Process]:
    processes = {}
    for name in os.listdir(directory) if os.path.isdir(directory + "/1") else ():
        if name.isdigit() and (process := read_process(int(name), directory)):
            processes[int(name)] = process
    return processes


def read_process(pid: int, directory: str = "/proc") -> Process | None:
    """Returns the parent and the usage of a process or thread; None if it has exited. Source: proc_pid_stat(5)."""
    try:
        with open(f"{directory}/{pid}/stat", errors="replace") as file:  # the kernel may cut a name within a character
            fields = file.read().rpartition(")")[2].split()
    except OSError:
        return None
    return Process(int(fields[1]), sum(map(int, fields[11:15])) * _TICK_NS, int(fields[21]) * _PAGE_BYTES)


def handles_signal(pid: int, number: int) -> bool:
    """Returns whether a process catches, blocks or waits for a signal. The kernel drops any other signal to a process 1.

    During sigtimedwait, as in tini, the awaited signals count as unblocked. So the wait is looked for before and after the masks.
    """
    directory = f"/proc/{pid}"
    with suppress(OSError):  # it has exited
        if _is_waiting_for_signals(directory):
            return True
        with open(f"{directory}/status", errors="replace") as file:
            masks = [int(line.split()[1], 16) for line in file if line.startswith(("SigBlk:", "SigCgt:"))]
        return any(mask >> (number - 1) & 1 for mask in masks) or _is_waiting_for_signals(directory)
    return True


def _is_waiting_for_signals(directory: str) -> bool:
    """Either file may be missing, or say nothing: one needs the right to trace the process, and one the kernel's symbols."""
    with suppress(OSError), open(f"{directory}/syscall") as file:
        if file.read().partition(" ")[0] == _SIGTIMEDWAIT.get(os.uname().machine, "137"):
            return True
    with suppress(OSError), open(f"{directory}/wchan") as file:
        return "sigtimedwait" in file.read()
    return False
