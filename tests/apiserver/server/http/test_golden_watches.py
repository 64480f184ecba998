"""Watches, pages of lists and documents equal those of a real kube-apiserver 1.36.2.

testdata/golden_watches.json contains what the real server sent while a ConfigMap was changed as in `change_config_map`. In some
recordings the watch began in the past, so the same five events appear several times. Here they happen once.
"""

from __future__ import annotations

import base64
import json
import re
from pathlib import Path
from typing import Any

import pytest

from tests.apiserver.http2_clients import each_protocol
from tests.apiserver.server.http.recordings import normalize
from tests.helpers.repetitions import integration_after

protocol = each_protocol()

RECORDED = {
    recorded["name"]: recorded
    for recorded in json.loads((Path(__file__).parent / "testdata/golden_watches.json").read_text())["interactions"]
}
CONFIGMAPS = "/api/v1/namespaces/gw/configmaps"
EVENTS = 5
"""The number of events of `change_config_map`."""


async def create(http, name: str, label: str) -> None:
    status, created, _ = await http.call("POST", CONFIGMAPS, {"metadata": {"name": name, "labels": {"t": label}}})
    assert status == 201, created


async def change_config_map(http) -> None:
    await create(http, "n1", "1")
    for patch in (
        {"data": {"k": "v"}},
        {"metadata": {"labels": {"t": "2"}}},
        {"metadata": {"labels": {"t": "1"}}},
        {"data": {"k": "v"}},  # changes nothing, so there is no event
    ):
        status, patched, _ = await http.merge(f"{CONFIGMAPS}/n1", patch)
        assert status == 200, patched
    assert (await http.call("DELETE", f"{CONFIGMAPS}/n1"))[0] == 200


@pytest.fixture
async def gw(http):
    """The client `http`, after the namespace of the recording was created."""
    await http.call("POST", "/api/v1/namespaces", {"metadata": {"name": "gw"}})
    return http


async def recorded_query(http, name: str, timeout_s: int) -> str:
    """The query of a recorded watch, with another timeout and the present resourceVersion."""
    _, listed, _ = await http.call("GET", CONFIGMAPS)
    query = RECORDED[name]["query"].replace("<list rv>", listed["metadata"]["resourceVersion"])
    return query.replace("timeoutSeconds=2", f"timeoutSeconds={timeout_s}")


WITH_EVENTS = [name for name, each in RECORDED.items() if "watch" in name and len(each.get("events", ())) >= EVENTS]


@pytest.mark.parametrize("name", integration_after(2, WITH_EVENTS))
async def test_a_watch_delivers_the_same_events(gw, name: str):
    recorded = RECORDED[name]
    await create(gw, "a", "1")
    await create(gw, "b", "2")
    query = await recorded_query(gw, name, timeout_s=200)
    watch = await gw.watch(query, path=CONFIGMAPS, Accept=recorded["accept"])
    assert watch.status == recorded["status"]
    for header, value in recorded["headers"].items():
        assert watch.response.headers[header] == value
    expected = recorded["events"] if "<list rv>" not in recorded["query"] else recorded["events"][-EVENTS:]
    await change_config_map(gw)
    assert [normalize(await watch.next()) for _ in expected] == normalize(expected)
    watch.close()


WITHOUT_EVENTS = ("sendInitialEvents=false", "watch future rv", "watch negative timeout")


@pytest.mark.parametrize("name", WITHOUT_EVENTS)
async def test_a_watch_without_events_ends_with_its_timeout(gw, name: str):
    watch = await gw.watch(await recorded_query(gw, name, timeout_s=1), path=CONFIGMAPS)
    assert watch.status == RECORDED[name]["status"] == 200
    assert await watch.ended()


async def test_a_watch_with_a_continue_token_is_rejected(gw):
    recorded = RECORDED["watch with continue"]
    status, error, _ = await gw.call("GET", f"{CONFIGMAPS}?{recorded['query']}")
    assert (status, error) == (recorded["status"], recorded["events"][0])


