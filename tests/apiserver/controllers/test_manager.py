"""The selection of controllers in a ControllerManager."""

from __future__ import annotations

import pytest

from apiserver.controllers import CONTROLLERS, ControllerManager


def test_controllers_are_chosen_as_in_kube_controller_manager(client, clock):
    assert list(ControllerManager(client, clock, ["*"]).controllers) == list(CONTROLLERS)
    some = ControllerManager(client, clock, ["*", "-garbage-collector-controller"]).controllers
    assert "garbage-collector-controller" not in some and len(some) == len(CONTROLLERS) - 1
    simulated = "simulated-volume-controller"
    assert simulated in ControllerManager(client, clock, ["*", simulated]).controllers
    assert simulated not in ControllerManager(client, clock, ["*", f"-{simulated}", simulated]).controllers
    with pytest.raises(ValueError, match="'nonsense' is not a controller; there are: deployment-controller"):
        ControllerManager(client, clock, ["nonsense"])


def test_a_manager_has_only_the_controllers_that_it_is_asked_for(client):
    assert list(ControllerManager(client, others={"mine": CONTROLLERS["job-controller"]}).controllers) == ["mine"]
    with pytest.raises(ValueError, match="`names` or `others`"):
        ControllerManager(client)


async def test_a_manager_without_a_ca_keeps_the_published_one(world):
    published = {"metadata": {"name": "kube-root-ca.crt"}, "data": {"ca.crt": "the cluster's CA"}}
    await world.client.create("configmaps", published, "default")
    await world.run("root-ca-certificate-publisher-controller")
    await world.settle()
    assert (await world.one("configmaps", "kube-root-ca.crt"))["data"] == published["data"]


async def test_a_second_run_raises(world):
    manager = await world.run("serviceaccount-controller")
    await world.settle()
    await world.stop()
    with pytest.raises(RuntimeError, match="runs only once"):
        await manager.run()
