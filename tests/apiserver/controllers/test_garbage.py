"""The garbage collector: deletes objects whose owners are gone, and applies propagation policies."""

from __future__ import annotations

import pytest

from apiserver.controllers.garbage_collector import controller
from apiserver.controllers.garbage_collector.controller import REDISCOVER_S, REPLACEMENT_DELAY_S
from apiserver.errors import ServerUnreachableError, StatusError
from tests.apiserver.controllers.conftest import owned_by
from tests.apiserver.transports import PassingTransport, WithoutAccept


@pytest.fixture
async def garbage(world):
    await world.run("garbage-collector-controller")
    await world.settle()
    return world


def named(name: str, namespace: str | None = "default", **metadata) -> dict:
    return {"metadata": {"name": name, **({"namespace": namespace} if namespace else {}), **metadata}}


async def test_dependents_are_deleted_after_their_owner(garbage):
    owner = await garbage.client.create("configmaps", named("owner"))
    child = await garbage.client.create("configmaps", named("child", **owned_by(owner)))
    await garbage.client.create("configmaps", named("grandchild", **owned_by(child)))
    await garbage.client.create("configmaps", named("other"))
    await garbage.settle()
    assert await garbage.names("configmaps") == ["child", "grandchild", "other", "owner"]
    await garbage.client.delete("configmaps", "owner", "default")
    await garbage.settle()
    assert await garbage.names("configmaps") == ["other"]


async def test_time_passes_before_the_replacement_of_a_collected_dependent_is_deleted(garbage):
    """Otherwise the collector and a controller with a stale cache would keep a manual clock from ever advancing."""
    owner = await garbage.client.create("configmaps", named("owner"))
    await garbage.client.create("configmaps", named("child", **owned_by(owner)))
    await garbage.client.delete("configmaps", "owner", "default")
    await garbage.settle()
    assert not await garbage.names("configmaps")

    await garbage.client.create("configmaps", named("child", **owned_by(owner)))
    await garbage.settle()
    assert await garbage.names("configmaps") == ["child"]
    garbage.clock.advance(REPLACEMENT_DELAY_S)
    await garbage.settle()
    assert not await garbage.names("configmaps")


async def test_only_the_most_recently_deleted_owners_are_remembered(garbage, monkeypatch: pytest.MonkeyPatch):
    """That bounds the collector's memory. It shows in the delay, which the dependent of a forgotten owner does not get."""
    monkeypatch.setattr(controller, "MAX_REMEMBERED_OWNERS", 1)
    owners = {name: await garbage.client.create("configmaps", named(name)) for name in ("old", "recent")}
    for name, owner in owners.items():
        await garbage.client.create("configmaps", named(f"child-of-{name}", **owned_by(owner)))
        await garbage.client.delete("configmaps", name, "default")
        await garbage.settle()

    for name in ("recent", "old"):
        await garbage.client.create("configmaps", named(f"child-of-{name}", **owned_by(owners[name])))
        await garbage.settle()
    assert await garbage.names("configmaps") == ["child-of-recent"]


async def test_an_object_whose_owner_never_existed_is_deleted(garbage):
    missing = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "missing", "uid": "uid-missing"}}
    await garbage.client.create("configmaps", named("child", **owned_by(missing)))
    await garbage.settle()
    assert not await garbage.names("configmaps")


async def test_an_object_with_another_owner_is_kept(garbage):
    first = await garbage.client.create("configmaps", named("first"))
    second = await garbage.client.create("configmaps", named("second"))
    await garbage.client.create("configmaps", named("child", **owned_by(first, second)))
    await garbage.client.delete("configmaps", "first", "default")
    await garbage.settle()
    references = (await garbage.one("configmaps", "child"))["metadata"]["ownerReferences"]
    assert [reference["name"] for reference in references] == ["second"]


async def test_an_object_with_an_owner_of_an_unknown_kind_is_kept(garbage):
    owner = {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "w", "uid": "uid-w"}}
    await garbage.client.create("configmaps", named("child", **owned_by(owner)))
    await garbage.settle()
    assert await garbage.names("configmaps") == ["child"]


