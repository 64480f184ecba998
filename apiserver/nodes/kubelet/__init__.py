"""A kubelet: runs the pods that are bound to one node, on any container runtime (apiserver/nodes/runtimes).

kubelet             one node: starts a worker for each pod, and removes the remains of deleted ones
node_agent          registers the node, and reports its status; machine_facts: the resources of this machine
runtime_view        lists the sandboxes and containers of the runtime
pod_worker          one pod: carries out the actions of its state machine (apiserver/nodes/pods), and writes its status

configs             builds the runtime's configuration of pods and containers
volumes             the directories that are mounted; atomic_dir: those whose files come from objects
images              pulls images, by pull policies and with pull secrets
handlers            probes and hooks: http, tcp, grpc, exec
log_files           the logs of containers
pod_access          serves logs, commands, usage and ports; monitoring: metrics and settings
secure_port         HTTPS for API servers that cannot use the unix socket, and who may use it
"""

from apiserver.nodes.kubelet.configs import ClusterDns
from apiserver.nodes.kubelet.kubelet import Kubelet
from apiserver.nodes.kubelet.log_files import read_log
from apiserver.nodes.kubelet.node_agent import NodeIdentity
