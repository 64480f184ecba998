"""Reading objects and lists: the parameters resourceVersion, resourceVersionMatch, limit and continue."""

from __future__ import annotations

import asyncio

import pytest
import yaml

from apiserver.server.storage import watch_cache
from apiserver.server.storage.pagination import ListPosition, encode_continue
from tests.apiserver.server.http.conftest import CONFIGMAPS, TABLE
from tests.helpers.repetitions import integration_after, integration_after_rows

WATCH_LIST = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"


def names(listed) -> list[str]:
    return [item["metadata"]["name"] for item in listed["items"]]


@pytest.fixture
async def revisions(http) -> list[int]:
    """Creates the ConfigMaps a, b and c. Returns their resourceVersions."""
    return [int((await http.create(name))["metadata"]["resourceVersion"]) for name in ("a", "b", "c")]


async def test_exact_versions_list_the_past(http, revisions):
    for query in (
        f"resourceVersion={revisions[1]}&resourceVersionMatch=Exact",
        f"resourceVersion={revisions[1]}&limit=500",
    ):
        status, listed, _ = await http.call("GET", f"{CONFIGMAPS}?{query}")
        assert (status, names(listed)) == (200, ["a", "b"])
        assert listed["metadata"]["resourceVersion"] == str(revisions[1])


async def test_minimum_versions_list_the_present(http, revisions):
    later = f"resourceVersion={revisions[1]}"
    for query in (later, f"{later}&resourceVersionMatch=NotOlderThan", "resourceVersion=0"):
        status, listed, _ = await http.call("GET", f"{CONFIGMAPS}?{query}")
        assert (status, names(listed)) == (200, ["a", "b", "c"])
    status, listed, _ = await http.call("GET", f"{CONFIGMAPS}?resourceVersion=0&limit=1")
    assert names(listed) == ["a", "b", "c"], "limit was not ignored with resourceVersion=0"
    query = f"resourceVersion={revisions[1]}&resourceVersionMatch=NotOlderThan&limit=1"
    _, listed, _ = await http.call("GET", f"{CONFIGMAPS}?{query}")
    assert (len(listed["items"]), "continue" in listed["metadata"]) == (1, True)


async def test_get_accepts_a_minimum_version(http, revisions):
    for query in ("resourceVersion=0", f"resourceVersion={revisions[2]}", ""):
        status, obj, _ = await http.call("GET", f"{CONFIGMAPS}/a?{query}")
        assert (status, obj["metadata"]["resourceVersion"]) == (200, str(revisions[0]))
    assert (await http.call("GET", f"{CONFIGMAPS}/a?resourceVersion=x"))[0] == 500  # as in kube-apiserver


async def test_a_future_version_gets_504_after_a_delay(http, revisions, monkeypatch):
    monkeypatch.setattr("apiserver.server.storage.watch_cache.WAIT_S", 0.02)
    exact = f"{CONFIGMAPS}?resourceVersion={10**9}&resourceVersionMatch=Exact"
    next_page = f"{CONFIGMAPS}?continue={encode_continue(ListPosition(10**9, 'a'))}"
    for path in (f"{CONFIGMAPS}?resourceVersion={10**9}", f"{CONFIGMAPS}/a?resourceVersion={10**9}", exact, next_page):
        status, error, headers = await http.call("GET", path)
        assert (status, error["reason"], headers["Retry-After"]) == (504, "Timeout", "1")
        assert error["details"]["causes"] == [
            {"reason": "ResourceVersionTooLarge", "message": "Too large resource version"}
        ]


