"""The local volume provisioner: when it creates a directory, and when it removes one."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

import pytest

from apiserver.client import Object
from apiserver.controllers import LocalVolumeController
from apiserver.controllers.volume.binder import STORAGE_PROVISIONERS
from apiserver.objects import api
from apiserver.objects.semantics.volumes import LOCAL_PROVISIONER, SELECTED_NODE
from tests.helpers import builders
from tests.helpers.waiting import WAIT_S


def pvc_for_node(name: str, node: str = "", **spec) -> Object:
    """Builds a PVC. `node` is the node that the scheduler has selected for the pod that uses it."""
    return builders.pvc(name, metadata={"annotations": {SELECTED_NODE: node} if node else {}}, **spec)


def pod_with(claim_name: str) -> Object:
    volume = {"name": "data", "persistentVolumeClaim": {"claimName": claim_name}}
    return {
        "metadata": {"name": "user", "namespace": "default"},
        "spec": {"containers": [{"name": "c", "image": "i"}], "volumes": [volume]},
    }


@pytest.fixture
async def volumes(world, tmp_path: Path):
    names = (
        "persistentvolume-binder-controller",
        "persistentvolumeclaim-protection-controller",
        "persistentvolume-protection-controller",
    )
    others = {"local-volume-controller": partial(LocalVolumeController, directory=tmp_path / "volumes")}
    await world.run(*names, others=others)
    await world.settle()
    return world


async def wait_for_no_volumes(volumes) -> None:
    async with asyncio.timeout(WAIT_S):
        while await volumes.all("persistentvolumes", None):  # directories are removed in a thread
            await volumes.settle()


async def test_a_directory_exists_from_node_selection_until_the_claim_is_gone(volumes, tmp_path):
    await volumes.client.create("persistentvolumeclaims", pvc_for_node("data"))
    await volumes.settle()
    assert (await volumes.one("persistentvolumeclaims", "data"))["status"] == {"phase": "Pending"}
    await volumes.client.create("pods", pod_with("data"))
    selected = {"metadata": {"annotations": {SELECTED_NODE: "n"}}}
    await volumes.client.patch("persistentvolumeclaims", "data", selected, "default")
    await volumes.settle()
    await volumes.client.bind("user", "default", "n")
    bound = await volumes.one("persistentvolumeclaims", "data")
    (condition,) = bound["status"].pop("conditions")
    assert (condition["type"], condition["status"], condition["reason"]) == ("Unused", "False", "PodUsingPVC")
    assert bound["status"] == {"phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}}
    volume = await volumes.one("persistentvolumes", bound["spec"]["volumeName"], None)
    directory = Path(volume["spec"]["hostPath"]["path"])
    assert (volume["status"]["phase"], directory.parent) == ("Bound", tmp_path / "volumes")
    (directory / "orders").write_text("three apples")

    await volumes.client.delete("persistentvolumeclaims", "data", "default")
    await volumes.settle()
    assert (directory / "orders").exists(), "removed although a pod uses the claim"
    await volumes.client.delete("pods", "user", "default", grace_period_s=0)
    await wait_for_no_volumes(volumes)
    assert list((tmp_path / "volumes").iterdir()) == []


async def wait_for_volume(volumes, claim_name: str) -> Path:
    """Returns the directory of a PVC when it is bound."""
    async with asyncio.timeout(WAIT_S):
        while (claim := await volumes.one("persistentvolumeclaims", claim_name))["status"]["phase"] != "Bound":
            await volumes.settle()
    volume = await volumes.one("persistentvolumes", claim["spec"]["volumeName"], None)
    return Path(volume["spec"]["hostPath"]["path"])


async def test_a_clone_has_its_own_copy_of_the_files(volumes, tmp_path):
    await volumes.client.create("persistentvolumeclaims", pvc_for_node("data", "n"))
    source = await wait_for_volume(volumes, "data")
    (source / "private").mkdir(mode=0o700)
    (source / "private" / "orders").write_text("three apples")
    (source / "link").symlink_to(tmp_path)

    reference = {"kind": "PersistentVolumeClaim", "name": "data"}
    await volumes.client.create("persistentvolumeclaims", pvc_for_node("clone", "n", dataSource=reference))
    clone = await wait_for_volume(volumes, "clone")
    (source / "private" / "orders").write_text("changed")
    assert (clone / "private" / "orders").read_text() == "three apples"
    assert [path.stat().st_mode & 0o777 for path in (clone, clone / "private")] == [0o777, 0o700]
    assert (clone / "link").readlink() == tmp_path


@pytest.mark.parametrize(
    ("reference", "message"),
    [
        ({"kind": "PersistentVolumeClaim", "name": "missing"}, "it does not exist"),
        ({"kind": "PersistentVolumeClaim", "name": "clone"}, "it is not bound"),
        ({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "a"}, "has no snapshots"),
        ({"apiGroup": "example.com", "kind": "Sample", "name": "a"}, "external populator"),
    ],
)
async def test_a_claim_whose_source_cannot_be_copied_gets_no_empty_volume(volumes, reference, message):
    await volumes.client.create("persistentvolumeclaims", pvc_for_node("clone", "n", dataSourceRef=reference))
    await volumes.settle()
    assert await volumes.all("persistentvolumes", None) == []
    assert any(message in event["message"] for event in await volumes.all("events"))


async def test_a_claim_says_since_when_no_pod_uses_it(volumes):
    await volumes.client.create("persistentvolumeclaims", pvc_for_node("data", "n"))
    await volumes.client.create("pods", pod_with("data"))
    await volumes.settle()

    async def unused() -> tuple[str, str]:
        (condition,) = (await volumes.one("persistentvolumeclaims", "data"))["status"]["conditions"]
        return condition["status"], condition["lastTransitionTime"]

    assert await unused() == ("False", "2023-11-14T22:13:20Z")
    volumes.clock.advance(3600.0)
    await volumes.finish("user")
    await volumes.settle()
    assert await unused() == ("True", "2023-11-14T23:13:20Z")


async def test_a_volume_is_expanded_with_its_claim(volumes):
    await volumes.client.create("persistentvolumeclaims", pvc_for_node("data", "n"))
    await volumes.settle()
    more = {"spec": {"resources": {"requests": {"storage": "2Gi"}}}}
    await volumes.client.patch("persistentvolumeclaims", "data", more, "default")
    await volumes.settle()
    assert (await volumes.one("persistentvolumeclaims", "data"))["status"]["capacity"] == {"storage": "2Gi"}
    assert ("VolumeResizeSuccessful", "Resize volume succeeded") in await volumes.events()


async def test_a_terminating_claim_is_provisioned(volumes):
    claim = pvc_for_node("data")
    claim["metadata"]["finalizers"] = ["example.com/hold"]
    await volumes.client.create("persistentvolumeclaims", claim)
    await volumes.settle()
    await volumes.client.delete("persistentvolumeclaims", "data", "default")
    selected = {"metadata": {"annotations": {SELECTED_NODE: "n"}}}
    await volumes.client.patch("persistentvolumeclaims", "data", selected, "default")
    await volumes.settle()
    assert len(await volumes.all("persistentvolumes", None)) == 1


async def test_a_claim_with_an_attributes_class_is_not_provisioned(volumes):
    await volumes.client.create("persistentvolumeclaims", pvc_for_node("data", "n", volumeAttributesClassName="gold"))
    await volumes.settle()
    assert await volumes.all("persistentvolumes", None) == []
    assert "ProvisioningFailed" in dict(await volumes.events())


async def test_a_claim_does_not_expand_the_volume_of_another_claim(volumes):
    await volumes.client.create("persistentvolumeclaims", pvc_for_node("data", "n"))
    await volumes.settle()
    (volume,) = await volumes.all("persistentvolumes", None)
    more = {"requests": {"storage": "9Gi"}}
    greedy = pvc_for_node("greedy", resources=more, volumeName=volume["metadata"]["name"])
    greedy["metadata"]["annotations"] = {STORAGE_PROVISIONERS[0]: LOCAL_PROVISIONER}
    await volumes.client.create("persistentvolumeclaims", greedy)
    await volumes.settle()
    (volume,) = await volumes.all("persistentvolumes", None)
    assert volume["spec"]["capacity"] == {"storage": "1Gi"}


async def test_storage_classes_can_bind_immediately_and_retain_data(volumes, tmp_path):
    kept = {"metadata": {"name": "kept"}, "provisioner": LOCAL_PROVISIONER, "reclaimPolicy": "Retain"}
    await volumes.client.create("persistentvolumeclaims", pvc_for_node("data", storageClassName="kept"))
    await volumes.client.create(api.STORAGE_CLASSES, kept)
    await volumes.settle()
    (volume,) = await volumes.all("persistentvolumes", None)
    assert volume["spec"]["claimRef"]["name"] == "data"
    await volumes.client.delete("persistentvolumeclaims", "data", "default")
    await volumes.settle()
    (volume,) = await volumes.all("persistentvolumes", None)
    assert volume["status"]["phase"] == "Released"
    assert len(list((tmp_path / "volumes").iterdir())) == 1


async def test_directories_of_others_are_never_removed(volumes, tmp_path):
    """A user can create a volume that names any path and claims to come from this provisioner."""
    other = tmp_path / "home"
    other.mkdir()
    made_by = {"pv.kubernetes.io/provisioned-by": LOCAL_PROVISIONER}
    spec = {
        "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": str(other)},
        "persistentVolumeReclaimPolicy": "Delete", "claimRef": {"namespace": "default", "name": "gone", "uid": "1"},
    }  # fmt: skip
    await volumes.client.create("persistentvolumes", {"metadata": {"name": "v", "annotations": made_by}, "spec": spec})
    await wait_for_no_volumes(volumes)
    assert other.exists()


async def test_claims_of_other_storage_classes_are_ignored(volumes):
    await volumes.client.create("persistentvolumeclaims", pvc_for_node("data", "n", storageClassName="fast"))
    await volumes.client.create("persistentvolumeclaims", pvc_for_node("none", "n", storageClassName=""))
    await volumes.settle()
    assert await volumes.all("persistentvolumes", None) == []


async def test_a_directory_that_cannot_be_created_is_reported(volumes, tmp_path):
    (tmp_path / "volumes").write_text("not a directory")
    await volumes.client.create("persistentvolumeclaims", pvc_for_node("data", "n"))
    await volumes.settle()
    (event_message,) = {message for reason, message in await volumes.events() if reason == "ProvisioningFailed"}
    assert event_message.startswith('failed to provision volume with StorageClass "standard": ')


async def test_an_external_node_gets_a_directory_of_its_own(volumes, tmp_path):
    await volumes.client.create("nodes", {"metadata": {"name": "n1", "labels": {"kubernetes.io/hostname": "host-1"}}})
    await volumes.settle()
    await volumes.client.create("persistentvolumeclaims", pvc_for_node("data", node="n1"))
    await volumes.settle()
    (volume,) = await volumes.all("persistentvolumes", None)
    directory = f"/var/lib/kvcluster/volumes/{volume['metadata']['name']}"
    assert volume["spec"]["hostPath"] == {"path": directory, "type": "DirectoryOrCreate"}
    (term,) = volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"]
    assert term["matchExpressions"][0]["values"] == ["host-1"]
    await volumes.client.delete("persistentvolumeclaims", "data", "default")
    await wait_for_no_volumes(volumes)
