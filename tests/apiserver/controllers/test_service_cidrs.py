"""The ServiceCIDR controller: readiness, and the deletion of a ServiceCIDR whose addresses are in use."""

from __future__ import annotations

import pytest

CIDRS = "networking.k8s.io/v1/servicecidrs"


async def add_cidr(world, name, cidr):
    await world.client.create(CIDRS, {"metadata": {"name": name}, "spec": {"cidrs": [cidr]}})


async def readiness(world):
    (condition,) = (await world.one(CIDRS, "more", None))["status"]["conditions"]
    return condition["status"], condition["reason"]


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_a_service_cidr_stays_until_its_addresses_are_released_or_in_another_one(world, is_replaced):
    await world.run("service-cidr-controller")
    await add_cidr(world, "more", "10.200.0.0/28")
    await world.settle()
    assert await readiness(world) == ("True", "")

    service = {"metadata": {"name": "s"}, "spec": {"clusterIP": "10.200.0.3", "ports": [{"port": 80}]}}
    await world.client.create("services", service, "default")
    await world.client.delete(CIDRS, "more")
    await world.settle()
    world.clock.advance(60)
    await world.settle()
    assert await readiness(world) == ("False", "Terminating")

    if is_replaced:
        await add_cidr(world, "wider", "10.200.0.0/24")
    else:
        await world.client.delete("services", "s", "default")
    await world.settle()
    assert "more" not in await world.names(CIDRS, None)
