"""A bug in a task of the API server is logged, and either the task is restarted or clients see the failure."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock, MagicMock, Mock

import aiohttp
import pytest

from apiserver.config import ApiServerConfig
from apiserver.errors import StatusError
from apiserver.server.assembly.server import ApiServer
from apiserver.server.configuration import watches
from apiserver.server.http.handlers.dropped_caches import DroppedCaches
from apiserver.server.http.proxy.reverse_proxy import ProxiedBody
from apiserver.server.http.proxy.tunnels import TunnelBody
from apiserver.server.http.transport.exchanges import Exchange
from apiserver.server.registry import Registry
from apiserver.server.storage.store_watch import StoreWatch
from kvcluster import AsyncCluster
from kvcluster.support.concurrency import tasks
from kvcluster.support.concurrency.failed_checks import TaskFailedError
from tests.apiserver.server.http.conftest import until
from tests.apiserver.servers import running

pytestmark = pytest.mark.logs_errors("the task .* failed: KeyError.'planted'")


def planted_bug() -> AsyncMock:
    return AsyncMock(side_effect=KeyError("planted"))


async def get(path: str) -> tuple[int, str]:
    """Returns the status and body of a new server's response. The stop of its cluster must raise the planted bug."""
    with pytest.raises(TaskFailedError, match="planted"):
        async with (
            AsyncCluster(members=1) as store,
            running(ApiServer(ApiServerConfig(), store.client())) as server,
            aiohttp.request("GET", server.url + path) as response,
        ):
            body = await response.text()
    return response.status, body


@pytest.mark.parametrize("path", ["/livez", "/readyz"])
async def test_a_task_that_cannot_be_restarted_fails_the_health_checks(path: str, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(DroppedCaches, "run", planted_bug())
    status, body = await get(path)
    assert status == 500
    assert "[-]background-tasks failed" in body


async def test_a_bug_in_a_handler_fails_the_request_and_the_test(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(Registry, "get", planted_bug())
    status, _ = await get("/api/v1/namespaces/default")
    assert status == 500


async def test_a_bug_while_a_response_is_sent_closes_the_connection(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(Exchange, "send", planted_bug())
    with pytest.raises(aiohttp.ServerDisconnectedError):
        await get("/version")


@pytest.mark.logs_errors("store watch failed 5 times")
async def test_readers_get_503_when_the_store_watch_gives_up(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(tasks, "INITIAL_BACKOFF_S", 0.0)
    kv = Mock(get=planted_bug())
    watch = StoreWatch(kv)
    for _ in ("a waiting reader", "a later reader"):
        with pytest.raises(StatusError, match="the watch of the store failed"):
            await watch.start()
    assert kv.get.call_count == tasks.MAX_FAILURES


@pytest.mark.parametrize("is_tunnel", [True, False])
async def test_a_bug_in_a_proxied_stream_aborts_it(is_tunnel: bool):
    reader = Mock(read=planted_bug(), readany=planted_bug())
    body = TunnelBody(reader, has_frames=False) if is_tunnel else ProxiedBody(Mock(), Mock(content=reader))
    aborted = asyncio.Event()
    body.attach(Mock(abort=aborted.set))
    await aborted.wait()


async def test_a_configuration_is_applied_again_after_a_bug(monkeypatch: pytest.MonkeyPatch, caplog):
    monkeypatch.setattr(watches, "RETRY_S", 0.001)
    on_change = Mock(side_effect=[KeyError("planted"), None])
    watch = watches.ConfigurationWatch(Mock(cache=AsyncMock(return_value=MagicMock())), Mock(), on_change)
    await watch.start()
    await until(lambda: on_change.call_count == 2)
    await watch.stop()
    assert "a bug in kvcluster" in caplog.text
