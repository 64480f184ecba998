"""Device management on real nodes: the kubelet's side of the DRA and device plugin APIs, over unix sockets.

    drivers ─► registry ─┬─► drivers  prepare ResourceClaims    ─► claims ──┐
                         └─► plugins  provide extended resources ───────────┴─► manager ─► kubelet

manager        the device manager of one node
registry       plugin registration through the directory plugins_registry
drivers        DRA drivers, and the cleanup of their ResourceSlices
claims         the ResourceClaims that are prepared for pods
plugins        device plugins, whose devices are extended resources
health         the device health that DRA drivers report
pod_resources  the PodResources API for monitoring agents
cdi            reads Container Device Interface (CDI) specs
sockets        gRPC over unix sockets

Upstream: pkg/kubelet/cm.
"""

from apiserver.real_nodes.devices.manager import ContainerDevices, DeviceManager
from apiserver.real_nodes.devices.plugins import PluginAllocationError
