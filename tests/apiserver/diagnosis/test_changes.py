"""The stream of object changes, including those from before it was opened."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from apiserver import LocalCluster
from apiserver.client import is_ready
from apiserver.diagnosis.activity import describe_change
from apiserver.diagnosis.changes import Changes, ObjectChange
from tests.helpers.builders import pod
from tests.helpers.waiting import WAIT_S

RESOURCES = {"Pod": "pods", "ConfigMap": "configmaps", "Unknown": "example.com/v1/unknowns"}


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1) as cluster:
        yield cluster


def ends(changes: list[ObjectChange], name: str) -> list[tuple[bool, bool]]:
    """Whether the object existed before and after each change."""
    return [(each.old is not None, each.new is not None) for each in changes if each.object["metadata"]["name"] == name]


async def test_a_late_subscriber_gets_the_recent_changes(kube: LocalCluster):
    await kube.aio.apply([pod("stays"), pod("goes")])
    await kube.aio.wait("pod/stays", "Ready")
    await kube.aio.delete("pod/goes")
    async with kube.client() as client, Changes(client, RESOURCES) as changes:
        assert list(changes.rejected) == ["Unknown"]
        assert [each["metadata"]["name"] for each in changes.present["Pod"]] == ["stays"]
        assert ends(changes.past, "goes")[0] == (False, True)
        assert ends(changes.past, "goes")[-1] == (True, False)
        newest = [each for each in changes.past if each.object["metadata"]["name"] == "stays"][-1]
        assert newest.new == changes.present["Pod"][0] and is_ready(newest.new)
        assert [each.revision for each in changes.past] == sorted(each.revision for each in changes.past)

        adding = asyncio.create_task(kube.aio.apply(pod("late")))
        batches, received = aiter(changes), []
        while not ends(received, "late"):  # a controller may publish its ConfigMap first
            received += await anext(batches)
        await adding
        assert ends(received, "late")[0] == (False, True)
        assert ends(received, "stays") == ends(received, "goes") == []


async def test_an_object_from_a_new_list_is_not_created_by_its_last_writer(kube: LocalCluster):
    async with asyncio.timeout(WAIT_S), kube.client() as client, Changes(client, {"Pod": "pods"}) as changes:
        await kube.aio.hold_events(resource="pods")
        await kube.aio.apply(pod("missed"))
        await kube.aio.wait("pod/missed", "Ready", timeout_s=WAIT_S)
        await kube.aio.expire_watches(resource="pods")
        (change,) = await anext(aiter(changes))
    assert is_ready(change.new)
    assert str(describe_change(change)) == "test creates pod/missed"
