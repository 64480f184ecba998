"""A write that has failed with an unknown outcome may still be applied, even after its owner has gone."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import pytest

from apiserver.client import Object, TransportResponse
from apiserver.errors import StatusError
from tests.apiserver.controllers.claims import CLAIMS, add_template
from tests.apiserver.controllers.conftest import World
from tests.apiserver.controllers.test_machines import CLAIM, DISK, MANAGED, create, use_disk
from tests.apiserver.controllers.test_services import SLICES, add_service
from tests.apiserver.transports import PassingTransport

ATTACHMENTS = "storage.k8s.io/v1/volumeattachments"
MANAGED_ENDPOINTS = {"endpoints.kubernetes.io/managed-by": "endpoint-controller"}


class LateWrites(PassingTransport):
    """Fails the controllers' writes to one path as after a timeout of the store, and keeps the first of them for later."""

    def __init__(self, transport: Any) -> None:
        super().__init__(transport)
        self._failing: tuple[str, str] | None = None
        self._late: Callable[[], Awaitable[TransportResponse]] | None = None

    def fail(self, method: str, path_suffix: str) -> None:
        self._failing = method, path_suffix

    def has_failed(self) -> bool:
        return self._late is not None

    def recover(self) -> None:
        self._failing = None

    async def apply(self) -> None:
        """Ends the failures, and applies the first write that has failed."""
        assert self._late is not None
        self.recover()
        response = await self._late()
        assert response.status < 300, response.body

    async def request(self, method: str, path: str, **more: Any) -> TransportResponse:
        send = partial(super().request, method, path, **more)
        if self._failing is None or method != self._failing[0] or not path.endswith(self._failing[1]):
            return await send()
        self._late = self._late or send
        raise StatusError(500, "InternalError", "etcdserver: request timed out")


@pytest.fixture
def late(world: World) -> LateWrites:
    return world.connect_through(LateWrites)


async def let_retries_end(world: World) -> None:
    await world.settle()
    world.clock.advance(10)
    await world.settle()


async def test_endpoints_that_appear_after_their_service_has_gone_are_deleted(world: World, late: LateWrites):
    await world.run("endpoints-controller")
    late.fail("POST", "/endpoints")
    await add_service(world)
    await world.until(late.has_failed)
    await world.client.delete("services", "web", "default")
    await let_retries_end(world)
    await late.apply()
    await world.settle()
    assert "web" not in await world.names("endpoints")


@pytest.mark.integration
async def test_only_managed_endpoints_without_a_service_are_deleted_at_the_start(world: World):
    await add_service(world, selector=None)
    for name, labels in (("left-over", MANAGED_ENDPOINTS), ("of-a-user", {}), ("web", MANAGED_ENDPOINTS)):
        await world.client.create("endpoints", {"metadata": {"name": name, "labels": labels}}, "default")
    await world.run("endpoints-controller")
    await world.settle()
    assert set(await world.names("endpoints")) - {"kubernetes"} == {"of-a-user", "web"}


async def test_a_late_update_of_endpoints_is_corrected(world: World, late: LateWrites):
    await world.run("endpoints-controller")
    await add_service(world)
    await world.settle()
    late.fail("PUT", "/endpoints/web")
    await world.add_pod("brief", ip="10.128.0.2")
    await world.until(late.has_failed, step_s=0.01)
    await world.client.delete("pods", "brief", "default", grace_period_s=0)
    await let_retries_end(world)
    await late.apply()
    await world.settle()
    assert not (await world.one("endpoints", "web")).get("subsets")


async def test_a_late_mirrored_slice_that_is_no_longer_needed_is_deleted(world: World, late: LateWrites):
    await world.run("endpointslice-mirroring-controller")
    await add_service(world, selector=None)
    late.fail("POST", "/endpointslices")
    subsets = [{"addresses": [{"ip": "10.0.0.7"}], "ports": [{"port": 80}]}]
    await world.client.create("endpoints", {"metadata": {"name": "web"}, "subsets": subsets}, "default")
    await world.until(late.has_failed)
    await world.client.patch("endpoints", "web", {"subsets": None}, "default")
    await let_retries_end(world)
    await late.apply()
    await world.settle()
    assert not await world.all(SLICES, selector="kubernetes.io/service-name=web")