async def test_pages_of_a_list_have_the_same_metadata(gw):
    for name in ("a", "b", "p0", "p1", "p2", "p3", "p4"):
        await create(gw, name, "1")
    query, revisions = "limit=3", set()
    for name in ("paged list, first page", "paged list, second page"):
        recorded = RECORDED[name]
        _, page, _ = await gw.call("GET", f"{CONFIGMAPS}?{query}")
        assert page["metadata"].keys() == recorded["metadata"].keys()
        assert page["metadata"]["remainingItemCount"] == recorded["metadata"]["remainingItemCount"]
        token = page["metadata"]["continue"]
        decoded = json.loads(base64.urlsafe_b64decode(token + "=" * (-len(token) % 4)))
        assert str(decoded.pop("rv")) == page["metadata"]["resourceVersion"]
        if "continueDecoded" in recorded:
            assert decoded == {key: value for key, value in recorded["continueDecoded"].items() if key != "rv"}
        revisions.add(page["metadata"]["resourceVersion"])
        assert len(page["items"]) == recorded["items"]
        query = f"limit=3&continue={token}"
    assert len(revisions) == 1 and RECORDED["paged list, second page"]["sameResourceVersion"]


async def test_namespaces_as_a_table(gw):
    recorded = RECORDED["namespaces as Table"]
    _, table, headers = await gw.call("GET", recorded["path"], Accept=recorded["accept"])
    assert headers["Content-Type"] == recorded["headers"]["Content-Type"]
    assert normalize(table) == normalize(recorded["response"])


# ---- documents about the server

DOCUMENTS = (
    "api",
    "apis group",
    "unknown path",
    "version",
    "readyz verbose",
    "openapi v3 index keys",
    "api aggregated",
)


@pytest.mark.parametrize("name", integration_after(4, DOCUMENTS))
async def test_documents_about_the_server(http, name: str):
    recorded = RECORDED[name]
    status, found, headers = await http.call("GET", recorded["path"], Accept=recorded["accept"])
    assert status == recorded["status"]
    for header in ("Cache-Control", "Content-Type", "Vary"):
        if (name, header) != ("api", "Vary"):  # we serve /api in an aggregated form too
            assert headers.get(header) == recorded["headers"].get(header), header
    compare = COMPARISONS.get(name)
    if compare is None:
        assert found == recorded["response"]
    else:
        compare(found, recorded["response"])


def compare_api(found: Any, expected: Any) -> None:
    """serverAddressByClientCIDRs contains the server's port."""
    assert (found["kind"], found["versions"]) == (expected["kind"], expected["versions"])


def compare_version(found: Any, expected: Any) -> None:
    """Compares /version. This server's is newer, and the other fields describe the build."""
    assert found.keys() == expected.keys()
    fields = "minor", "emulationMinor", "minCompatibilityMinor"
    assert len({int(found[field]) - int(expected[field]) for field in fields}) == 1
    assert {found[field] for field in ("major", "emulationMajor", "minCompatibilityMajor")} == {"1"}


def compare_readyz(found: str, expected: str) -> None:
    """Compares /readyz. This server has different checks."""
    *checks, last = found.splitlines()
    assert checks[0] == "[+]ping ok"
    assert last == expected.splitlines()[-1]
    assert all(re.fullmatch(r"\[\+\]\S+ ok", line) for line in checks)


def compare_openapi_index(found: Any, expected: Any) -> None:
    """The hashes are those of our documents, and there are no documents for /api, /apis and /apis/GROUP."""
    assert {path for path in expected["paths"] if re.search(r"/v\d", path)} <= set(found["paths"])
    url = found["paths"]["api/v1"]["serverRelativeURL"]
    hashes = re.compile(r"[0-9A-F]{128}")
    assert hashes.sub("<hash>", url) == hashes.sub("<hash>", expected["example"]["serverRelativeURL"])


COMPARISONS = {
    "api": compare_api,
    "version": compare_version,
    "readyz verbose": compare_readyz,
    "openapi v3 index keys": compare_openapi_index,
    "api aggregated": lambda found, expected: None,  # the tests of discovery compare it with the table of resources
}


def test_all_recordings_are_used():
    used = {*WITH_EVENTS, *DOCUMENTS, *WITHOUT_EVENTS, "watch with continue", "namespaces as Table"}
    assert set(RECORDED) == used | {"paged list, first page", "paged list, second page"}
