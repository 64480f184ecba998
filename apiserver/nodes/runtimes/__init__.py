"""Container runtimes, with which the kubelet runs pods.

interface      the Runtime protocol, modelled on the Container Runtime Interface (CRI)
process/       runs pods as host processes, rootless and without images
cri/           runs pods as containers in any CRI runtime
node_network/  the Linux namespaces and the network in which pods run
sandbox/       the helper process that holds those namespaces, and the isolation of workloads
host           the host's CPU architecture and DNS settings
requirements   finds the binaries that are missing on the host

Modules are loaded on first use, because the helper process imports this package and needs none of them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvcluster.support.lazy import lazy_getattr

if TYPE_CHECKING:
    from apiserver.nodes.runtimes.host import architecture, read_resolver
    from apiserver.nodes.runtimes.interface import (
        AttachedStreams,
        Container,
        ContainerConfig,
        DeviceNode,
        DnsConfig,
        Image,
        Limits,
        Mount,
        PortMapping,
        PullSecret,
        ResourceUsage,
        Runtime,
        RuntimeFailure,
        Sandbox,
        SandboxConfig,
        Security,
        SecurityProfile,
        full_name,
        short_name,
    )
    from apiserver.nodes.runtimes.requirements import can_protect_files, missing_packages
    from apiserver.nodes.runtimes.sandbox.safe_open import (
        make_dir,
        open_beneath,
        path_of,
        read_beneath,
        resolve_beneath,
    )
else:
    __getattr__ = lazy_getattr(
        __name__,
        {
            "apiserver.nodes.runtimes.host": ["architecture", "read_resolver"],
            "apiserver.nodes.runtimes.interface": [
                "AttachedStreams",
                "Container",
                "ContainerConfig",
                "DeviceNode",
                "DnsConfig",
                "Image",
                "Limits",
                "Mount",
                "PortMapping",
                "PullSecret",
                "ResourceUsage",
                "Runtime",
                "RuntimeFailure",
                "Sandbox",
                "SandboxConfig",
                "Security",
                "SecurityProfile",
                "full_name",
                "short_name",
            ],
            "apiserver.nodes.runtimes.requirements": ["can_protect_files", "missing_packages"],
            "apiserver.nodes.runtimes.sandbox.safe_open": [
                "make_dir",
                "open_beneath",
                "path_of",
                "read_beneath",
                "resolve_beneath",
            ],
        },
    )
