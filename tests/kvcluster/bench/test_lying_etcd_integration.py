"""A proxy makes one random change to a watch or a list of etcd. The run fails if, and only if, the change breaks a guarantee."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from random import Random

import pytest

from kvcluster import AsyncCluster
from kvcluster.bench import Plan
from kvcluster.bench.model import DataSet, Model, Readers, Watchers, Writers
from tests.kvcluster.bench.lies import Liar, ListLiar
from tests.kvcluster.bench.lying_etcd import ETCD, NUMBERS, lying_etcd
from tests.kvcluster.bench.lying_runs import PRELOADED, SEEDS, check_all_changes, check_all_list_changes


@contextlib.asynccontextmanager
async def open_proxy(liar: Liar, random: Random) -> AsyncIterator[Plan]:
    count = random.choice([1, 2, 4])
    transactions = random.random() < 0.5
    delete_after = random.choice([None, 1]) if transactions else None
    model = Model(
        data=DataSet(keys=5, preloaded=random.choice([0, 5])),
        writers=(Writers(clients=random.choice([1, 4]), transactions=transactions, delete_after=delete_after),),
        watchers=(
            Watchers(
                count=count,
                per_stream=random.choice([1, count]),
                prev_kv="prev_kv" in liar.change or random.random() < 0.5,
            ),
        ),
    )
    async with (
        AsyncCluster(members=1) as cluster,
        lying_etcd(await cluster.listen(), liar, victim=random.randrange(count)) as url,
    ):
        yield Plan(workload="watch", endpoints=[url], model=model, val_size=random.choice([8, 64, 500]))


@pytest.mark.parametrize("seed", SEEDS)
async def test_every_lie_is_reported_and_no_honest_run_fails(seed: int):
    await check_all_changes(ETCD, seed, open_proxy)


@pytest.mark.parametrize("seed", SEEDS)
async def test_every_wrong_list_is_reported_and_no_honest_run_fails(seed: int):
    @contextlib.asynccontextmanager
    async def open_proxy(liar: ListLiar, random: Random) -> AsyncIterator[Plan]:
        # A put does not tell whether it has created its key, so only after a transaction are version and origin known.
        transactions = liar.change.removeprefix("wrong ") in NUMBERS or random.random() < 0.5
        model = Model(
            data=DataSet(keys=PRELOADED, preloaded=PRELOADED),
            writers=(Writers(transactions=transactions),),
            readers=(Readers(request="list"),),
        )
        async with AsyncCluster(members=1) as cluster, lying_etcd(await cluster.listen(), liar, victim=0) as url:
            yield Plan(workload="watch", endpoints=[url], model=model)

    await check_all_list_changes(ETCD, seed, open_proxy)
