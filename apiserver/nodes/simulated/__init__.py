"""Simulated nodes: they register, renew their leases and report pod status, but run no containers.

fleet             the entry point: all simulated nodes and their pods
nodes             node registration, leases and conditions
node_handle       fails, recovers or drains a node in tests
draining          cordon and drain
node_objects      builds Node objects
node_specs        the configuration of a node, and what it writes at its start
devices           the DRA devices of nodes, from presets (device_presets) or manifests
device_driver     publishes ResourceSlices
device_status     writes device conditions to ResourceClaims
device_handle     fails, recovers or removes a device in tests
pod_runs          tracks the pods that have pending work
pod_run           a fake container runtime for one pod
pacing            keeps a pod in each state until clients can see it
behaviors         container behavior, from images (image_names), commands (command_outcomes), annotations and rules
container_inputs  what the cluster holds for a command: variables, files (mounted_files) and Services (service_hosts)
shell             interprets commands and shell scripts, without running anything
node_images       the images that a node has, for `imagePullPolicy: Never`
pod_rules         fault injection for pods, from tests and rule files
evictions         evictions and rejections of pods under node pressure
usage             the CPU and memory that containers use, and their memory limits
pod_references    checks the objects that a pod references, and prepares its devices
attachments       attaches a ReadWriteOnce volume to one node at a time
pod_sizes         admission of in-place pod resizes
annotations       annotations that control the simulation of a pod
annotation_checks finds misspelled keys and invalid values in such annotations
failures          the messages for what the simulation cannot do, which fails a test
pod_access        the kubelet API: logs (container_logs), exec (commands) and resource usage
run_log           the stored log of one run of a container
processes         the process of an exec, which ends with its container
kubelet_requests  tells open logs and execs about their container and their node
callbacks         test callbacks that supply logs and handle exec
addresses         IP address allocation for nodes and pods

The closest counterpart elsewhere is kwok (sigs.k8s.io/kwok).
"""

from typing import TYPE_CHECKING

from kvcluster.support.lazy import lazy_getattr

if TYPE_CHECKING:
    from apiserver.nodes.simulated.annotations import EXIT_CODE, SIMULATE
    from apiserver.nodes.simulated.device_driver import dry_run_devices
    from apiserver.nodes.simulated.device_handle import DeviceHandle
    from apiserver.nodes.simulated.devices import Devices, DeviceSource
    from apiserver.nodes.simulated.fleet import Fleet
    from apiserver.nodes.simulated.node_handle import NodeHandle
    from apiserver.nodes.simulated.node_specs import NodeSpec
    from apiserver.nodes.simulated.pod_rules import PodRule, PodSelection, add_rules
else:
    __getattr__ = lazy_getattr(
        __name__,
        {
            "apiserver.nodes.simulated.annotations": ["EXIT_CODE", "SIMULATE"],
            "apiserver.nodes.simulated.device_driver": ["dry_run_devices"],
            "apiserver.nodes.simulated.device_handle": ["DeviceHandle"],
            "apiserver.nodes.simulated.devices": ["Devices", "DeviceSource"],
            "apiserver.nodes.simulated.fleet": ["Fleet"],
            "apiserver.nodes.simulated.node_handle": ["NodeHandle"],
            "apiserver.nodes.simulated.node_specs": ["NodeSpec"],
            "apiserver.nodes.simulated.pod_rules": ["PodRule", "PodSelection", "add_rules"],
        },
    )
