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
    from apiserver.nodes.simulated.annotations import EXIT_CODE, SIMULATE
    from apiserver.nodes.simulated.devices.device_driver import dry_run_devices
    from apiserver.nodes.simulated.devices.devices import Devices, DeviceSource
    from apiserver.nodes.simulated.faults.device_handle import DeviceHandle
    from apiserver.nodes.simulated.faults.node_handle import NodeHandle
    from apiserver.nodes.simulated.faults.pod_rules import PodRule, PodSelection, add_rules
    from apiserver.nodes.simulated.fleet import Fleet
    from apiserver.nodes.simulated.node.node_specs import NodeSpec
else:
    __getattr__ = lazy_getattr(
        __name__,
        {
            "apiserver.nodes.simulated.annotations": ["EXIT_CODE", "SIMULATE"],
            "apiserver.nodes.simulated.devices.device_driver": ["dry_run_devices"],
            "apiserver.nodes.simulated.faults.device_handle": ["DeviceHandle"],
            "apiserver.nodes.simulated.devices.devices": ["Devices", "DeviceSource"],
            "apiserver.nodes.simulated.fleet": ["Fleet"],
            "apiserver.nodes.simulated.faults.node_handle": ["NodeHandle"],
            "apiserver.nodes.simulated.node.node_specs": ["NodeSpec"],
            "apiserver.nodes.simulated.faults.pod_rules": ["PodRule", "PodSelection", "add_rules"],
        },
    )
