"""Binding PVCs to PersistentVolumes, and the events and phases that report it."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.client import Object

CLASSES = "storage.k8s.io/v1/storageclasses"
LOST = "Data on the volume is lost!"


def claim(name: str, size: str = "1Gi", **spec: Any) -> Object:
    defaults = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}, "storageClassName": ""}
    return {"metadata": {"name": name, "namespace": "default"}, "spec": {**defaults, **spec}}


def volume(name: str, size: str = "1Gi", labels: dict[str, str] | None = None, **spec: Any) -> Object:
    defaults = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": size}, "hostPath": {"path": "/data"}}
    return {"metadata": {"name": name, "labels": labels or {}}, "spec": {**defaults, **spec}}


@pytest.fixture
async def binder(world):
    await world.run("persistentvolume-binder-controller", "ephemeral-volume-controller")
    return world


async def create(binder: Any, *objects: Object) -> None:
    """Creates claims and volumes. Only claims have a namespace."""
    for obj in objects:
        resource = "persistentvolumeclaims" if "namespace" in obj["metadata"] else "persistentvolumes"
        await binder.client.create(resource, obj)
    await binder.settle()


async def bindings(binder: Any) -> dict[str, str]:
    """Returns the PV of each PVC by name, or "" for an unbound PVC."""
    claims = await binder.all("persistentvolumeclaims")
    return {each["metadata"]["name"]: each["spec"].get("volumeName", "") for each in claims}


async def test_each_claim_gets_its_own_volume_or_waits_for_one(binder):
    await create(binder, claim("a"), claim("b"), volume("v"))
    assert sorted((await bindings(binder)).values()) == ["", "v"]
    await create(binder, volume("w"))
    assert sorted((await bindings(binder)).values()) == ["v", "w"]
    (one, _) = await binder.all("persistentvolumeclaims")
    assert one["status"] == {"phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}}
    assert {each["status"]["phase"] for each in await binder.all("persistentvolumes", None)} == {"Bound"}


@pytest.mark.integration
async def test_a_volume_can_be_reserved_for_a_claim(binder):
    await create(binder, volume("mine", "5Gi", claimRef={"namespace": "default", "name": "b"}), claim("a"), claim("b"))
    assert await bindings(binder) == {"a": "", "b": "mine"}


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        ({"size": "2Gi"}, "requested PV is too small"),
        ({"storageClassName": "other"}, "storageClassName does not match"),
        ({"volumeMode": "Block"}, "incompatible volumeMode"),
        ({"accessModes": ["ReadWriteMany"]}, "incompatible accessMode"),
    ],
)
async def test_a_claim_cannot_name_a_volume_that_does_not_suit_it(binder, spec: Object, why: str):
    """Otherwise a claim could evade the quota for a storage class."""
    await create(binder, volume("v"), claim("a", volumeName="v", **spec))
    assert (await binder.one("persistentvolumeclaims", "a"))["status"]["phase"] == "Pending"
    assert ("VolumeMismatch", f'Cannot bind to requested volume "v": {why}') in await binder.events()


async def test_a_claim_gets_the_volume_that_it_names_when_that_exists_and_suits(binder):
    await create(binder, claim("a", volumeName="v"))
    await create(binder, volume("v", storageClassName="other"))
    await binder.client.patch("persistentvolumes", "v", {"spec": {"storageClassName": ""}})
    await binder.settle()
    assert (await binder.one("persistentvolumeclaims", "a"))["status"]["phase"] == "Bound"


async def test_a_volume_that_is_reserved_for_a_claim_without_a_namespace_stays_available(binder):
    await create(binder, volume("mine", claimRef={"name": "a"}), claim("a"))
    assert await bindings(binder) == {"a": ""}
    assert (await binder.one("persistentvolumes", "mine", None))["status"]["phase"] == "Available"


async def test_deletion_marks_a_claim_as_lost_or_a_volume_as_released(binder):
    await create(binder, volume("v"), volume("w"), claim("a"), claim("b"))
    await binder.client.delete("persistentvolumes", "v")
    await binder.client.patch("persistentvolumes", "v", {"metadata": {"finalizers": None}})
    await binder.client.patch("persistentvolumeclaims", "b", {"metadata": {"finalizers": None}}, "default")
    await binder.client.delete("persistentvolumeclaims", "b", "default")
    await binder.settle()
    assert (await binder.one("persistentvolumeclaims", "a"))["status"] == {"phase": "Lost"}
    assert (await binder.one("persistentvolumes", "w", None))["status"]["phase"] == "Released"
    assert ("ClaimLost", f"Bound claim has lost its PersistentVolume. {LOST}") in await binder.events()


@pytest.mark.parametrize(("path", "phases"), [("/tmp/v", []), ("/data", ["Failed"])])  # noqa: S108
async def test_released_volumes_are_deleted_only_below_tmp(binder, path: str, phases: list[str]):
    await create(binder, volume("v", hostPath={"path": path}, persistentVolumeReclaimPolicy="Delete"), claim("a"))
    await binder.client.patch("persistentvolumes", "v", {"metadata": {"finalizers": None}})
    await binder.client.patch("persistentvolumeclaims", "a", {"metadata": {"finalizers": None}}, "default")
    await binder.client.delete("persistentvolumeclaims", "a", "default")
    await binder.settle()
    assert [each["status"]["phase"] for each in await binder.all("persistentvolumes", None)] == phases
    rejected = ("VolumeFailedDelete", f"host_path deleter only supports /tmp/.+ but received provided {path}")
    assert (rejected in await binder.events()) == bool(phases)


@pytest.mark.parametrize(
    ("storage_class", "event"),
    [
        ({"volumeBindingMode": "WaitForFirstConsumer"}, ("WaitForFirstConsumer", "waiting for first consumer to be ")),
        ({}, ("ExternalProvisioning", "Waiting for a volume to be created either by the external provisioner 'x/y' ")),
        ({"provisioner": "kubernetes.io/no-provisioner"}, ("ProvisioningFailed", "no volume plugin matched name: kub")),
        (None, ("ProvisioningFailed", 'storageclass.storage.k8s.io "disks" not found')),
    ],
    ids=["wait for consumer", "external provisioner", "no provisioner", "no class"],
)
async def test_an_event_reports_why_a_claim_is_pending(binder, storage_class: Object | None, event: tuple[str, str]):
    if storage_class is not None:
        await binder.client.create(CLASSES, {"metadata": {"name": "disks"}, "provisioner": "x/y", **storage_class})
        await binder.settle()
    await create(binder, claim("data", storageClassName="disks"))
    ((reason, message),) = await binder.events()
    assert (reason, message[: len(event[1])]) == event


async def test_a_claim_gets_a_default_class_that_is_created_later(binder):
    without = claim("data")
    del without["spec"]["storageClassName"]
    await create(binder, without)
    metadata = {"name": "disks", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    await binder.client.create(CLASSES, {"metadata": metadata, "provisioner": "x/y"})
    await binder.settle()
    assert (await binder.one("persistentvolumeclaims", "data"))["spec"]["storageClassName"] == "disks"


async def test_a_volume_without_a_class_is_bound_before_a_default_class_is_assigned(world):
    without = claim("data")
    del without["spec"]["storageClassName"]
    await world.client.create("persistentvolumeclaims", without)
    await world.client.create("persistentvolumes", volume("v"))
    await world.client.patch_status("persistentvolumes", "v", {"status": {"phase": "Available"}})
    metadata = {"name": "disks", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    await world.client.create(CLASSES, {"metadata": metadata, "provisioner": "x/y"})
    await world.run("persistentvolume-binder-controller")
    await world.settle()
    assert await bindings(world) == {"data": "v"}


async def test_an_ephemeral_volume_gets_a_claim_owned_by_its_pod(binder):
    template = {"metadata": {"labels": {"for": "cache"}}, "spec": claim("")["spec"]}
    volumes = [{"name": "cache", "ephemeral": {"volumeClaimTemplate": template}}]
    pod = {"metadata": {"name": "p", "namespace": "default"}}
    await binder.client.create(
        "pods", {**pod, "spec": {"containers": [{"name": "c", "image": "i"}], "volumes": volumes}}
    )
    await binder.settle()
    created = await binder.one("persistentvolumeclaims", "p-cache")
    assert created["metadata"]["labels"] == {"for": "cache"}
    assert created["metadata"]["ownerReferences"][0]["uid"] == (await binder.one("pods", "p"))["metadata"]["uid"]
