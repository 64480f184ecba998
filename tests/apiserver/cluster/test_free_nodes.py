"""Additional nodes never take the names of nodes that another process runs."""

from __future__ import annotations

import pytest

from apiserver.client import Client
from apiserver.cluster.free_nodes import find_free_nodes
from apiserver.cluster.readiness import wait_nodes
from apiserver.testing.local_backend import LocalBackend
from kvcluster.cluster import ClusterError


async def create_node(client: Client, name: str, version: str = "") -> None:
    """`version` is that of the node's kubelet; "" if none has registered."""
    await client.create("nodes", {"metadata": {"name": name}})
    if version:
        await client.patch_status("nodes", name, {"status": {"nodeInfo": {"kubeletVersion": version}}})


async def test_free_nodes_have_no_kubelet():
    async with LocalBackend(nodes=2, controllers=None) as cluster:
        client = cluster.client()
        await wait_nodes(client, 2, ())
        assert await find_free_nodes(client, 3, are_real=False) == 2
        await create_node(client, "node-2")
        assert await find_free_nodes(client, 3, are_real=False) == 2, "nothing runs this node yet"
        await create_node(client, "node-4", version="v1.36.0")
        assert await find_free_nodes(client, 3, are_real=False) == 5, "a kubelet of another machine runs node-4"
        assert await find_free_nodes(client, 2, are_real=True) == 2


async def test_only_one_process_runs_the_real_nodes():
    async with LocalBackend(nodes=2, controllers=None) as cluster:
        client = cluster.client()
        await wait_nodes(client, 2, ())
        await client.patch("nodes", "node-1", {"spec": {"providerID": "local://node-1"}})
        with pytest.raises(ClusterError, match=r"real nodes already \(node-1\).*spec.providerID is local://NAME"):
            await find_free_nodes(client, 1, are_real=True)
        assert await find_free_nodes(client, 1, are_real=False) == 2
