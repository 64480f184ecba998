"""A proxy makes one random change to a Kubernetes watch or list. The run fails if, and only if, the change breaks a guarantee."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from random import Random

import pytest

from apiserver.testing.local_backend import LocalBackend
from kvcluster.bench import Plan
from kvcluster.bench.model import DataSet, Model, Readers, Watchers, Writers
from tests.apiserver.load.lying_api_server import KUBERNETES, lying_api_server
from tests.kvcluster.bench.lies import Liar, ListLiar
from tests.kvcluster.bench.lying_runs import PRELOADED, SEEDS, check_all_changes, check_all_list_changes

CONFIG_MAP = {"apiVersion": "v1", "kind": "ConfigMap", "data": {"color": "blue", "size": "12"}}


def api_server() -> LocalBackend:
    return LocalBackend(nodes=0, controllers=None, scheduler=None)


@pytest.mark.parametrize("seed", SEEDS)
async def test_every_lie_is_reported_and_no_honest_run_fails(seed: int):
    """Most runs share a server, so their revisions have gaps, as in any real cluster.

    No client can detect two lies about such a gap. An invented event there looks like the change of another client. And the
    response to a deletion has no revision, so its event may move within the gap. These runs have servers of their own.
    """

    @contextlib.asynccontextmanager
    async def open_proxy(liar: Liar, random: Random) -> AsyncIterator[Plan]:
        number = KUBERNETES.changes().index(liar.change)
        count = random.choice([1, 3])
        watchers = Watchers(
            count=count, encoding=("json", "protobuf")[(number + seed) % 2], sync=random.choice(["list", "watch-list"])
        )
        model = Model(
            protocol="kubernetes",
            data=DataSet(keys=5, preloaded=random.choice([0, 5]), manifest=CONFIG_MAP),
            writers=(Writers(clients=random.choice([1, 4]), delete_after=random.choice([None, 1])),),
            watchers=(watchers,),
        )
        async with contextlib.AsyncExitStack() as stack:
            cluster = shared
            if liar.change in (*KUBERNETES.inventions, "wrong revision"):
                cluster = await stack.enter_async_context(api_server())
            url = await stack.enter_async_context(lying_api_server(cluster.url, liar, victim=random.randrange(count)))
            yield Plan(workload="kube-watch", endpoints=[url], namespace=f"run-{number}", model=model)

    async with api_server() as shared:
        await check_all_changes(KUBERNETES, seed, open_proxy)


@pytest.mark.parametrize("seed", SEEDS)
async def test_every_wrong_list_is_reported_and_no_honest_run_fails(seed: int):
    """The runs take turns, so that no revision between their writes could be the change of another client."""

    @contextlib.asynccontextmanager
    async def open_proxy(liar: ListLiar, random: Random) -> AsyncIterator[Plan]:
        encoding = random.choice(["json", "protobuf"])
        watchers = (Watchers(encoding=encoding, sync=random.choice(["list", "watch-list"])),)
        model = Model(
            protocol="kubernetes",
            data=DataSet(keys=PRELOADED, preloaded=PRELOADED, manifest=CONFIG_MAP),
            writers=(Writers(),),
            readers=(Readers(request="list", encoding=encoding),),
            # The items of a watch-list differ from those of a list, so the liar could not tell which have changed.
            watchers=watchers if liar.acts_at_once and random.random() < 0.7 else (),
        )
        async with lying_api_server(cluster.url, liar, victim=0) as url:
            yield Plan(workload="kube-watch", endpoints=[url], model=model)

    async with api_server() as cluster:
        await check_all_list_changes(KUBERNETES, seed, open_proxy)
