"""Starts each run with other incidental values, so that the references show by themselves what is incidental."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from apiserver.testing.aio import AsyncLocalCluster

REVISIONS_PER_RUN = 1_000_000
"""The distance between the first revisions of two runs. It is far more than the writes of one run."""


async def reset_varied(cluster: AsyncLocalCluster, number: int) -> None:
    """Restores the baseline, with other resourceVersions, UIDs, generated names, cluster IPs, node ports and pod IPs.

    Existing objects change only their resourceVersions. The scheduler keeps its seed, since another placement could
    rightly lead to other objects.

    Args:
        cluster: A cluster with a baseline.
        number: The number of the run, from 0. Runs with different numbers get different values.
    """
    baseline = cluster.baseline
    assert baseline is not None, "the cluster has no baseline"
    store = baseline.store._replace(first_revision=(number + 1) * REVISIONS_PER_RUN)
    await cluster.restore(baseline._replace(store=store, server=baseline.server._replace(variant=number + 1)))
