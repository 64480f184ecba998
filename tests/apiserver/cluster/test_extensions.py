"""Scheduler plugins and controllers that a test adds to its cluster as Python classes or objects."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver import LocalCluster
from apiserver.controllers import Controller, ControllerContext
from apiserver.scheduler import MAX_NODE_SCORE, SchedulerConfig, WeightedPlugin
from tests.helpers.repetitions import integration_after_rows

POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "web"},
    "spec": {"containers": [{"name": "c", "image": "i"}]},
}


class Favorite:
    """A scheduler plugin that prefers one node."""

    name = "Favorite"

    def __init__(self, node: str = "node-2") -> None:
        self.node = node

    def score(self, state: dict, pod: Any, node: Any) -> int:
        return MAX_NODE_SCORE if node.name == self.node else 0


class Labeller(Controller):
    """Adds the label seen=yes to each ConfigMap."""

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        context.informers.informer("configmaps").add_handler(on_add=self.enqueue)

    async def reconcile(self, key: str) -> None:
        namespace, _, name = key.partition("/")
        await self._client.patch("configmaps", name, {"metadata": {"labels": {"seen": "yes"}}}, namespace)


@pytest.mark.parametrize(
    ("plugin", "node"),
    integration_after_rows(
        1, [(Favorite, "node-2"), (Favorite("node-1"), "node-1"), (WeightedPlugin(Favorite("node-0"), 50), "node-0")]
    ),
    ids=["class", "object", "weighted"],
)
def test_a_plugin_influences_the_scheduler(plugin: Any, node: str):
    with LocalCluster(nodes=3, scheduler=SchedulerConfig(plugins=[plugin])) as kube:
        kube.apply(POD)
        assert kube.wait("pod/web", "PodScheduled")["spec"]["nodeName"] == node


def test_a_controller_runs_beside_the_built_in_ones():
    with LocalCluster(controllers=["*", Labeller]) as kube:
        kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}})
        kube.wait("configmap/a", lambda config: config["metadata"].get("labels") == {"seen": "yes"})
        kube.reset()
        kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "b"}})
        kube.wait("configmap/b", lambda config: config["metadata"].get("labels") == {"seen": "yes"})


@pytest.mark.parametrize(
    ("options", "error", "message"),
    [
        ({"scheduler": {"plugins": []}}, TypeError, "expected SchedulerConfig"),
        (
            {"scheduler": SchedulerConfig(profiles=[{"plugins": {}}])},
            TypeError,
            r"profiles\[0\] .*: expected ProfileConfig",
        ),
        (
            {"scheduler": SchedulerConfig(plugins=[{"name": "a"}])},
            ValueError,
            "expected an object with a `name`, its class, or",
        ),
        (
            {"scheduler": SchedulerConfig(plugins=[WeightedPlugin(Favorite, 0)])},
            ValueError,
            "weight 0 is not between 1 and 100",
        ),
        ({"controllers": ["jobs"]}, ValueError, "'jobs' is not a controller; there are: deployment-controller,"),
        ({"controllers": [Favorite]}, TypeError, "must be a name or a subclass of Controller"),
    ],
)
def test_invalid_plugins_and_controllers_are_rejected_before_the_start(
    options: Any, error: type[Exception], message: str
):
    with pytest.raises(error, match=message):
        LocalCluster(**options)
