"""Reads the host's capacity, usage and system information for the Node object. Upstream: pkg/kubelet/cadvisor."""

from __future__ import annotations

import os
import platform
import shutil
from pathlib import Path

from apiserver.nodes.runtime import ResourceUsage
from apiserver.nodes.standard_files import derive_node_id
from apiserver.objects import api
from kvcluster.support.process.architecture import architecture

MAX_PODS = 110
"""The default of the kubelet's --max-pods. The scheduler places no more pods on the node."""


def read_capacity(root: Path) -> dict[str, str]:
    """Returns the host's resources. `root` is a directory on the disk that the pods use."""
    return {
        "cpu": str(os.cpu_count() or 1),
        "memory": f"{total_memory_bytes() // 1024}Ki",
        "pods": str(MAX_PODS),
        "ephemeral-storage": f"{shutil.disk_usage(root).total // 1024}Ki",
    }


def total_memory_bytes() -> int:
    return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")


def read_host_usage() -> ResourceUsage:
    """Returns the usage of the whole host since boot. Source of the formats: proc_stat(5), proc_meminfo(5)."""
    user, nice, system, _, _, interrupts, soft_interrupts, *_ = map(int, _read("/proc/stat").split("\n")[0].split()[1:])
    ticks = user + nice + system + interrupts + soft_interrupts
    available = next(line.split()[1] for line in _read("/proc/meminfo").splitlines() if line.startswith("MemAvailable"))
    return ResourceUsage(ticks * 10**9 // os.sysconf("SC_CLK_TCK"), total_memory_bytes() - int(available) * 1024)


def read_node_info(name: str, runtime: str) -> api.NodeSystemInfo:
    """Builds status.nodeInfo. `runtime` is "NAME://VERSION". Nodes on one host differ only in their IDs."""
    node_id = derive_node_id(name)
    return {
        "machineID": node_id.hex,
        "systemUUID": str(node_id),
        "bootID": _read("/proc/sys/kernel/random/boot_id"),
        "kernelVersion": platform.release(),
        "osImage": _system_name(),
        "containerRuntimeVersion": runtime,
        "kubeProxyVersion": "",
        "operatingSystem": platform.system().lower(),
        "architecture": architecture(),
    }


def _system_name() -> str:
    try:
        return platform.freedesktop_os_release()["PRETTY_NAME"]
    except OSError, KeyError:
        return platform.platform(terse=True)


def _read(path: str) -> str:
    try:
        return Path(path).read_text().strip()
    except OSError:
        return ""
