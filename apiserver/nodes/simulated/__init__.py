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

lazy from apiserver.nodes.simulated.annotations import EXIT_CODE, SIMULATE
lazy from apiserver.nodes.simulated.devices.device_driver import dry_run_devices
lazy from apiserver.nodes.simulated.devices.devices import Devices, DeviceSource
lazy from apiserver.nodes.simulated.faults.device_handle import DeviceHandle
lazy from apiserver.nodes.simulated.faults.node_handle import NodeHandle
lazy from apiserver.nodes.simulated.faults.pod_rules import PodRule, PodSelection, add_rules
lazy from apiserver.nodes.simulated.fleet import Fleet
lazy from apiserver.nodes.simulated.node.node_specs import NodeSpec
