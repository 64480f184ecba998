"""Devices of real nodes: speaks with device drivers on unix sockets, as Kubernetes' kubelet does.

    drivers ─► registry ─┬─► drivers  prepare ResourceClaims    ─► claims ──┐
                         └─► plugins  provide extended resources ───────────┴─► manager ─► kubelet

manager   the devices of one node, for its kubelet
registry  registers the drivers that have a socket in plugins_registry
drivers   drivers that prepare ResourceClaims (dynamic resource allocation), and the end of their ResourceSlices
claims    the claims that are prepared for pods
plugins   the older device plugins, whose devices are extended resources
health    the health of devices that drivers report
pod_resources  tells monitoring agents who uses which device
cdi       reads what a container needs for a device (Container Device Interface)
sockets   gRPC on unix sockets
paths     where the directories of Kubernetes are on this machine
"""

from apiserver.nodes.devices.manager import ContainerDevices, DeviceManager
from apiserver.nodes.devices.paths import DIR_ANNOTATION, DRIVERS, locate
from apiserver.nodes.devices.plugins import AllocationError
