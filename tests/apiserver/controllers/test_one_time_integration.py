"""A reconcile misses no deadline, wherever between two of its clock reads the time jumps."""

from __future__ import annotations

from typing import Any

import pytest

from tests.apiserver.controllers.conftest import CONTAINERS
from tests.helpers.clocks import ManualTimerClock

LIMIT_S = 5
STEPS = 12


class JumpingClock:
    """A clock that delegates to another one. The time jumps beyond the limit at the `jump_at`-th read."""

    def __init__(self, clock: ManualTimerClock) -> None:
        self._clock = clock
        self.jump_at = 0

    @property
    def routine(self) -> JumpingClock:
        return self

    def now_s(self) -> float:
        self.jump_at -= 1
        if self.jump_at == 0:
            self._clock.advance(2 * LIMIT_S)
        return self._clock.now_s()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._clock, name)


@pytest.fixture
def jumping(world):
    world.clock = JumpingClock(world.clock)
    return world


def build(name: str, **spec: Any) -> dict:
    """Builds a workload with one pod."""
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": {"containers": CONTAINERS}}
    spec = {"selector": {"matchLabels": labels}, "template": template, **spec}
    return {"metadata": {"name": name, "namespace": "default"}, "spec": spec}


@pytest.mark.parametrize(
    ("resource", "controller", "available"),
    [
        ("apps/v1/replicasets", "replicaset-controller", "availableReplicas"),
        ("apps/v1/statefulsets", "statefulset-controller", "availableReplicas"),
        ("apps/v1/daemonsets", "daemonset-controller", "numberAvailable"),
    ],
)
async def test_a_pod_becomes_available(jumping, resource, controller, available):
    world = jumping
    await world.add_node("n")
    await world.run(controller)
    for step in range(1, STEPS + 1):
        name = f"web{step}"
        replicas = {} if available == "numberAvailable" else {"replicas": 1}
        await world.client.create(resource, build(name, minReadySeconds=LIMIT_S, **replicas))
        await world.settle()
        pods = [pod for pod in await world.pods() if pod.startswith(name)]
        await world.ready(*pods)
        world.clock.jump_at = step

        async def is_available(name: str = name) -> bool:
            return bool((await world.one(resource, name))["status"].get(available))

        await world.until(is_available, step_s=0.1)


async def test_a_job_meets_its_deadline(jumping):
    world = jumping
    await world.run("job-controller")
    for step in range(1, STEPS + 1):
        name = f"work{step}"
        template = {"spec": {"containers": CONTAINERS, "restartPolicy": "Never"}}
        spec = {"activeDeadlineSeconds": LIMIT_S, "template": template}
        world.clock.jump_at = step
        await world.client.create("batch/v1/jobs", {"metadata": {"name": name, "namespace": "default"}, "spec": spec})

        async def is_over(name: str = name) -> bool:
            return bool(((await world.one("batch/v1/jobs", name)).get("status") or {}).get("conditions"))

        await world.until(is_over, step_s=0.1)
