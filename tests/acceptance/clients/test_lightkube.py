"""End-to-end tests with the client library lightkube."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest
from lightkube import ApiError, AsyncClient, KubeConfig
from lightkube.generic_resource import create_namespaced_resource
from lightkube.models.apiextensions_v1 import CustomResourceDefinition as CrdModel
from lightkube.models.meta_v1 import ObjectMeta
from lightkube.resources.apiextensions_v1 import CustomResourceDefinition
from lightkube.resources.apps_v1 import Deployment
from lightkube.resources.core_v1 import ConfigMap, Pod
from lightkube.types import PatchType

from tests.acceptance.clients.conftest import SHIRT, app_deployment, app_pod, shirt
from tests.helpers.waiting import WAIT_S

Shirt = create_namespaced_resource("stable.example.com", "v1", "Shirt", "shirts")


@pytest.fixture
async def client(kubeconfig) -> AsyncIterator[AsyncClient]:
    made = AsyncClient(config=KubeConfig.from_file(kubeconfig), field_manager="suite")
    yield made
    await made.close()


def config_map_model(name: str, **data: str) -> ConfigMap:
    return ConfigMap(metadata=ObjectMeta(name=name, namespace="default"), data=data)


@pytest.mark.integration
async def test_objects_and_patches(client):
    made = await client.create(config_map_model("c", a="1"))
    patched = await client.patch(ConfigMap, "c", {"data": {"b": "2"}}, patch_type=PatchType.MERGE)
    assert patched.data == {"a": "1", "b": "2"}
    with pytest.raises(ApiError) as stale:
        await client.replace(made)
    assert stale.value.status.reason == "Conflict"
    listed = [each.metadata.name async for each in client.list(ConfigMap, chunk_size=1)]
    assert "c" in listed
    await client.delete(ConfigMap, "c")
    with pytest.raises(ApiError) as missing:
        await client.get(ConfigMap, "c")
    assert missing.value.status.code == 404


@pytest.mark.integration
async def test_apply_with_a_conflict(client):
    await client.apply(config_map_model("s", a="1"))
    with pytest.raises(ApiError) as conflict:
        await client.apply(config_map_model("s", a="2"), field_manager="other")
    assert conflict.value.status.code == 409
    assert conflict.value.status.details.causes[0].reason == "FieldManagerConflict"
    forced = await client.apply(config_map_model("s", a="2"), field_manager="other", force=True)
    assert forced.data == {"a": "2"}


@pytest.mark.integration
async def test_waiting_for_a_pod_and_reading_its_log(client):
    await client.create(Pod.from_dict(app_pod("p")))
    async with asyncio.timeout(WAIT_S):
        ready = await client.wait(Pod, "p", for_conditions=["Ready"])
    assert ready.status.podIP
    lines = [line async for line in client.log("p")]
    assert lines


@pytest.mark.integration
async def test_a_deployment_is_scaled(client):
    await client.create(Deployment.from_dict(app_deployment("d", replicas=1)))
    scale = await client.get(Deployment.Scale, "d")
    assert scale.spec.replicas == 1
    await client.patch(Deployment.Scale, "d", {"spec": {"replicas": 2}})
    assert (await client.get(Deployment, "d")).spec.replicas == 2


@pytest.mark.integration
async def test_a_collection_is_deleted(client):
    await client.create(config_map_model("x"))
    await client.create(config_map_model("y"))
    await client.deletecollection(ConfigMap)
    names = {each.metadata.name async for each in client.list(ConfigMap)}
    assert names.isdisjoint({"x", "y"})


async def test_a_watch_reports_existing_objects(client):
    await client.create(config_map_model("x"))
    async with asyncio.timeout(WAIT_S):
        async for event, obj in client.watch(ConfigMap):
            if obj.metadata.name == "x":
                assert event == "ADDED"
                break


@pytest.mark.integration
async def test_custom_resources(client):
    await client.create(CustomResourceDefinition.from_dict(SHIRT))
    async with asyncio.timeout(WAIT_S):
        await client.wait(CustomResourceDefinition, "shirts.stable.example.com", for_conditions=["Established"])
    made = await client.create(Shirt(shirt("a", color="blue")))
    assert made.spec == {"color": "blue", "size": "M"}, "the default from the schema is missing"
    applied = await client.apply(Shirt(shirt("b", color="red")))
    assert applied.spec["size"] == "M"
    assert isinstance(await client.get(CustomResourceDefinition, "shirts.stable.example.com"), CrdModel)
