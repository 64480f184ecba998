# The package imports these names on first use: kvcluster/support/lazy.py reads this file at run time.

from apiserver.nodes.simulated.annotations import EXIT_CODE as EXIT_CODE
from apiserver.nodes.simulated.annotations import SIMULATE as SIMULATE
from apiserver.nodes.simulated.devices.device_driver import dry_run_devices as dry_run_devices
from apiserver.nodes.simulated.devices.devices import Devices as Devices
from apiserver.nodes.simulated.devices.devices import DeviceSource as DeviceSource
from apiserver.nodes.simulated.faults.device_handle import DeviceHandle as DeviceHandle
from apiserver.nodes.simulated.faults.node_handle import NodeHandle as NodeHandle
from apiserver.nodes.simulated.faults.pod_rules import PodRule as PodRule
from apiserver.nodes.simulated.faults.pod_rules import PodSelection as PodSelection
from apiserver.nodes.simulated.faults.pod_rules import add_rules as add_rules
from apiserver.nodes.simulated.fleet import Fleet as Fleet
from apiserver.nodes.simulated.node.node_specs import NodeSpec as NodeSpec
