"""Namespaces: what the controllers create in a new one, and how they empty a deleted one."""

from __future__ import annotations

from apiserver import LocalCluster
from tests.apiserver.controllers.conftest import CONTAINERS
from tests.helpers import builders


def team_config_map(name: str, **metadata) -> dict:
    return builders.config_map(name, namespace="team", metadata=metadata)


async def add_namespace(world) -> None:
    await world.client.create("namespaces", {"metadata": {"name": "team"}})
    await world.settle()


async def test_a_namespace_gets_a_service_account_and_the_ca_certificate(world):
    await world.run("serviceaccount-controller", "root-ca-certificate-publisher-controller", root_ca="PEM")
    await add_namespace(world)
    assert await world.names("serviceaccounts", "team") == ["default"]
    assert (await world.one("configmaps", "kube-root-ca.crt", "team"))["data"] == {"ca.crt": "PEM"}
    await world.client.delete("serviceaccounts", "default", "team")
    await world.client.patch("configmaps", "kube-root-ca.crt", {"data": {"ca.crt": "forged"}}, "team")
    await world.settle()
    assert await world.names("serviceaccounts", "team") == ["default"]
    assert (await world.one("configmaps", "kube-root-ca.crt", "team"))["data"] == {"ca.crt": "PEM"}


async def test_in_a_deleted_namespace_pods_are_deleted_first(world):
    await world.run("namespace-controller", "serviceaccount-controller")
    await add_namespace(world)
    await world.client.create("configmaps", team_config_map("settings"))
    pod = {"metadata": {"name": "p", "namespace": "team"}, "spec": {"nodeName": "node-0", "containers": CONTAINERS}}
    await world.client.create("pods", pod)
    await world.client.delete("namespaces", "team")
    await world.settle()
    assert (await world.one("pods", "p", "team"))["metadata"]["deletionTimestamp"]
    assert await world.names("configmaps", "team") == ["settings"], "deleted before the pods had stopped"
    status = (await world.one("namespaces", "team", None))["status"]
    assert "SomeResourcesRemain" in {condition["reason"] for condition in status["conditions"]}
    assert status["phase"] == "Terminating"
    await world.client.delete("pods", "p", "team", grace_period_s=0)
    await world.until(lambda: is_gone(world), step_s=0.5)
    assert not await world.names("configmaps", "team") and not await world.names("serviceaccounts", "team")


async def is_gone(world) -> bool:
    return "team" not in await world.names("namespaces", None)


async def test_a_finalizer_delays_the_deletion_of_a_namespace_and_is_reported(world):
    await world.run("namespace-controller")
    await add_namespace(world)
    await world.client.create("configmaps", team_config_map("held", finalizers=["example.com/hold"]))
    await world.client.delete("namespaces", "team")
    await world.settle()
    conditions = (await world.one("namespaces", "team", None))["status"]["conditions"]
    assert any("example.com/hold in 1 resource instances" in condition["message"] for condition in conditions)
    await world.client.patch("configmaps", "held", {"metadata": {"finalizers": None}}, "team")
    await world.until(lambda: is_gone(world), step_s=0.5)


def test_with_fast_delays_a_namespace_is_gone_right_after_its_pods():
    with LocalCluster(time="manual") as kube:
        kube.apply(
            [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}}, builders.pod(namespace="team")]
        )
        kube.wait("pod/p", "Ready", namespace="team")
        began_s = kube.now_s()
        kube.delete("namespace/team")
        assert kube.now_s() - began_s < 0.1
