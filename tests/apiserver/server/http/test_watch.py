"""Watches: which events they begin with, selectors, bookmarks, formats, and how they end."""

from __future__ import annotations

import asyncio

from tests.apiserver.http2_clients import each_protocol
from tests.apiserver.server.http.conftest import CONFIGMAPS, TABLE
from tests.helpers.waiting import WAIT_S

protocol = each_protocol()


async def list_version(http) -> str:
    _, listed, _ = await http.call("GET", CONFIGMAPS)
    return listed["metadata"]["resourceVersion"]


async def test_a_watch_without_a_version_begins_with_existing_objects(http):
    await http.create("a")
    await http.create("b")
    for query in ("", "resourceVersion=0"):
        watch = await http.watch(query)
        assert watch.response.headers["Content-Type"] == "application/json"
        assert await watch.names(2) == [("ADDED", "a"), ("ADDED", "b")]
        watch.close()


async def test_a_watch_from_a_version_sends_only_later_changes(http):
    await http.create("old")
    version = await list_version(http)
    watch = await http.watch(f"resourceVersion={version}")
    await http.create("new")
    await http.merge(f"{CONFIGMAPS}/new", {"data": {"k": "1"}})
    await http.call("DELETE", f"{CONFIGMAPS}/new")
    events = [await watch.next() for _ in range(3)]
    assert [event["type"] for event in events] == ["ADDED", "MODIFIED", "DELETED"]
    versions = [int(event["object"]["metadata"]["resourceVersion"]) for event in events]
    assert versions == sorted(versions)
    assert events[2]["object"]["data"] == {"k": "1"}, "DELETED must contain the last state"
    late = await http.watch(f"resourceVersion={version}")
    assert await late.names(3) == [("ADDED", "new"), ("MODIFIED", "new"), ("DELETED", "new")]


async def test_objects_that_stop_matching_a_selector_appear_as_deleted(http):
    version = await list_version(http)
    watch = await http.watch(f"resourceVersion={version}&labelSelector=t%3D1")
    await http.create("n", {"t": "1"})
    for value in ("2", "1"):
        patch = {"metadata": {"labels": {"t": value}}}
        await http.merge(f"{CONFIGMAPS}/n", patch)
    await http.call("DELETE", f"{CONFIGMAPS}/n")
    events = [await watch.next() for _ in range(4)]
    assert [event["type"] for event in events] == ["ADDED", "DELETED", "ADDED", "DELETED"]
    assert events[1]["object"]["metadata"]["labels"] == {"t": "1"}, "DELETED must contain the last state that matched"


async def test_a_field_selector_restricts_a_watch_to_one_object(http):
    version = await list_version(http)
    watch = await http.watch(f"resourceVersion={version}&fieldSelector=metadata.name%3Dselected")
    await http.create("other")
    await http.create("selected")
    assert await watch.names(1) == [("ADDED", "selected")]


async def test_a_patch_that_changes_nothing_causes_no_event(http):
    created = await http.create("a", k="1")
    watch = await http.watch(f"resourceVersion={created['metadata']['resourceVersion']}")
    patch = {"data": {"k": "1"}}
    _, same, _ = await http.merge(f"{CONFIGMAPS}/a", patch)
    assert same["metadata"]["resourceVersion"] == created["metadata"]["resourceVersion"]
    await http.create("b")
    assert await watch.names(1) == [("ADDED", "b")]


async def test_initial_events_end_with_a_bookmark(http):
    await http.create("a")
    query = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"
    watch = await http.watch(query)
    assert await watch.names(1) == [("ADDED", "a")]
    bookmark = await watch.next()
    assert bookmark["type"] == "BOOKMARK"
    assert bookmark["object"]["metadata"]["annotations"] == {"k8s.io/initial-events-end": "true"}
    await http.create("b")
    assert await watch.names(1) == [("ADDED", "b")]


async def test_a_watch_sends_a_bookmark_two_seconds_before_its_timeout(http):
    version = await list_version(http)
    watch = await http.watch(f"resourceVersion={version}&allowWatchBookmarks=true&timeoutSeconds=3")
    bookmark = await watch.next()
    assert (bookmark["type"], bookmark["object"]["metadata"]["resourceVersion"]) == ("BOOKMARK", version)
    watch.close()


async def test_a_watch_shorter_than_two_seconds_has_no_bookmark(http):
    version = await list_version(http)
    watch = await http.watch(f"resourceVersion={version}&allowWatchBookmarks=true&timeoutSeconds=1")
    assert await watch.ended()


async def test_a_watch_from_a_compacted_revision_gets_an_error_event(http):
    watch = await http.watch("resourceVersion=1")
    assert watch.status == 200
    event = await watch.next()
    assert event["type"] == "ERROR"
    assert (event["object"]["code"], event["object"]["reason"]) == (410, "Expired")
    assert await watch.ended()


async def test_watching_as_a_table_or_only_metadata(http):
    version = await list_version(http)
    table = await http.watch(f"resourceVersion={version}", Accept=TABLE)
    partial = await http.watch(
        f"resourceVersion={version}", Accept="application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io"
    )
    await http.create("a", k="1")
    await http.create("b")
    first, second = await table.next(), await table.next()
    assert [column["name"] for column in first["object"]["columnDefinitions"]] == ["Name", "Data", "Age"]
    assert first["object"]["rows"][0]["cells"][:2] == ["a", 1]
    assert second["object"]["columnDefinitions"] is None, "the columns were sent again"
    event = await partial.next()
    assert event["object"]["kind"] == "PartialObjectMetadata"
    assert "data" not in event["object"]


async def test_stopping_the_server_ends_watches(http):
    version = await list_version(http)
    watch = await http.watch(f"resourceVersion={version}")
    async with asyncio.timeout(WAIT_S):
        stopping = asyncio.create_task(http.server.stop())
        assert await watch.ended()
        await stopping


async def test_all_watchers_receive_all_events_in_order(http):
    version = await list_version(http)
    watches = [await http.watch(f"resourceVersion={version}") for _ in range(20)]
    for number in range(10):
        await http.create(f"m{number}")
    expected = [("ADDED", f"m{number}") for number in range(10)]
    for watch in watches:
        assert await watch.names(10) == expected


async def test_a_new_list_can_be_watched_after_dropped_caches_and_a_restore_of_the_store(http):
    registry = http.server.registry
    cache = await registry.cache(registry.catalog.builtin("", "v1", "configmaps"))
    cache.store_watch.revision += 1000  # as if the store had been there before its restore
    http.server.forget_caches()
    watch = await http.watch(f"resourceVersion={await list_version(http)}")
    await http.create("a")
    assert await watch.names(1) == [("ADDED", "a")]


async def test_dropped_caches_include_those_that_nobody_has_used(http):
    version = await list_version(http)
    await http.server.registry.bump_revision()
    http.server.forget_caches()
    watch = await http.watch(f"resourceVersion={version}", "/api/v1/podtemplates")
    assert (await watch.next())["object"]["code"] == 410
