"""Many watches begin, and get one change, over several turns of the event loop. The limits here are tiny."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import pytest

from apiserver.server.http.transport import exchanges, http2
from apiserver.server.storage import watches
from tests.apiserver.http2_clients import open_tls
from tests.apiserver.server.http.conftest import CONFIGMAPS, Http, until
from tests.helpers.http2_client import connect_http2

CLIENTS, STREAMS, LIMIT = 6, 10, 4


@pytest.fixture(autouse=True)
def tiny_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(exchanges, "TURN_WATCHES", LIMIT)
    monkeypatch.setattr(exchanges, "TURN_FRAMES", 2 * STREAMS)
    monkeypatch.setattr(watches, "TURN_DELIVERIES", LIMIT)


class TurnCounter:
    """Counts the calls of a method in each turn of the event loop."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, owner: type, name: str) -> None:
        self.counts: list[int] = []
        self._is_open = False
        method = getattr(owner, name)

        def counted(*arguments):
            if not self._is_open:
                self._is_open = True
                self.counts.append(0)
                asyncio.get_running_loop().call_soon(setattr, self, "_is_open", False)
            self.counts[-1] += 1
            return method(*arguments)

        monkeypatch.setattr(owner, name, counted)


@pytest.mark.parametrize("selectors", [1, CLIENTS * STREAMS])
async def test_watches_begin_and_get_their_events_in_turns(http: Http, monkeypatch: pytest.MonkeyPatch, selectors: int):
    url = await open_tls(http.server)
    cache = await http.server.registry.cache(http.server.registry.catalog.find("", "v1", "configmaps"))
    joins = TurnCounter(monkeypatch, watches.WatchGroups, "join")
    deliveries = TurnCounter(monkeypatch, http2.Http2Channel, "write_lines")
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(connect_http2(url)) for _ in range(CLIENTS)]
        path = f"{CONFIGMAPS}?watch=1&resourceVersion={cache.revision}&labelSelector=team!%3Dt"
        streams = [clients[n % CLIENTS].open("GET", f"{path}{n % selectors}") for n in range(CLIENTS * STREAMS)]
        assert {await stream.status() for stream in streams} == {200}
        assert max(joins.counts) <= 2 * LIMIT

        for name in "abc":
            await http.create(name)
        for stream in streams:
            assert [(await stream.read_event())["object"]["metadata"]["name"] for _ in "abc"] == list("abc")
        assert max(deliveries.counts) <= 3 * LIMIT
    await until(lambda: not cache.watches.count())


@pytest.mark.parametrize(
    ("count", "is_one_by_one"), [(exchanges.SHORT_QUEUE, True), (4 * exchanges.SHORT_QUEUE, False)]
)
async def test_watches_begin_one_by_one_unless_many_wait(
    http: Http, monkeypatch: pytest.MonkeyPatch, count: int, is_one_by_one: bool
):
    """The client then gets its first response while the server is still opening the other watches."""
    url = await open_tls(http.server)
    cache = await http.server.registry.cache(http.server.registry.catalog.find("", "v1", "configmaps"))
    joins = TurnCounter(monkeypatch, watches.WatchGroups, "join")
    async with connect_http2(url) as client:
        streams = [client.open("GET", f"{CONFIGMAPS}?watch=1&resourceVersion={cache.revision}") for _ in range(count)]
        assert {await stream.status() for stream in streams} == {200}
    assert sum(joins.counts) == count
    assert (max(joins.counts) <= 2) == is_one_by_one  # the counter may join two turns


async def test_a_bookmark_or_the_end_of_a_watch_overtakes_no_line():
    groups = watches.WatchGroups()
    group = groups.join("all", None, watches.JsonRender())
    received: list[list[object]] = [[], []]
    first, second = (watches.Subscriber(watches.WatchCacheLimits(), group, 0, is_first=False) for _ in received)
    for subscriber, log in zip((first, second), received, strict=True):
        group.members[subscriber] = None
        subscriber.attach(lambda lines, log=log: not log.append(lines.data), log.append)
    for line in (b"a", b"b"):
        group._pending.append(line)
        group.flush(max_deliveries=0)
    assert received == [[], []]
    first.flush()
    second.terminate()
    groups.flush(0)
    assert received == [[b"ab"], [b"ab", None]]


async def subscribe_to_configmaps(http: Http, selector: str, count: int, deliver) -> tuple:
    """Returns the watch cache, and `count` watches of one group."""
    cache = await http.server.registry.cache(http.server.registry.catalog.find("", "v1", "configmaps"))
    group = cache.watches.join(selector, None, watches.JsonRender())
    subscribers = [watches.Subscriber(watches.WatchCacheLimits(), group, 0, is_first=False) for _ in range(count)]
    for subscriber in subscribers:
        group.members[subscriber] = None
        subscriber.attach(deliver, lambda error: None)
    return cache, subscribers


async def test_lines_that_wait_are_not_delayed_by_the_batching_of_another_group(http: Http):
    received = []
    cache, [delayed] = await subscribe_to_configmaps(http, "delayed", 1, lambda lines: True)
    delayed.group.next_flush_s = asyncio.get_running_loop().time() + 3600
    await http.create("a")
    await until(lambda: cache.watches.published)
    await subscribe_to_configmaps(http, "large", 3 * LIMIT, lambda lines: not received.append(lines))
    await http.create("b")
    await until(lambda: len(received) == 3 * LIMIT)


async def test_a_client_that_leaves_while_its_lines_wait_is_not_counted_as_too_slow(http: Http):
    cache, [subscriber] = await subscribe_to_configmaps(http, "all", 1, lambda lines: False)
    subscriber.group._pending.append(b"a")
    subscriber.group.flush(max_deliveries=0)
    cache.unsubscribe(subscriber)
    assert cache.watches.dropped == 0
