"""Allocates names for additional nodes, so that no two processes run the same node."""

from __future__ import annotations

import logging
import re

from apiserver.client import Client, Object, ServerUnreachableError
from apiserver.controllers.clouds import LOCAL_SCHEME
from apiserver.protocols.kubelet_socket import has_kubelet
from kvcluster.cluster import ClusterError
from kvcluster.support.timing import unpatched

log = logging.getLogger(__name__)

RETRY_S = 1.0
"""The delay before an unreachable server is asked again. A server needs about that long to start."""


async def find_free_nodes(client: Client, count: int, *, are_real: bool) -> int:
    """Returns the lowest N for which the `count` nodes node-N, node-N+1, … have no running kubelet.

    Waits for an API server that is still starting. Raises ClusterError if `are_real` and another process already runs
    real nodes: each process has its own network, so their pods and Services could not reach each other.
    """
    running = [node for node in await _list_nodes(client) if has_kubelet(node)]
    real = [node["metadata"]["name"] for node in running if _is_real(node)]
    if are_real and real:
        raise ClusterError(
            f"the cluster has real nodes already ({', '.join(sorted(real))}), and one process has to run them all; it starts "
            f"another one for each Node whose spec.providerID is {LOCAL_SCHEME}NAME"
        )
    names = [re.fullmatch(r"node-(\d+)", node["metadata"]["name"]) for node in running]
    taken = {int(name[1]) for name in names if name}
    return min(
        first for first in {0, *(number + 1 for number in taken)} if taken.isdisjoint(range(first, first + count))
    )


def _is_real(node: Object) -> bool:
    return str(node["spec"].get("providerID", "")).startswith(LOCAL_SCHEME)


async def _list_nodes(client: Client) -> list[Object]:
    while True:
        try:
            return (await client.list_all("nodes"))[0]
        except ServerUnreachableError as error:
            log.info("nodes: %s", error)
        await unpatched.sleep(RETRY_S)