@pytest.mark.parametrize(
    ("query", "status"),
    integration_after_rows(
        4,
        [
            ("continue={token}&resourceVersion=5", 400),
            ("continue={token}&resourceVersionMatch=Exact&resourceVersion=5", 422),
            ("resourceVersionMatch=Exact", 422),
            ("resourceVersion=5&resourceVersionMatch=Nearly", 422),
            ("resourceVersion=0&resourceVersionMatch=Exact", 422),
            ("sendInitialEvents=false", 422),
            ("watch=1&resourceVersionMatch=NotOlderThan", 422),
            ("watch=1&sendInitialEvents=true", 422),
            ("watch=1&sendInitialEvents=true&resourceVersionMatch=Exact", 422),
            ("continue={token}&resourceVersion=0", 200),
        ],
    ),
)
async def test_combinations_of_parameters_are_validated(http, revisions, query: str, status: int):
    _, page, _ = await http.call("GET", f"{CONFIGMAPS}?limit=1")
    query = query.replace("{token}", page["metadata"]["continue"])
    found, response, _ = await http.call("GET", f"{CONFIGMAPS}?{query}")
    assert found == status, response
    if query.endswith("resourceVersionMatch=Exact") and "sendInitialEvents" in query:
        assert len(response["details"]["causes"]) == 2, "the response does not contain all errors"


async def test_after_a_compaction_a_list_can_be_continued_inconsistently(http, revisions):
    _, page, _ = await http.call("GET", f"{CONFIGMAPS}?limit=1")
    later = await http.create("bb")
    kv = http.store.client()
    await kv.compact(int(later["metadata"]["resourceVersion"]))
    status, error, _ = await http.call("GET", f"{CONFIGMAPS}?limit=1&continue={page['metadata']['continue']}")
    assert (status, error["reason"]) == (410, "Expired")
    status, rest, _ = await http.call("GET", f"{CONFIGMAPS}?continue={error['metadata']['continue']}")
    assert (status, names(rest)) == (200, ["b", "bb", "c"])


@pytest.mark.parametrize("query", integration_after(1, ["", "?limit=1", "?pretty=true", "?labelSelector=a=b"]))
@pytest.mark.parametrize("accept", ["application/json", "application/yaml"])
async def test_items_of_lists_have_no_kind_and_api_version(http, accept: str, query: str):
    await http.create("a", {"a": "b"}, x="y")
    _, raw, _ = await http.raw("GET", f"{CONFIGMAPS}{query}", Accept=accept)
    listed = yaml.safe_load(raw)
    assert (listed["kind"], listed["apiVersion"]) == ("ConfigMapList", "v1")
    assert [sorted(item) for item in listed["items"]] == [["data", "metadata"]]


async def test_all_pages_of_a_list_show_the_same_revision(http):
    for number in range(7):
        await http.create(f"p{number}")
    _, first, _ = await http.call("GET", f"{CONFIGMAPS}?limit=3")
    assert [item["metadata"]["name"] for item in first["items"]] == ["p0", "p1", "p2"]
    assert first["metadata"]["remainingItemCount"] == 4
    await http.create("p2a")
    await http.call("DELETE", f"{CONFIGMAPS}/p6")
    names, token = [], first["metadata"]["continue"]
    while token:
        _, page, _ = await http.call("GET", f"{CONFIGMAPS}?limit=3&continue={token}")
        assert page["metadata"]["resourceVersion"] == first["metadata"]["resourceVersion"]
        names += [item["metadata"]["name"] for item in page["items"]]
        token = page["metadata"].get("continue")
    assert names == ["p3", "p4", "p5", "p6"]


async def test_limits_apply_after_selectors(http):
    for number in range(6):
        await http.create(f"s{number}", {"parity": str(number % 2)})
    _, page, _ = await http.call("GET", f"{CONFIGMAPS}?labelSelector=parity%3D1&limit=2")
    assert [item["metadata"]["name"] for item in page["items"]] == ["s1", "s3"]
    assert "remainingItemCount" not in page["metadata"]
    _, rest, _ = await http.call(
        "GET", f"{CONFIGMAPS}?labelSelector=parity%3D1&continue={page['metadata']['continue']}"
    )
    assert [item["metadata"]["name"] for item in rest["items"]] == ["s5"]


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/api/v1/watch/namespaces/default/configmaps", ["a", "b", "c"]),
        ("/api/v1/watch/namespaces/default/configmaps/b", ["b"]),
        ("/api/v1/watch/configmaps", ["a", "b", "c"]),
    ],
)
async def test_the_deprecated_watch_paths(http, revisions, path: str, expected: list[str]):
    selector = "" if "/namespaces/" in path else "metadata.namespace%3Ddefault"
    status, events, _ = await http.raw("GET", f"{path}?fieldSelector={selector}&timeoutSeconds=1")
    assert status == 200
    assert [name for name in ("a", "b", "c") if f'"name":"{name}"'.encode() in events] == expected


