"""A kubelet, which runs the pods of one node on any container runtime. Upstream: pkg/kubelet.

kubelet        starts a worker for each pod, and cleans up orphaned pods
node_agent     node registration and node status
host_facts     the capacity and system information of the host
runtime_view   relists the runtime's sandboxes and containers, like upstream's PLEG
pod_worker     runs the actions of one pod's state machine (apiserver/nodes/pods), and writes its status
configs        builds sandbox and container configurations
tokens         the projected tokens of a pod
machine_needs  finds what a pod expects of a machine, and does not get from these nodes
images         image pulls, with pull policies and pull secrets
log_files      reads and rotates container logs
pod_access     the kubelet API: logs, exec, attach, port-forward and resource usage
monitoring     metrics, health and configuration endpoints
secure_port    the HTTPS port, with authentication and authorization
"""

from apiserver.real_nodes.kubelet.kubelet import Kubelet
from apiserver.real_nodes.kubelet.log_files import read_log
from apiserver.real_nodes.kubelet.node_agent import NodeIdentity
