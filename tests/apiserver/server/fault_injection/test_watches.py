"""Faults of watches: they are interrupted, expire, or receive their events late."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Any

import kubernetes
import pytest

from apiserver.client import Client, Informer, ServerUnreachableError, WatchStream
from apiserver.errors import StatusError
from apiserver.server import ApiServer
from apiserver.server.fault_injection import ApiFaultInjector, ApiFaults, RequestLog
from tests.helpers.builders import config_map
from tests.helpers.clocks import ManualTimerClock
from tests.helpers.waiting import WAIT_S

CONFIG_MAPS = "configmaps"


class Watching:
    """An open watch of ConfigMaps. `next` returns the name of the object in the next event."""

    def __init__(self, stream: WatchStream) -> None:
        self.events = aiter(stream)

    async def next(self) -> str:
        return (await anext(self.events)).object["metadata"]["name"]


@pytest.fixture
async def watch(client: Client) -> AsyncIterator[Callable[..., Any]]:
    """`await watch()` starts a watch from the current state, with the client `by`."""
    streams = []

    async def start_watch(by: Client = client, version: str = "", **selection: Any) -> Watching:
        version = version or (await by.list(CONFIG_MAPS))["metadata"]["resourceVersion"]
        streams.append(await by.watch(CONFIG_MAPS, resource_version=version, bookmarks=False, **selection))
        return Watching(streams[-1])

    yield start_watch
    for stream in streams:
        await stream.close()


async def test_a_dropped_watch_reports_an_unreachable_server(client: Client, faults: ApiFaults, watch: Any):
    watching = await watch()
    await client.create(CONFIG_MAPS, config_map("a"))
    assert await watching.next() == "a"
    assert faults.drop_watches(resource=CONFIG_MAPS).hits == 1
    with pytest.raises(ServerUnreachableError):
        await watching.next()


async def test_a_watch_in_the_process_of_the_server_can_be_dropped(server: ApiServer, faults: ApiFaults, watch: Any):
    watching = await watch(Client(server.in_process_transport()))
    waiting = asyncio.create_task(watching.next())
    await asyncio.sleep(0)
    faults.drop_watches()
    with pytest.raises(ServerUnreachableError):
        await waiting


async def test_only_the_selected_watches_are_dropped(client: Client, connect: Any, faults: ApiFaults, watch: Any):
    mine, other = await watch(), await watch(connect("other/1.0"))
    in_shop = await watch(namespace="shop")
    assert faults.drop_watches(user_agent="other").hits == 1
    assert faults.drop_watches(namespace="shop").hits == 1
    assert faults.drop_watches(resource="pods", optional=True).hits == 0
    for dropped in (other, in_shop):
        with pytest.raises(ServerUnreachableError):
            await dropped.next()
    await client.create(CONFIG_MAPS, config_map("a"))
    assert await mine.next() == "a"


async def test_expired_watches_receive_an_error_event(client: Client, faults: ApiFaults, watch: Any):
    watching = await watch()
    assert (await faults.expire_watches()).hits == 1
    with pytest.raises(StatusError, match="The resourceVersion for the provided watch is too old") as ended:
        await watching.next()
    assert (ended.value.code, ended.value.reason) == (410, "Expired")


async def test_older_versions_stay_expired_until_the_rule_ends(client: Client, faults: ApiFaults, watch: Any):
    old = (await client.list(CONFIG_MAPS))["metadata"]["resourceVersion"]
    rule = await faults.expire_watches()
    with pytest.raises(StatusError, match=f"too old resource version: {old} ") as rejected:
        await (await watch(version=old)).next()
    assert rejected.value.code == 410
    new = await watch()
    await client.create(CONFIG_MAPS, config_map("a"))
    assert await new.next() == "a"
    rule.end()
    assert await (await watch(version=old)).next() == "a"


async def test_an_informer_recovers_from_expired_and_dropped_watches(
    client: Client, faults: ApiFaults, requests: RequestLog, clock: ManualTimerClock, eventually: Any
):
    informer = Informer(client, CONFIG_MAPS, clock=clock)
    running = asyncio.create_task(informer.run())
    await requests.wait(verb="watch", timeout_s=WAIT_S)
    (await faults.expire_watches()).end()
    await client.create(CONFIG_MAPS, config_map("a"))
    await eventually(lambda: requests.count(verb="watch") == 2, step_s=1)
    faults.drop_watches()
    await client.create(CONFIG_MAPS, config_map("b"))
    await eventually(lambda: informer.get("b", "default") is not None, step_s=1)
    assert informer.get("a", "default") is not None
    running.cancel()


async def test_the_kubernetes_package_raises_410(server: ApiServer, injector: ApiFaultInjector):
    """It first retries the watch from the same version, which has expired too."""
    configuration = kubernetes.client.Configuration(host=server.url)

    def watch() -> int:
        with kubernetes.client.ApiClient(configuration) as api:
            core = kubernetes.client.CoreV1Api(api)
            version = core.list_namespaced_config_map("default").metadata.resource_version
            try:
                for _ in kubernetes.watch.Watch().stream(
                    core.list_namespaced_config_map, "default", resource_version=version
                ):
                    pass
            except kubernetes.client.ApiException as error:
                return error.status
        return 0

    watching = asyncio.create_task(asyncio.to_thread(watch))
    await injector.requests.wait(verb="watch")
    await injector.faults.expire_watches()
    assert await watching == 410


async def test_held_events_are_delivered_in_order_when_the_rule_ends(client: Client, faults: ApiFaults, watch: Any):
    before = await watch()
    with faults.hold_events(resource=CONFIG_MAPS) as rule:
        for name in ("a", "b"):
            await client.create(CONFIG_MAPS, config_map(name))
        since = await watch()
        await client.create(CONFIG_MAPS, config_map("c"))
        waiting = asyncio.create_task(before.next())
        await client.list(CONFIG_MAPS)
        assert not waiting.done()
        assert rule.hits == 4  # a, b and c of the first watch, c of the second
    await client.create(CONFIG_MAPS, config_map("d"))
    assert [await waiting, await before.next(), await before.next(), await before.next()] == ["a", "b", "c", "d"]
    assert [await since.next(), await since.next()] == ["c", "d"]


async def test_events_are_delayed_by_the_clock(client: Client, faults: ApiFaults, clock: ManualTimerClock, watch: Any):
    watching = await watch()
    rule = faults.delay_watches(60)
    await client.create(CONFIG_MAPS, config_map("a"))
    clock.advance(30)
    await client.create(CONFIG_MAPS, config_map("b"))
    waiting = asyncio.create_task(watching.next())
    await client.list(CONFIG_MAPS)
    assert (waiting.done(), rule.hits) == (False, 2)
    clock.advance(30)
    assert await waiting == "a"
    waiting = asyncio.create_task(watching.next())
    await client.list(CONFIG_MAPS)
    assert not waiting.done()
    faults.clear()
    assert await waiting == "b"


async def test_a_watch_continues_after_detach(client: Client, injector: ApiFaultInjector, watch: Any):
    watching = await watch()
    injector.faults.hold_events()
    await client.create(CONFIG_MAPS, config_map("a"))
    injector.detach()
    await client.create(CONFIG_MAPS, config_map("b"))
    assert [await watching.next(), await watching.next()] == ["a", "b"]


async def test_a_watch_of_one_object_can_be_selected_by_name(watch: Any, faults: ApiFaults, requests: RequestLog):
    await watch(field_selector="metadata.name=a")
    await watch(field_selector="metadata.name=b")
    assert requests.count(verb="watch", name="a") == 1
    assert faults.drop_watches(name="a").hits == 1


async def test_the_request_log_contains_the_faults_of_a_watch(watch: Any, faults: ApiFaults, requests: RequestLog):
    await watch()
    with faults.hold_events(optional=True):
        faults.drop_watches()
    assert [logged.faults for logged in requests.filter(verb="watch")] == [["hold_events", "drop_watches"]]