async def test_initial_events_wait_for_a_future_version(http, revisions):
    opening = asyncio.create_task(http.watch(f"{WATCH_LIST}&resourceVersion={revisions[2] + 1}"))
    await http.call("GET", CONFIGMAPS)
    assert not opening.done()
    await http.create("d")
    watch = await opening
    assert watch.status == 200
    seen = [await watch.next()]
    while seen[-1]["type"] != "BOOKMARK":
        seen.append(await watch.next())
    assert {"a", "b", "c", "d"} <= {event["object"]["metadata"].get("name") for event in seen}
    assert seen[-1]["object"]["metadata"]["annotations"] == {"k8s.io/initial-events-end": "true"}
    watch.close()


async def test_initial_events_from_a_version_that_the_store_does_not_reach_end_with_504(http, revisions, monkeypatch):
    """As on kube-apiserver 1.34.3. By this error, a client knows that it must start over without a version."""
    monkeypatch.setattr(watch_cache, "WAIT_S", 0.0)
    watch = await http.watch(f"{WATCH_LIST}&resourceVersion=1000000")
    event = await watch.next()
    assert (watch.status, event["type"], event["object"]["code"]) == (200, "ERROR", 504)
    assert event["object"]["message"].startswith("Timeout: Too large resource version: 1000000, current: ")
    assert event["object"]["details"]["causes"][0]["reason"] == "ResourceVersionTooLarge"
    assert await watch.ended()


async def test_initial_events_without_bookmarks(http, revisions):
    watch = await http.watch("sendInitialEvents=true&resourceVersionMatch=NotOlderThan&fieldSelector=metadata.name%3Db")
    assert await watch.names(1) == [("ADDED", "b")]
    await http.call("DELETE", f"{CONFIGMAPS}/b")
    assert await watch.names(1) == [("DELETED", "b")]
    watch.close()


@pytest.mark.parametrize(
    ("text", "reason"), [("many", "invalid syntax"), ("1_0", "invalid syntax"), ("9" * 19, "value out of range")]
)
@pytest.mark.parametrize("parameter", ["limit", "watch=1&timeoutSeconds"])
async def test_errors_for_invalid_numbers_equal_those_of_kube_apiserver(http, parameter: str, text: str, reason: str):
    status, error, _ = await http.call("GET", f"{CONFIGMAPS}?{parameter}={text}")
    assert (status, error["message"]) == (400, f'strconv.ParseInt: parsing "{text}": {reason}')


async def test_an_empty_term_of_a_field_selector_is_ignored(http, revisions):
    status, listed, _ = await http.call("GET", f"{CONFIGMAPS}?fieldSelector==,metadata.name!=a,!=")
    assert (status, names(listed)) == (200, ["b", "c"])


async def test_empty_lists_of_metadata_and_empty_default_tables_are_null(http):
    partial = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1beta1"
    for path, accept, field, expected in (
        (CONFIGMAPS, partial, "items", None),
        ("/apis/storage.k8s.io/v1/csistoragecapacities", TABLE, "rows", None),
        (CONFIGMAPS, TABLE, "rows", []),
    ):
        _, listed, _ = await http.call("GET", f"{path}?labelSelector=absent", Accept=accept)
        assert listed[field] == expected
    protobuf = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
    assert (await http.raw("GET", f"{CONFIGMAPS}?labelSelector=absent", Accept=protobuf))[0] == 200


async def test_the_status_of_an_api_service_has_no_table(http):
    path = "/apis/apiregistration.k8s.io/v1/apiservices/v1.apps/status"
    assert (await http.call("GET", path, Accept=TABLE))[0] == 406
    assert (await http.call("GET", path, Accept=f"{TABLE},application/json"))[1]["kind"] == "APIService"
