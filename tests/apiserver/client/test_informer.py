"""Informers: their handlers see every change, also after interrupted watches, compactions and errors."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from operator import itemgetter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from apiserver.client import Indexer, Informer, InformerFactory, key_of
from apiserver.errors import service_unavailable
from tests.helpers import builders


def labeled_config_map(name: str, value: str = "", **labels: str) -> dict:
    return builders.config_map(name, metadata={"labels": labels}, v=value)


class Log:
    """A handler that records its calls for objects in the namespace default."""

    def __init__(self, informer: Informer) -> None:
        self.lines: list[str] = []
        informer.add_handler(
            on_add=lambda new: self.add("add", new),
            on_update=lambda old, new: self.add("update", new, f" {new['data']['v']}"),
            on_delete=lambda last: self.add("delete", last),
        )

    def add(self, verb: str, obj: dict, more: str = "") -> None:
        if obj["metadata"]["namespace"] == "default":
            self.lines.append(f"{verb} {obj['metadata']['name']}{more}")


@pytest.fixture
async def informer(client, clock) -> AsyncIterator[Informer]:
    informer = Informer(client, "configmaps", clock)
    task = asyncio.create_task(informer.run())
    yield informer
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def test_handlers_see_each_change_once_in_order(client, informer, settle):
    await client.create("configmaps", labeled_config_map("a"))
    log = Log(informer)
    await informer.synced()
    await settle()
    await client.create("configmaps", labeled_config_map("b"))
    await client.patch("configmaps", "a", {"data": {"v": "2"}}, "default")
    await client.delete("configmaps", "b", "default")
    await settle()
    assert log.lines == ["add a", "add b", "update a 2", "delete b"]
    assert Log(informer).lines == ["add a"], "a new handler was not called for the existing objects"


async def test_an_interrupted_watch_is_resumed_without_a_list(client, api, informer, settle, eventually):
    log = Log(informer)
    await informer.synced()
    await settle()
    api.hang_up()
    await client.create("configmaps", labeled_config_map("a"))
    await eventually(lambda: log.lines == ["add a"])
    assert api.requests.count("GET /api/v1/configmaps") == 1


async def test_after_a_compaction_handlers_see_the_differences(client, api, informer, settle, eventually):
    for name in ("kept", "changed", "deleted", "replaced"):
        await client.create("configmaps", labeled_config_map(name))
    log = Log(informer)
    await informer.synced()
    await settle()
    log.lines.clear()
    api.fail("WATCH /api/v1/configmaps", service_unavailable("restarting"))
    api.hang_up()
    await client.delete("configmaps", "deleted", "default")
    await client.delete("configmaps", "replaced", "default")
    await client.create("configmaps", labeled_config_map("replaced"))
    await client.patch("configmaps", "changed", {"data": {"v": "2"}}, "default")
    await client.create("configmaps", labeled_config_map("new"))
    api.compact()
    await eventually(lambda: len(log.lines) >= 5, step_s=0.2)
    assert sorted(log.lines) == ["add new", "add replaced", "delete deleted", "delete replaced", "update changed 2"]
    assert api.requests.count("GET /api/v1/configmaps") == 2


async def test_errors_are_retried_with_backoff(client, api, clock, settle, eventually):
    api.fail("GET /api/v1/configmaps", service_unavailable("starting"), times=4)
    async with InformerFactory(client, clock) as factory:
        informer = factory.informer("configmaps")
        await settle()
        assert not informer.is_synced() and api.requests.count("GET /api/v1/configmaps") == 1
        started_s = clock.monotonic_s()
        await eventually(informer.is_synced, step_s=0.1)
        waited_s = clock.monotonic_s() - started_s
        assert 0.8 + 1.6 + 3.2 + 6.4 <= waited_s <= 2 * (0.8 + 1.6 + 3.2 + 6.4) + 1


async def test_a_bookmark_advances_the_resource_version(client, api, informer, settle, eventually):
    await informer.synced()
    await settle()
    await client.create("secrets", {"kind": "Secret", "metadata": {"name": "s", "namespace": "default"}})
    api.compact()
    version = str(api.version)
    bookmark = {"type": "BOOKMARK", "object": {"metadata": {"resourceVersion": version}}}
    api.streams[0].lines.put_nowait(json.dumps(bookmark).encode())
    api.hang_up()
    await eventually(lambda: api.requests.count("WATCH /api/v1/configmaps") == 2, step_s=0.2)
    assert informer.resource_version == version
    assert api.requests.count("GET /api/v1/configmaps") == 1


@pytest.mark.logs_errors("a handler of v1/configmaps raised")
async def test_a_handler_that_raises_does_not_affect_others(client, informer, settle, caplog):
    informer.add_handler(on_add=lambda obj: 1 / 0)
    log = Log(informer)
    await informer.synced()
    await client.create("configmaps", labeled_config_map("a"))
    await settle()
    assert log.lines == ["add a"] and "a handler of v1/configmaps raised" in caplog.text


@pytest.mark.parametrize("event", ["on_add", "on_update", "on_delete", "on_change"])
async def test_a_handler_whose_body_would_never_run_is_rejected(informer, event: str):
    async def coroutine_function(*_: object) -> None: ...

    def generator_function(*objects: object) -> object:
        yield objects

    for handler in (coroutine_function, generator_function):
        with pytest.raises(TypeError, match=f"{event} must not be"):
            informer.add_handler(**{event: handler})


async def test_a_factory_shares_watches_and_stops_them_after_its_last_user(client, api, clock, settle):
    factory = InformerFactory(client, clock)
    first = factory.informer("configmaps")
    assert factory.informer("v1/configmaps") is first
    assert factory.informer("configmaps", namespace="default") is not first
    async with factory:
        async with factory:
            pods = factory.informer("pods")
            await factory.synced()
            await settle()
        assert pods.is_synced() and not api.streams[0].closed, "the watch ended before its last user"
    assert all(stream.closed for stream in api.streams)


@given(st.lists(st.tuples(st.integers(0, 5), st.sampled_from(["set", "remove"]), st.sampled_from("xyz"))))
def test_indices_contain_exactly_the_stored_objects(steps):
    store, has_colors = Indexer(), False
    for number, verb, color in steps:
        obj = {"metadata": {"name": f"o{number}", "namespace": f"n{number % 2}", "labels": {"color": color}}}
        if verb == "set":
            store.set(key_of(obj), obj)
        else:
            store.remove(key_of(obj))
        if len(store) == 3:
            store.add_index("color", lambda obj: (obj["metadata"].get("labels") or {}).values())
            has_colors = True
        for index in ("namespace", "color") if has_colors else ("namespace",):
            by_value = {value: store.by_index(index, value) for value in ("n0", "n1", "x", "y", "z")}
            assert sorted(map(key_of, sum(by_value.values(), []))) == sorted(map(key_of, store.objects()))
            for value, found in by_value.items():
                assert all(value in (o["metadata"]["namespace"], o["metadata"]["labels"]["color"]) for o in found)


def test_an_index_keeps_the_order_in_which_objects_appeared():
    store = Indexer()
    for name, version in (("a", "1"), ("b", "2"), ("a", "3")):
        store.set(f"n/{name}", {"metadata": {"name": name, "namespace": "n", "resourceVersion": version}})
    assert [obj["metadata"]["resourceVersion"] for obj in store.by_index("namespace", "n")] == ["3", "2"]


@pytest.mark.logs_errors("a handler of v1/configmaps raised", "the index 'broken' raised")
@pytest.mark.parametrize("index", [None, itemgetter("missing"), lambda obj: [obj["metadata"]]])
async def test_a_mistake_without_a_frame_of_the_user_is_not_our_bug(client, informer, settle, caplog, index):
    await informer.synced()
    if index is None:
        informer.add_handler(on_add=informer.store.find)  # takes a key, not an object
    else:
        informer.store.add_index("broken", index)
    await client.create("configmaps", labeled_config_map("a"))
    await settle()
    assert "Traceback" in caplog.text
    assert "a bug in kvcluster" not in caplog.text