async def test_a_reference_with_the_right_uid_but_another_name_has_no_owner(garbage):
    owner = await garbage.client.create("configmaps", named("owner"))
    misspelled = {**owner, "metadata": {**owner["metadata"], "name": "ownr"}}
    await garbage.client.create("configmaps", named("child", **owned_by(misspelled)))
    await garbage.settle()
    assert await garbage.names("configmaps") == ["owner"]


async def test_an_object_whose_owner_is_named_in_a_version_that_is_not_served_is_kept(garbage):
    owner = await garbage.client.create("serviceaccounts", named("owner"))
    await garbage.client.create("configmaps", named("child", **owned_by({**owner, "apiVersion": "v1beta1"})))
    await garbage.client.delete("serviceaccounts", "owner", "default")
    await garbage.settle()
    assert await garbage.names("configmaps") == ["child"]


async def test_foreground_deletion_deletes_the_owner_last(garbage):
    owner = await garbage.client.create("configmaps", named("owner"))
    held = {**owned_by(owner, blockOwnerDeletion=True), "finalizers": ["example.com/hold"]}
    await garbage.client.create("configmaps", named("child", **held))
    await garbage.settle()
    await garbage.client.delete("configmaps", "owner", "default", propagation_policy="Foreground")
    await garbage.settle()
    assert (await garbage.one("configmaps", "child"))["metadata"]["deletionTimestamp"]
    assert await garbage.one("configmaps", "owner")
    await garbage.client.patch("configmaps", "child", {"metadata": {"finalizers": None}}, "default")
    await garbage.settle()
    assert not await garbage.names("configmaps")


async def test_orphaned_dependents_are_kept_without_owner_references(garbage):
    owner = await garbage.client.create("configmaps", named("owner"))
    await garbage.client.create("configmaps", named("child", **owned_by(owner)))
    await garbage.settle()
    await garbage.client.delete("configmaps", "owner", "default", propagation_policy="Orphan")
    await garbage.settle()
    assert await garbage.names("configmaps") == ["child"]
    assert not (await garbage.one("configmaps", "child"))["metadata"].get("ownerReferences")


async def test_namespaced_dependents_of_a_cluster_scoped_owner_are_deleted(garbage):
    owner = await garbage.client.create("nodes", named("node-0", None))
    await garbage.client.create("configmaps", named("child", **owned_by(owner)))
    await garbage.settle()
    assert "child" in await garbage.names("configmaps")
    await garbage.client.delete("nodes", "node-0")
    await garbage.settle()
    assert "child" not in await garbage.names("configmaps")


async def test_an_owner_in_another_namespace_is_treated_as_missing(garbage):
    owner = await garbage.client.create("configmaps", named("owner"))
    await garbage.client.create("configmaps", named("child", "kube-public", **owned_by(owner)))
    await garbage.settle()
    assert "child" not in await garbage.names("configmaps", "kube-public")
    reference = f"[v1/ConfigMap, namespace: kube-public, name: owner, uid: {owner['metadata']['uid']}]"
    message = f'ownerRef {reference} does not exist in namespace "kube-public"'
    assert await garbage.events("kube-public") == [("OwnerRefInvalidNamespace", message)]


async def test_a_cluster_scoped_object_with_a_namespaced_owner_is_kept(garbage):
    owner = await garbage.client.create("configmaps", named("owner"))
    await garbage.client.create("nodes", named("node-0", None, **owned_by(owner)))
    await garbage.client.delete("configmaps", "owner", "default")
    await garbage.settle()
    assert await garbage.names("nodes", None) == ["node-0"]


async def test_foreground_deletion_of_a_chain_starts_at_the_last_dependent(garbage):
    first = await garbage.client.create("configmaps", named("first"))
    second = await garbage.client.create("secrets", named("second", **owned_by(first, blockOwnerDeletion=True)))
    held = {**owned_by(second, blockOwnerDeletion=True), "finalizers": ["example.com/hold"]}
    await garbage.client.create("serviceaccounts", named("third", **held))
    await garbage.client.delete("configmaps", "first", "default", propagation_policy="Foreground")
    await garbage.settle()
    assert (await garbage.one("serviceaccounts", "third"))["metadata"]["deletionTimestamp"]
    assert (await garbage.one("secrets", "second"))["metadata"]["finalizers"] == ["foregroundDeletion"]
    await garbage.client.patch("serviceaccounts", "third", {"metadata": {"finalizers": None}}, "default")
    await garbage.settle()
    for resource, name in (("configmaps", "first"), ("secrets", "second"), ("serviceaccounts", "third")):
        with pytest.raises(StatusError):
            await garbage.one(resource, name)


