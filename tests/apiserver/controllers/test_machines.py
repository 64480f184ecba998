"""The controllers that only external nodes need: node IPAM and CSI attach/detach.

The expected values are those of a kube-controller-manager.
"""

from __future__ import annotations

MANAGED = {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}
NAME = "kubernetes.io/csi/d.example.com^v"
SIZE = {"accessModes": ["ReadWriteOnce"], "storageClassName": "slow"}
DISK = {
    **SIZE,
    "capacity": {"storage": "1Gi"},
    "claimRef": {"namespace": "default", "name": "data"},
    "csi": {"driver": "d.example.com", "volumeHandle": "v"},
}
CLAIM = {**SIZE, "volumeName": "disk", "resources": {"requests": {"storage": "1Gi"}}}


async def create(world, resource, name, spec=None, **metadata):
    obj = {"metadata": {"name": name, **metadata}, **({} if spec is None else {"spec": spec})}
    await world.client.create(resource, obj, "default" if resource in ("pods", "persistentvolumeclaims") else None)


async def test_nodes_without_a_pod_cidr_get_one(world):
    await create(world, "nodes", "simulated", {"podCIDR": "10.255.255.0/24"})
    await world.run("node-ipam-controller")
    await create(world, "nodes", "n1")
    await create(world, "nodes", "n2")

    async def networks():
        found = {node["metadata"]["name"]: node["spec"].get("podCIDR") for node in await world.all("nodes", None)}
        return found if all(found.values()) else None

    found = await world.until(networks)
    assert found["simulated"] == "10.255.255.0/24"
    assert {found["n1"], found["n2"]} == {"10.255.254.0/24", "10.255.253.0/24"}


async def use_disk(world, name, node):
    container = {"name": "c", "image": "i"}
    volume = {"name": "d", "persistentVolumeClaim": {"claimName": "data"}}
    await create(world, "pods", name, {"nodeName": node, "containers": [container], "volumes": [volume]})


async def test_a_volume_moves_from_node_to_node(world):
    await create(world, "persistentvolumes", "disk", DISK)
    await create(world, "persistentvolumeclaims", "data", CLAIM)
    for node in ("n1", "n2"):
        await create(world, "nodes", node, annotations=MANAGED)
    await world.run("persistentvolume-attach-detach-controller")
    await use_disk(world, "web", "n1")
    attachments = "storage.k8s.io/v1/volumeattachments"

    async def attached_to(node):
        found = await world.all(attachments, None)
        return found if [each["spec"]["nodeName"] for each in found] == [node] else None

    (attachment,) = await world.until(lambda: attached_to("n1"))
    assert attachment["metadata"]["name"] == "csi-63352af2239833a46d30bc124065a53e2067fa366aef5ead8a5e38c76fa8b4ac"
    await world.client.patch_status(attachments, attachment["metadata"]["name"], {"status": {"attached": True}})

    async def volumes_of(node):
        return ((await world.one("nodes", node, None)).get("status") or {}).get("volumesAttached")

    assert await world.until(lambda: volumes_of("n1")) == [{"name": NAME, "devicePath": ""}]

    await use_disk(world, "two", "n2")
    await world.settle()
    assert sorted(await world.events()) == [
        ("FailedAttachVolume", 'Waiting for detach for volume "disk" Volume is already used by pod(s) web'),
        ("SuccessfulAttachVolume", 'AttachVolume.Attach succeeded for volume "disk"'),
    ]

    await world.client.patch_status("nodes", "n1", {"status": {"volumesInUse": [NAME]}})
    await world.client.delete("pods", "web", "default", grace_period_s=0)
    await world.settle()
    assert await attached_to("n1"), "the kubelet has not unmounted it yet"
    await world.client.patch_status("nodes", "n1", {"status": {"volumesInUse": None}})
    await world.until(lambda: attached_to("n2"))
    assert not await volumes_of("n1")
