"""The watch cache of a custom resource is cold after a restart of the API server."""

import asyncio

import pytest

from apiserver.client import Client
from apiserver.config import ApiServerConfig
from apiserver.errors import StatusError
from apiserver.server import ApiServer
from kvcluster import AsyncCluster
from kvcluster.support.timing.timers import LoopClock
from tests.apiserver.server.stores import virtual_time
from tests.apiserver.servers import running
from tests.apiserver.testing.restart.probes import OBJECTS

CRDS = "apiextensions.k8s.io/v1/customresourcedefinitions"


@virtual_time
async def test_a_request_just_before_a_restart_does_not_fill_the_new_cache():
    config = ApiServerConfig(delays="realistic")
    async with AsyncCluster(members=1) as etcd, running(ApiServer(config, etcd.client(), LoopClock())) as server:
        client = Client(server.in_process_transport())
        await client.create(CRDS, OBJECTS[f"/apis/{CRDS}"])
        await asyncio.sleep(1)
        site = {"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": "blog"}}
        await client.create("example.com/v1/sites", site, "default")
        server.forget_caches()
        await asyncio.sleep(1)
        with pytest.raises(StatusError, match=r"storage is \(re\)initializing"):
            await client.watch("example.com/v1/sites", "default")