async def test_a_late_slice_does_not_keep_the_address_of_a_deleted_pod(world: World, late: LateWrites):
    """Two pods serve the named port under different numbers, so the second pod needs a slice of its own."""
    await world.add_node("node-0")
    await world.add_pod("stays", ip="10.128.0.2")
    await add_service(world)
    await world.run("endpointslice-controller")
    await world.settle()
    late.fail("POST", "/endpointslices")
    containers = [{"name": "c", "image": "i", "ports": [{"name": "web", "containerPort": 9090}]}]
    await world.add_pod("brief", ip="10.128.0.3", containers=containers)
    await world.until(late.has_failed, step_s=0.01)
    await world.client.delete("pods", "brief", "default", grace_period_s=0)
    await let_retries_end(world)
    await late.apply()
    await world.settle()
    slices = await world.all(SLICES, selector="kubernetes.io/service-name=web")
    assert [endpoint["addresses"] for each in slices for endpoint in each["endpoints"]] == [["10.128.0.2"]]


@pytest.mark.parametrize(
    ("controller", "resource"),
    [("serviceaccount-controller", "serviceaccounts"), ("root-ca-certificate-publisher-controller", "configmaps")],
)
async def test_a_default_object_does_not_outlive_its_namespace(world: World, controller: str, resource: str):
    """The create is applied after the namespace controller has found no content, and before it finalizes the namespace."""
    await world.run(controller)
    await world.client.create("namespaces", {"metadata": {"name": "brief"}})
    await world.until(lambda: world.names(resource, "brief"))
    await world.client.delete("namespaces", "brief")
    await world.settle()
    assert await world.names(resource, "brief"), "the namespace controller decides the order of deletions"
    terminating = await world.one("namespaces", "brief", None)
    await world.client.finalize({**terminating, "spec": {"finalizers": []}})
    await world.settle()
    assert "brief" not in await world.names("namespaces", None)
    assert not await world.names(resource, "brief")
    assert await world.names(resource, "default")


async def test_a_volume_attachment_that_appears_after_its_volume_has_gone_is_deleted(world: World, late: LateWrites):
    await create(world, "persistentvolumes", "disk", DISK)
    await create(world, "persistentvolumeclaims", "data", CLAIM)
    await create(world, "nodes", "n1", annotations=MANAGED)
    of_a_user = {"attacher": "d.example.com", "nodeName": "n1", "source": {"persistentVolumeName": "absent"}}
    await create(world, ATTACHMENTS, "of-a-user", of_a_user)
    await world.run("persistentvolume-attach-detach-controller")
    late.fail("POST", "/volumeattachments")
    await use_disk(world, "web", "n1")
    await world.until(late.has_failed)
    await world.client.delete("pods", "web", "default", grace_period_s=0)
    await world.client.patch("persistentvolumes", "disk", {"metadata": {"finalizers": None}})
    await world.client.delete("persistentvolumes", "disk")
    await let_retries_end(world)
    await late.apply()
    await world.settle()
    assert await world.names(ATTACHMENTS, None) == ["of-a-user"]


async def test_the_pod_cidr_of_a_late_patch_goes_to_no_other_node(world: World, late: LateWrites):
    await world.run("node-ipam-controller")
    late.fail("PATCH", "/nodes/n1")
    await create(world, "nodes", "n1")
    await world.until(late.has_failed)
    # Each further node follows one more retry of the patch.
    for name in ("n2", "n3", "n4"):
        world.clock.advance(10)
        await world.turn(100)
        await create(world, "nodes", name)
        await world.turn(100)
    await late.apply()
    await let_retries_end(world)
    nodes: list[Object] = await world.all("nodes", None)
    assert len({node["spec"]["podCIDR"] for node in nodes}) == len(nodes)


async def test_a_second_resource_claim_is_deleted_when_its_pod_finishes(world: World, late: LateWrites):
    await world.run("resourceclaim-controller")
    await add_template(world)
    late.fail("POST", "/resourceclaims")
    await world.add_pod("train", resourceClaims=[{"name": "gpu", "resourceClaimTemplateName": "one-gpu"}])
    await world.until(late.has_failed)
    late.recover()
    await let_retries_end(world)
    await late.apply()
    await world.settle()
    assert len(await world.names(CLAIMS)) == 2
    await world.finish("train")
    await world.settle()
    assert not await world.names(CLAIMS)
