"""End-to-end tests with the client library kr8s."""

from __future__ import annotations

import asyncio

import kr8s
import pytest
from kr8s.asyncio.objects import ConfigMap, CustomResourceDefinition, Deployment, Pod, new_class

from apiserver.config import KUBERNETES_VERSION
from tests.acceptance.clients.conftest import SHIRT, app_deployment, app_pod, shirt
from tests.helpers.builders import config_map
from tests.helpers.waiting import WAIT_S


@pytest.fixture
async def api(kubeconfig):
    return await kr8s.asyncio.api(kubeconfig=kubeconfig)


@pytest.mark.integration
async def test_objects_and_patches(api):
    version = await api.version()
    assert version["gitVersion"].startswith(f"v{KUBERNETES_VERSION}")
    made = await ConfigMap(config_map("c", a="1"), api=api)
    await made.create()
    await made.patch({"data": {"b": "2"}})
    assert made.data == {"a": "1", "b": "2"}
    await made.label({"tier": "front"})
    found = [each async for each in api.get("configmaps", namespace="default", label_selector="tier=front")]
    assert [each.name for each in found] == ["c"]
    await made.delete()
    assert not await made.exists()


@pytest.mark.integration
async def test_a_deployment_is_scaled(api):
    made = await Deployment(app_deployment("d", replicas=1), api=api)
    await made.create()
    await made.scale(2)
    async with asyncio.timeout(WAIT_S):
        await made.wait("condition=Available")
    assert len(await made.pods()) == 2


@pytest.mark.integration
async def test_waiting_for_a_pod_and_reading_its_log(api):
    talker = await Pod(app_pod("talker"), api=api)
    await talker.create()
    async with asyncio.timeout(WAIT_S):
        await talker.wait("condition=Ready")
        lines = [line async for line in talker.logs()]
    assert lines
    await talker.delete(grace_period=0)
    async with asyncio.timeout(WAIT_S):
        await talker.wait("delete")


async def test_a_watch_after_a_restart_reports_missed_objects(server):
    api = await kr8s.asyncio.api(kubeconfig=server.kubeconfig)
    await server.create(config_map("before"))
    seen: list[str] = []

    async def watch_until(name: str) -> None:
        async for _, obj in api.watch("configmaps", namespace="default"):
            seen.append(obj.name)
            if obj.name == name:
                return

    async with asyncio.timeout(WAIT_S):
        await watch_until("before")
        await server.create(config_map("a-missed"))
        await server.restart()
        await server.create(config_map("later"))
        await watch_until("later")
    assert {"a-missed", "later"} <= set(seen)


@pytest.mark.integration
async def test_custom_resources(api):
    crd = await CustomResourceDefinition(SHIRT, api=api)
    await crd.create()
    async with asyncio.timeout(WAIT_S):
        while crd.status.conditions is None:  # as the server first writes it, which kr8s's `wait` cannot read
            await crd.refresh()
        await crd.wait("condition=Established")
    Shirt = new_class("Shirt", "stable.example.com/v1", asyncio=True, namespaced=True)  # noqa: N806
    made = await Shirt(shirt("a", color="blue"), api=api)
    await made.create()
    assert made.spec.size == "M", "the default from the schema is missing"
    await made.patch({"status": {"worn": 1}}, subresource="status")
    assert made.status.worn == 1