async def test_a_cycle_of_owners_is_deleted(garbage):
    first = await garbage.client.create("configmaps", named("first"))
    metadata = owned_by(first, blockOwnerDeletion=True)
    second = await garbage.client.create("configmaps", named("second", **metadata))
    patch = {"metadata": owned_by(second, blockOwnerDeletion=True)}
    await garbage.client.patch("configmaps", "first", patch, "default")
    await garbage.settle()
    await garbage.client.delete("configmaps", "first", "default", propagation_policy="Foreground")
    await garbage.settle()
    assert not {"first", "second"} & set(await garbage.names("configmaps"))


async def test_orphaned_dependents_keep_their_other_owners(garbage):
    first = await garbage.client.create("configmaps", named("first"))
    second = await garbage.client.create("configmaps", named("second"))
    await garbage.client.create("secrets", named("child", **owned_by(first, second)))
    await garbage.settle()
    await garbage.client.delete("configmaps", "first", "default", propagation_policy="Orphan")
    await garbage.settle()
    references = (await garbage.one("secrets", "child"))["metadata"]["ownerReferences"]
    assert [reference["name"] for reference in references] == ["second"]
    assert "first" not in await garbage.names("configmaps")


async def test_the_collector_watches_only_metadata_where_possible(world):
    objects, metadata = set(), set()

    class Recorder(PassingTransport):
        async def stream(self, method, path, *, query=(), headers=()):
            (metadata if "PartialObjectMetadata" in str(headers) else objects).add(path.rpartition("/")[2])
            return await super().stream(method, path, query=query, headers=headers)

    world.connect_through(Recorder)
    await world.run("garbage-collector-controller", "replicaset-controller")
    await world.settle()
    assert objects == {"replicasets", "pods"} and {"configmaps", "jobs", "leases"} <= metadata
    assert not objects & metadata and "events" not in metadata


async def test_resources_are_still_watched_after_a_failed_discovery(world):
    class Failing(WithoutAccept):
        documents: tuple[str, ...] = ()
        rejected = 0
        watches = 0

        async def request(self, method, path, **rest):
            if path in self.documents:
                self.rejected += 1
                raise ServerUnreachableError("timed out")
            return await super().request(method, path, **rest)

        async def stream(self, *arguments, **rest):
            self.watches += 1
            return await super().stream(*arguments, **rest)

    transport = world.connect_through(Failing)
    await world.run("garbage-collector-controller")
    await world.settle()
    watches = transport.watches
    for transport.documents in (("/api/v1", "/apis/apps/v1"), ()):
        world.clock.advance(REDISCOVER_S)
        await world.settle()
    assert transport.rejected == 2
    assert transport.watches == watches, "watches were ended, and begun again"


async def test_a_late_start_still_finds_earlier_deletions(world):
    owner = await world.client.create("configmaps", named("owner"))
    await world.client.create("configmaps", named("child", **owned_by(owner)))
    await world.client.delete("configmaps", "owner", "default")
    await world.run("garbage-collector-controller")
    await world.settle()
    assert "child" not in await world.names("configmaps")


async def test_a_dependent_is_deleted_although_no_informer_ever_saw_its_owner(world):
    """That happens to an owner that comes and goes between two lists. Here it is an Event, for which there is no informer."""
    await world.run("garbage-collector-controller")
    event = {"metadata": {"name": "owner"}, "involvedObject": {"namespace": "default"}}
    uid = (await world.client.create("events", event, "default"))["metadata"]["uid"]
    references = [{"apiVersion": "events.k8s.io/v1", "kind": "Event", "name": "owner", "uid": uid}]
    await world.client.create("secrets", {"metadata": {"name": "dependent", "ownerReferences": references}}, "default")
    for _ in range(2):
        world.clock.advance(31)
        await world.settle()
    assert await world.names("secrets") == ["dependent"]

    await world.client.delete("events", "owner", "default")
    world.clock.advance(31)
    await world.settle()
    assert await world.names("secrets") == []
