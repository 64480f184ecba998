"""The mistakes of a user's controller are reported, and harm neither other controllers nor other clients."""

from __future__ import annotations

import pytest

from apiserver import LocalCluster
from apiserver.controllers import ObjectController
from tests.helpers import builders
from tests.helpers.waiting import WAIT_S

WIDGET_CRD = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
"""


def recording(watched: str, seen: list[dict]) -> type[ObjectController]:
    """Returns a controller that appends each object of its informer to `seen`."""

    class Recorder(ObjectController):
        resource = watched

        async def reconcile_object(self, key, obj):
            seen.append(obj)

    return Recorder


def test_a_changed_object_stays_in_the_controllers_own_cache():
    class Careless(ObjectController):
        resource = "pods"

        async def reconcile_object(self, key, obj):
            obj["metadata"]["labels"]["app"] = "changed"

    seen: list[dict] = []
    with LocalCluster(nodes=1, controllers=["*", Careless, recording("pods", seen)]) as kube:
        for _ in ("new", "restored"):
            kube.create(builders.pod("db", metadata={"labels": {"app": "db"}}))
            kube.wait("pod/db", "Ready")
            kube.create(builders.service("db", selector={"app": "db"}))
            kube.settle(timeout_s=WAIT_S)
            assert kube.get("endpoints/db").get("subsets")
            kube.reset()
    assert {pod["metadata"]["labels"]["app"] for pod in seen} == {"db"}
    assert all(pod["metadata"]["managedFields"] for pod in seen)


@pytest.mark.logs_errors("the index 'by node' raised")
def test_an_index_function_that_raises_stalls_no_controller():
    counts = []

    class Indexing(ObjectController):
        resource = "pods"

        def __init__(self, context):
            super().__init__(context)
            self.pods = context.informers.informer("pods").store
            self.pods.add_index("by node", lambda pod: [pod["spec"]["nodeName"]])

        async def reconcile_object(self, key, obj):
            counts.append(self.pods.count("by node", "node-0"))

    with LocalCluster(nodes=1, time="manual", controllers=["*", Indexing]) as kube:
        kube.create(builders.deployment(replicas=2))
        kube.settle(timeout_s=WAIT_S)
        assert kube.get("deployment/web")["status"]["readyReplicas"] == counts[-1] == 2


def test_a_resource_that_is_not_served_is_named_until_its_crd_exists(caplog):
    seen: list[dict] = []
    message = "controller Recorder: example.com/v1/widgets is not served"
    with LocalCluster(nodes=0, time="real", controllers=[recording("example.com/v1/widgets", seen)]) as kube:
        kube.advance(60)
        with pytest.raises(TimeoutError, match=message):
            kube.settle(timeout_s=0.01)
        assert caplog.text.count(message) == 1

        kube.apply(WIDGET_CRD)
        kube.apply({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "late"}})
        kube.advance(60)
        kube.settle(timeout_s=WAIT_S)
        assert [widget["metadata"]["name"] for widget in seen] == ["late"]
