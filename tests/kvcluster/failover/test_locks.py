"""The check of locks.py in virtual time, on members in this process. `make torture` runs it on processes."""

from __future__ import annotations

import pytest

from tests.helpers.repetitions import divide_seeds
from tests.kvcluster.failover import locks, virtual
from tests.kvcluster.failover.table import Role


@pytest.mark.parametrize("seed", divide_seeds(test=1, ci=2, total=30))
def test_released_locks_are_free_soon_after_the_kill_of_the_leader(seed: int):
    async def main() -> None:
        async with virtual.run_cluster(seed) as cluster:
            urls = [cluster.etcd.urls[cluster.numbers[role]] for role in reversed(Role)]
            await locks.check_kill(cluster, urls, locks=8)

    virtual.in_virtual_time(main())


@pytest.mark.parametrize("way", locks.WAYS_OF_CLOSING)
def test_the_next_contender_gets_the_lock_after_a_close(way: str):
    async def main() -> None:
        async with virtual.run_cluster(seed=0) as cluster:
            await locks.check_close(cluster.etcd.urls, way)

    virtual.in_virtual_time(main())
