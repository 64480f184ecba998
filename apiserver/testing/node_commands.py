"""The commands of the fake cluster for its simulated nodes: `node`, `pods` and `add_node`.

`LocalCluster` needs their signatures when it is imported. The Fleet that executes them imports the whole simulation of
nodes, which a test without pods never uses. So the signatures are declared here, and this module imports none of it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from kvcluster.support.process.loop_thread import LoopThread

if TYPE_CHECKING:
    from apiserver.nodes.simulated import Fleet, NodeHandle, PodSelection
    from apiserver.testing.node_handles import Node, Pods


class NodeCommands:
    """Passes the commands on to the simulated nodes of a cluster."""

    def __init__(self, fleet: Fleet) -> None:
        self._fleet = fleet

    def node(self, name: str) -> NodeHandle:
        """Returns a handle to fail, recover or drain a node.

        Args:
            name: The name of the node, such as "node-0".

        Raises:
            ValueError: The cluster has no such node.
        """
        return self._fleet.node(name)

    def pods(self, selector: str = "", *, namespace: str = "", name: str = "", container: str = "") -> PodSelection:
        """Selects existing and future pods for fault injection: `pods("app=web").crash_loop()`.

        Without arguments, it selects all pods.

        Args:
            selector: A label selector.
            namespace: The namespace of the pods.
            name: The name of the pods, which may contain the wildcard `*`.
            container: Limits the rules to the container with this name.

        Returns:
            The selection. Each of its methods adds a rule.

        Raises:
            ValueError: The selector is invalid.
        """
        return self._fleet.pods(selector, namespace=namespace, name=name, container=container)

    async def add_node(
        self, name: str, *, labels: Mapping[str, str] | None = None, capacity: Mapping[str, str] | None = None
    ) -> NodeHandle:
        """Registers another node while the cluster runs.

        Args:
            name: The name of the node.
            labels: Additional labels of the node.
            capacity: Resources that differ from those of the other nodes, such as `{"cpu": "2"}`.

        Returns:
            A handle for the new node.

        Raises:
            ValueError: A node with this name already exists.
            StatusError: The API server rejects the Node, for example for an invalid label.
            RuntimeError: The cluster has stopped.
        """
        return await self._fleet.add_node(name, labels=labels, capacity=capacity)


def wrap_node(thread: LoopThread, node: NodeHandle) -> Node:
    """Returns the blocking handle of a node."""
    from apiserver.testing.node_handles import Node  # noqa: PLC0415 - it imports the simulation

    return Node(thread, node)


def wrap_pods(thread: LoopThread, selection: PodSelection) -> Pods:
    """Returns the blocking handle of a selection of pods."""
    from apiserver.testing.node_handles import Pods  # noqa: PLC0415 - it imports the simulation

    return Pods(thread, selection)
