"""The rootless Linux namespaces, network and bridge in which the pods of real nodes run.

namespace      a node with namespaces
bare_node      a node without namespaces, for systems that forbid them
host_ports     the hostPorts of pods
pod_locations  the node of each pod address
egress         egress from pods to other networks, such as the internet
handshakes     makes a pod's `connect` to another network wait for that of the host
packets        reads and builds the packets of these handshakes

The closest counterparts elsewhere are RootlessKit and the CNI bridge plugin.
"""

import subprocess

from apiserver.nodes.stdio import StdioFds
from apiserver.real_nodes.runtimes.node_network.bare_node import BareNode
from apiserver.real_nodes.runtimes.node_network.egress import (
    allow_egress,
    connect_outside,
    forward_egress,
    forward_host_port,
    open_http_proxy,
    set_service_network,
)
from apiserver.real_nodes.runtimes.node_network.host_ports import HostPorts
from apiserver.real_nodes.runtimes.node_network.namespace import (
    LOAD_BALANCER_RANGE,
    NODE_RANGE,
    NamespacesRejectedError,
    NodeNamespace,
    RunningProcess,
)
from apiserver.real_nodes.runtimes.requirements import missing_packages
from apiserver.sandbox.conntrack import UdpFlow
from apiserver.sandbox.launch import ProcessSpec

_TRIAL_RULES = b"""
table ip trial {
    chain translate { type nat hook prerouting priority 0; fib daddr type local dnat to 192.0.2.1; }
    chain deny { type filter hook forward priority 0; reject; }
}
"""
"""Rules with the statements that egress needs, except `log`. They are only checked, and never installed."""
_LOCALHOST_RULES = b"""
table bridge localhost {
    chain to_pods { type filter hook postrouting priority 0; ip daddr 127.0.0.0/8 drop; }
}
"""
"""Keeps a pod's localhost private. They are rules of the bridge, because a neighbor's frames need not be routed."""


async def open_node() -> NodeNamespace | BareNode:
    """Starts a node with namespaces, or without them if the host forbids them. `limitations` then lists what does not work."""
    try:
        return await open_namespace()
    except NamespacesRejectedError as rejected:
        bare = BareNode(str(rejected))
        await bare.start()
        return bare


async def open_namespace(*, runs_images: bool = False) -> NodeNamespace:
    """Starts a NodeNamespace whose pods have egress to other networks. Raises NamespacesRejectedError."""
    node = NodeNamespace(runs_images=runs_images)
    await node.start()
    try:
        await forward_egress(node)
    except (OSError, subprocess.CalledProcessError) as error:
        await _record_limitations(node, error)
    if node.has_nftables:
        await route_load_balancers(node)
    return node


async def route_load_balancers(node: NodeNamespace) -> None:
    """Lets later pods send to LOAD_BALANCER_RANGE.

    With `route_localnet`, a pod also accepts packets for its own localhost. So it gets that sysctl only if these are dropped.
    """
    try:
        await node.run("nft", "-f", "-", stdin=_LOCALHOST_RULES)
    except (OSError, subprocess.CalledProcessError) as error:
        lost = f"Pods cannot reach load balancers, which needs a kernel with CONFIG_NF_TABLES_BRIDGE: {error}"
        node.limitations = "\n".join(filter(None, (node.limitations, lost)))
    else:
        node.pod_settings["net.ipv4.conf.all.route_localnet"] = "1"


async def _record_limitations(node: NodeNamespace, egress_error: Exception) -> None:
    """Finds out whether only egress is lost. Services and NetworkPolicies need fewer modules of the kernel."""
    try:
        await node.run("nft", "--check", "-f", "-", stdin=_TRIAL_RULES)
    except (OSError, subprocess.CalledProcessError) as error:
        missing = missing_packages("process")
        hint = f"apt-get install {' '.join(missing)}" if missing else f"cannot run `nft`: {error}"
        node.has_nftables = False
        node.limitations = f"Services have no addresses, and pods cannot reach other networks: {hint}"
    else:
        modules = "the kernel modules nft_log and nfnetlink_log"
        node.limitations = f"Pods cannot reach other networks, which needs {modules}: {egress_error}"
