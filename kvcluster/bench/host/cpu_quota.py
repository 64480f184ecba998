"""Reads the CPU quotas of containers, and how often Linux has enforced them. It knows cgroup v1 and v2.

A cgroup that has used up its quota is paused until the end of the period, which is usually 100 ms. Its host looks idle.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path

from kvcluster.bench.measurements import CpuQuota


class QuotaMeter:
    """Measures the throttling of some processes since `begin`. `root` is the directory that has /proc and /sys."""

    def __init__(self, pids: Iterable[int], root: Path = Path("/")) -> None:
        self._cgroups = {cgroup for pid in pids for cgroup in _find_cgroups(pid, root)}
        self._first: dict[Path, CpuQuota] = {}

    def begin(self) -> None:
        self._first = {}
        for cgroup in sorted(self._cgroups):
            if (quota := _read_quota(cgroup)) is not None:
                self._first[cgroup] = quota

    def read(self) -> list[CpuQuota]:
        """Returns each quota that applies to one of the processes."""
        quotas = []
        for cgroup, first in self._first.items():
            if (last := _read_quota(cgroup)) is not None:
                throttled = last.throttled_periods - first.throttled_periods
                quotas.append(CpuQuota(cores=last.cores, throttled_periods=throttled))
        return quotas


def _find_cgroups(pid: int, root: Path) -> Iterator[Path]:
    """Yields the directory of a process's cgroup and those above it, because the quota of a pod limits its containers too.

    In a container without a cgroup namespace only the top directory exists, and it is the container's own.
    """
    try:
        lines = (root / f"proc/{pid}/cgroup").read_text(errors="surrogateescape").splitlines()
    except OSError:
        return
    for line in lines:
        _, controllers, name = line.split(":", 2)
        if not controllers:
            mount = root / "sys/fs/cgroup"
        elif "cpu" in controllers.split(","):
            mount = root / "sys/fs/cgroup/cpu"
        else:
            continue
        cgroup = Path(name.lstrip("/"))
        for path in (cgroup, *cgroup.parents):
            yield mount / path


def _read_quota(cgroup: Path) -> CpuQuota | None:
    """Returns the quota of a cgroup with the throttling since its creation, or None if it has none or cannot be read."""
    try:
        if (cgroup / "cpu.max").exists():
            quota_us, period_us = (cgroup / "cpu.max").read_text().split()
        else:
            quota_us = (cgroup / "cpu.cfs_quota_us").read_text().strip()
            period_us = (cgroup / "cpu.cfs_period_us").read_text()
        if quota_us in ("max", "-1"):
            return None
        counters = dict(line.split() for line in (cgroup / "cpu.stat").read_text().splitlines())
        return CpuQuota(cores=int(quota_us) / int(period_us), throttled_periods=int(counters["nr_throttled"]))
    except OSError, ValueError, KeyError:
        return None
