"""Simulated nodes: they register, renew their leases and report pod status, but run no containers.

fleet              the entry point: all simulated nodes and their pods
node/              the configuration, registration and heartbeats of a node
devices/           the DRA devices of nodes, and their drivers
pods/              the fake container runtime, and the objects that a pod needs
containers/        what a container does, logs and uses
shell/             interprets commands and shell scripts, without running anything
kubelet_api/       logs, exec and resource usage
faults/            fault injection for nodes, devices and pods
annotations        annotations that control the simulation of a pod
annotation_checks  finds misspelled keys and invalid values in such annotations
failures           the messages for what the simulation cannot do, which fails a test

The closest counterpart elsewhere is kwok (sigs.k8s.io/kwok).
"""

from typing import TYPE_CHECKING

from kvcluster.support.lazy import lazy_getattr

if TYPE_CHECKING:
    from apiserver.nodes.simulated._lazy_exports import *
else:
    __getattr__ = lazy_getattr(__name__)
