"""Objects that were read from a cluster, or built with the models of another client, can be written to it."""

from __future__ import annotations

from datetime import UTC, datetime
from importlib import import_module
from pathlib import Path

import pytest

from apiserver import LocalCluster
from apiserver.client import ManifestError, discover, load_manifests
from tests.helpers.repetitions import integration_after

WORKLOADS = Path(__file__).with_name("workloads.yaml")
CREATED_BY_THE_CLUSTER = {
    "APIService", "ClusterRole", "ControllerRevision", "EndpointSlice", "Event", "IPAddress", "Job", "Lease", "Node",
    "PersistentVolume", "PersistentVolumeClaim", "Pod", "ReplicaSet", "ResourceClaim", "ResourceSlice", "ServiceCIDR",
}  # fmt: skip


@pytest.fixture(scope="module")
def busy():
    with LocalCluster(time="manual", devices="h100", authorization="Node,RBAC") as cluster:
        cluster.apply(WORKLOADS)
        cluster.advance(61)
        yield cluster


@pytest.fixture(scope="module")
def running():
    with LocalCluster(nodes=0, time="manual") as cluster:
        yield cluster


@pytest.mark.integration
async def test_every_object_can_be_replaced_by_itself(busy):
    kinds = set()
    async with busy.client() as client:
        for resource in (await discover(client)).resources:
            if not {"list", "update"} <= resource.verbs:
                continue
            for item in (await client.list_all(resource.name))[0]:
                obj = {"apiVersion": resource.api_version, "kind": resource.kind, **item}
                replaced = await client.update(resource.name, obj, dry_run=True)
                assert replaced | {"metadata": None} == obj | {"metadata": None}
                kinds.add(resource.kind)
    assert kinds >= CREATED_BY_THE_CLUSTER


@pytest.mark.integration
def test_applying_a_dump_changes_nothing(busy):
    dumped = busy.dump()
    busy.apply(dumped)
    assert load_manifests(busy.dump()) == load_manifests(dumped)


@pytest.mark.integration
def test_a_dump_has_the_prerequisites_of_an_object_before_it(kube):
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "robot"}}
    priority = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 1}
    spec = {"serviceAccountName": "robot", "priorityClassName": "high", "containers": [{"name": "c", "image": "i"}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec}
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}}
    kube.apply([namespace, account, priority, pod], namespace="team")
    dumped = kube.dump()
    kube.reset()
    kube.apply(dumped)
    assert kube.get("pod/p", namespace="team")


# ---- models of other clients ----

METADATA = {"name": "a", "namespace": "default", "labels": {"snake_case": "kept"}}
ROLE = {"metadata": METADATA, "rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]}


def generated_role(package):
    models = import_module(f"{package}.client")
    rule = models.V1PolicyRule(api_groups=[""], resources=["pods"], verbs=["get"])
    return models.V1Role(metadata=models.V1ObjectMeta(**METADATA), rules=[rule])


MODELS = {
    "kubernetes": lambda: generated_role("kubernetes"),
    "kubernetes_asyncio": lambda: generated_role("kubernetes_asyncio"),
    "lightkube": lambda: import_module("lightkube.resources.rbac_authorization_v1").Role.from_dict(ROLE),
    "kr8s": lambda: import_module("kr8s.asyncio.objects").Role(ROLE),
    "pykube": lambda: import_module("pykube").Role(None, ROLE),
}


@pytest.mark.parametrize("library", integration_after(1, MODELS))
async def test_models_are_accepted_in_place_of_objects(kube, library):
    model = MODELS[library]()
    expected = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", **ROLE}
    assert load_manifests(model) == load_manifests([model]) == [expected]
    roles = "rbac.authorization.k8s.io/v1/roles"
    async with kube.client() as client:
        written = [
            await client.create(roles, model),
            await client.update(roles, model),
            await client.apply(roles, model, field_manager="test"),
            await client.patch(roles, "a", model, "default"),
            *await kube.aio.apply(model),
        ]
    assert [role["rules"] for role in written] == [ROLE["rules"]] * 5


@pytest.mark.parametrize("package", ["kubernetes", "kubernetes_asyncio"])
def test_generated_models_may_be_lists_and_parts_of_dicts(package):
    models = import_module(f"{package}.client")
    metadata = models.V1ObjectMeta(name="a", creation_timestamp=datetime(2026, 1, 1, tzinfo=UTC))
    plain = {"name": "a", "creationTimestamp": "2026-01-01T00:00:00+00:00"}
    expected = [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": plain}]
    assert load_manifests(models.V1ConfigMapList(items=[models.V1ConfigMap(metadata=metadata)])) == expected
    assert load_manifests({**expected[0], "metadata": metadata}) == expected
    event = models.EventsV1Event(metadata=metadata, event_time=metadata.creation_timestamp)
    assert load_manifests(event)[0]["apiVersion"] == "events.k8s.io/v1"
    with pytest.raises(ManifestError, match="needs apiVersion and kind"):
        load_manifests(metadata)


def test_a_generic_resource_of_lightkube_has_the_kind_of_its_class():
    widget = import_module("lightkube.generic_resource").create_namespaced_resource("x.io", "v1", "Widget", "widgets")
    metadata = import_module("lightkube.models.meta_v1").ObjectMeta(name="a")
    assert load_manifests(widget(metadata=metadata)) == [
        {"apiVersion": "x.io/v1", "kind": "Widget", "metadata": {"name": "a"}}
    ]
