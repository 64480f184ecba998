"""End-to-end tests with the client library pykube-ng."""

from __future__ import annotations

import asyncio

import pykube
import pytest

from tests.acceptance.clients.conftest import SHIRT, app_deployment, app_pod, shirt
from tests.helpers.builders import config_map


@pytest.fixture
def api(kubeconfig) -> pykube.HTTPClient:
    return pykube.HTTPClient(pykube.KubeConfig.from_file(kubeconfig))


@pytest.mark.integration
def test_objects_and_patches(api):
    made = pykube.ConfigMap(api, config_map("c", a="1"))
    made.create()
    made.patch({"data": {"b": "2"}})
    assert made.obj["data"] == {"a": "1", "b": "2"}
    made.labels["tier"] = "front"
    made.update()
    found = pykube.ConfigMap.objects(api, namespace="default").filter(selector={"tier": "front"})
    assert [each.name for each in found] == ["c"]
    made.delete()
    assert not made.exists()
    assert pykube.Node.objects(api).get_by_name("node-0").name == "node-0"


@pytest.mark.integration
def test_watching_a_pod_and_reading_its_log(api):
    talker = pykube.Pod(api, app_pod("talker"))
    talker.create()
    pods = pykube.Pod.objects(api, namespace="default").filter(field_selector={"metadata.name": "talker"})
    for event in pods.watch():
        if event.object.ready:
            break
    assert talker.logs()


@pytest.mark.integration
def test_a_deployment_is_scaled(api):
    made = pykube.Deployment(api, app_deployment("d", replicas=1))
    made.create()
    while True:
        try:
            made.reload()
            made.scale(2)
            break
        except pykube.exceptions.HTTPError as error:
            assert error.code == 409  # a controller has changed the deployment since it was read
    assert made.replicas == 2


async def test_a_watch_from_before_a_restart_gets_410(server):
    api = pykube.HTTPClient(pykube.KubeConfig.from_file(server.kubeconfig))
    await server.create(config_map("before"))
    await server.restart()
    await server.create(config_map("after"))

    def check() -> None:
        query = {"watch": "true", "resourceVersion": "1"}
        response = api.get(url="configmaps", namespace="default", params=query, stream=True)
        assert response.status_code == 410 or '"code":410' in next(response.iter_lines()).decode()
        names = {each.name for each in pykube.ConfigMap.objects(api, namespace="default")}
        assert {"before", "after"} <= names

    await asyncio.to_thread(check)


@pytest.mark.integration
def test_custom_resources(api, kube):
    pykube.CustomResourceDefinition(api, SHIRT).create()
    kube.wait("crd/shirts.stable.example.com", "Established")
    Shirt = pykube.object_factory(api, "stable.example.com/v1", "Shirt")  # noqa: N806
    made = Shirt(api, shirt("a", color="blue"))
    made.create()
    assert made.obj["spec"] == {"color": "blue", "size": "M"}, "the default from the schema is missing"
