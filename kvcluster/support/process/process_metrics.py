"""The metrics process_* of this process, from /proc. A system without /proc, such as macOS or Windows, has none.

prometheus_client has a collector for them, but it lists all open files to count them. So a scrape would take longer with each
connection.

Upstream: process_collector.go in Prometheus' client_golang. Source: proc_pid_stat(5).
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from kvcluster.support.sockets.listening import open_files_limit

_DESCRIPTORS = "/proc/self/fd"


class ProcessMetrics:
    """A Prometheus collector. It leaves out the metrics whose files it cannot read."""

    def __init__(self) -> None:
        self._boot_s = _read_boot_time()

    def collect(self) -> Iterator[Metric]:
        if self._boot_s is None or not hasattr(os, "sysconf"):
            return
        with suppress(OSError):
            with open("/proc/self/stat", "rb") as file:
                fields = file.read().rpartition(b")")[2].split()  # those after the name, which may have spaces
            ticks_per_s = os.sysconf("SC_CLK_TCK")
            cpu_s = (int(fields[11]) + int(fields[12])) / ticks_per_s
            start_s = self._boot_s + int(fields[19]) / ticks_per_s
            virtual_bytes = int(fields[20])
            resident_bytes = int(fields[21]) * os.sysconf("SC_PAGE_SIZE")
            yield GaugeMetricFamily("process_virtual_memory_bytes", "Virtual memory size in bytes.", virtual_bytes)
            yield GaugeMetricFamily("process_resident_memory_bytes", "Resident memory size in bytes.", resident_bytes)
            yield GaugeMetricFamily(
                "process_start_time_seconds", "Start time of the process since unix epoch in seconds.", start_s
            )
            yield CounterMetricFamily("process_cpu_seconds", "Total user and system CPU time spent in seconds.", cpu_s)
        with suppress(OSError):
            # Since Linux 6.2, the size of the directory is the number of its entries. Before, it is 0.
            count = os.stat(_DESCRIPTORS).st_size or len(os.listdir(_DESCRIPTORS))
            yield GaugeMetricFamily("process_open_fds", "Number of open file descriptors.", count)
        yield GaugeMetricFamily("process_max_fds", "Maximum number of open file descriptors.", open_files_limit())


def _read_boot_time() -> int | None:
    """Returns the time of the boot in seconds since the epoch, or None if it is unknown."""
    with suppress(OSError), open("/proc/stat", "rb") as file:
        for line in file:
            if line.startswith(b"btime "):
                return int(line.split()[1])
    return None


PROCESS_METRICS = ProcessMetrics()
