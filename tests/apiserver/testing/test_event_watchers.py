"""Watchers of Events meet what they would on Kubernetes. Each public report has a faulty client, and its corrected twin."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import nullcontext, suppress
from http.client import HTTPResponse
from urllib.request import urlopen

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from tests.helpers.repetitions import integration_after
from tests.helpers.waiting import WAIT_S

EVENTS = "/api/v1/namespaces/default/events"


@pytest.fixture
def kube() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=0, time="manual") as cluster:
        yield cluster


def record_event(kube: LocalCluster, name: str, message: str = "") -> str:
    """Creates an Event, and returns its resourceVersion."""
    fields = {"metadata": {"name": name}, "involvedObject": {"namespace": "default"}, "message": message}
    (event,) = kube.apply({"apiVersion": "v1", "kind": "Event", **fields})
    return event["metadata"]["resourceVersion"]


def watch(kube: LocalCluster, version: str, path: str = EVENTS, minutes: int = 4) -> HTTPResponse:
    """Returns the unread response to a watch that has timed out after these minutes."""
    query = f"watch=1&allowWatchBookmarks=true&timeoutSeconds={minutes * 60}&resourceVersion={version}"
    response = urlopen(f"{kube.url}{path}?{query}", timeout=WAIT_S)
    kube.advance(minutes=minutes)
    return response


def read_chunks(response: HTTPResponse) -> list[bytes]:
    chunks = []
    with response:
        while size := int(response.fp.readline(), 16):
            chunks.append(response.fp.read(size))
            response.fp.readline()
    return chunks


def parse_each_chunk(response: HTTPResponse) -> list[Object]:
    events = []
    for chunk in read_chunks(response):
        for line in chunk.splitlines():
            with suppress(ValueError):
                events.append(json.loads(line))
    return events


def parse_the_stream(response: HTTPResponse) -> list[Object]:
    with response:
        return [json.loads(line) for line in response]


class Watcher:
    """Resumes from its last event or bookmark. The faulty one trusts bookmarks to keep that version valid."""

    def __init__(self, *, handles_410: bool) -> None:
        self._handles_410 = handles_410
        self._version = ""
        self.names: set[str | None] = set()

    def watch_once(self, kube: LocalCluster) -> None:
        for event in parse_the_stream(watch(kube, self._version)):
            if event["type"] != "ERROR":
                self._version = event["object"]["metadata"]["resourceVersion"]
                self.names.add(event["object"]["metadata"].get("name"))
            elif self._handles_410:
                self._version = ""
                self.watch_once(kube)


@pytest.mark.parametrize("is_corrected", integration_after(1, [False, True]))
def test_an_idle_watcher_of_events_must_handle_410(kube: LocalCluster, is_corrected: bool):
    """kube-rs/kube#1615."""
    watcher = Watcher(handles_410=is_corrected)
    for _ in range(4):
        watcher.watch_once(kube)
    record_event(kube, "late")
    watcher.watch_once(kube)
    with nullcontext() if is_corrected else pytest.raises(AssertionError):
        assert "late" in watcher.names


@pytest.mark.parametrize("parse", [parse_each_chunk, parse_the_stream])
def test_a_watcher_must_join_the_chunks_of_a_backlog(kube: LocalCluster, parse: Callable[[HTTPResponse], list[Object]]):
    """fluent/fluent-bit#11252."""
    versions = [record_event(kube, f"e{number}") for number in range(11)]
    events = parse(watch(kube, versions[0]))
    with nullcontext() if parse is parse_the_stream else pytest.raises(AssertionError):
        assert len(events) == 10


def test_initial_events_are_cut_too_but_a_large_event_bypasses_the_empty_buffer(kube: LocalCluster):
    record_event(kube, "a", "x" * 5000)
    for number in range(10):
        record_event(kube, f"e{number}")
    large, full, *_ = read_chunks(watch(kube, "0"))
    assert json.loads(large)["object"]["metadata"]["name"] == "a"
    assert len(full) == 2048


@pytest.mark.parametrize("path", [EVENTS, "/apis/events.k8s.io/v1/namespaces/default/events"])
def test_only_a_watch_of_events_has_no_bookmarks_and_expires(kube: LocalCluster, path: str):
    version = record_event(kube, "e")
    assert parse_the_stream(watch(kube, version, path, minutes=11)) == []
    (error,) = parse_the_stream(watch(kube, version, path))
    assert error["object"]["message"] == "The resourceVersion for the provided watch is too old."
    assert {event["type"] for event in parse_the_stream(watch(kube, version, "/api/v1/secrets"))} == {"BOOKMARK"}


def test_a_watch_from_a_future_version_has_no_bookmarks(kube: LocalCluster):
    assert parse_the_stream(watch(kube, "1000000000", "/api/v1/secrets")) == []


@pytest.mark.parametrize("is_held", [False, True])
def test_a_backlog_that_a_fault_releases_is_cut_into_chunks(kube: LocalCluster, is_held: bool):
    version = record_event(kube, "first")
    response = urlopen(f"{kube.url}{EVENTS}?watch=1&timeoutSeconds=240&resourceVersion={version}", timeout=WAIT_S)
    with kube.hold_events() if is_held else kube.delay_watches(100):
        for number in range(10):
            record_event(kube, f"e{number}")
        kube.settle()
    kube.advance(240)
    chunks = read_chunks(response)
    assert len(chunks[0]) == 2048
    assert len(b"".join(chunks).splitlines()) == 10
