"""Container runtimes, with which the kubelet runs pods.

interface      the interface of every runtime, modelled on Kubernetes' container runtime interface (CRI)
process/       runs pods as programs of this machine, without images and without root
cri/           runs pods as containers, in any runtime that speaks CRI
node_network/  the namespaces in which pods run
inside/        the helper process that holds those namespaces
machine        properties of this machine that containers share: its architecture and DNS settings
requirements   finds out which programs are missing on this machine

Modules are loaded on first use, because the helper process imports this package and needs none of them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvcluster.lazy import lazy_getattr

if TYPE_CHECKING:
    from apiserver.nodes.runtimes.interface import (
        Attached,
        Container,
        ContainerConfig,
        DeviceNode,
        DnsConfig,
        Image,
        Limits,
        Mount,
        PortMapping,
        Profile,
        PullSecret,
        Runtime,
        RuntimeFailure,
        Sandbox,
        SandboxConfig,
        Security,
        Usage,
        full_name,
        short_name,
    )
    from apiserver.nodes.runtimes.machine import architecture, read_resolver
    from apiserver.nodes.runtimes.requirements import can_protect_files, missing_packages
    from apiserver.nodes.runtimes.sandbox.safe_open import (
        make_dir,
        open_beneath,
        path_of,
        read_beneath,
        resolve_beneath,
    )

__all__ = [
    "Attached",
    "Container",
    "ContainerConfig",
    "DeviceNode",
    "DnsConfig",
    "Image",
    "Limits",
    "Mount",
    "PortMapping",
    "Profile",
    "PullSecret",
    "Runtime",
    "RuntimeFailure",
    "Sandbox",
    "SandboxConfig",
    "Security",
    "Usage",
    "architecture",
    "can_protect_files",
    "full_name",
    "make_dir",
    "missing_packages",
    "open_beneath",
    "path_of",
    "read_beneath",
    "read_resolver",
    "resolve_beneath",
    "short_name",
]

if not TYPE_CHECKING:
    __getattr__ = lazy_getattr(
        __name__,
        interface=__all__,
        **{"sandbox.safe_open": ["make_dir", "open_beneath", "path_of", "read_beneath", "resolve_beneath"]},
        machine=["architecture", "read_resolver"],
        requirements=["can_protect_files", "missing_packages"],
    )
