"""Rules for writes to all kinds: which fields a request can change, and when the generation increases."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.objects.kinds.builtin import BUILTIN
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.kinds.strategy import replace_only_status
from apiserver.objects.meta import deep_copy

STORED = [resource for resource in BUILTIN if resource.hub is None and not resource.is_virtual]
WITH_STATUS = [resource for resource in STORED if resource.has_status]


def _name(resource: Resource) -> str:
    return f"{resource.api_version} {resource.plural}"


# A PUT without a resourceVersion is rejected.
CONDITIONAL = {
    "resource.k8s.io/v1 devicetaintrules",
    "apiextensions.k8s.io/v1 customresourcedefinitions",
    "apiregistration.k8s.io/v1 apiservices",
    "certificates.k8s.io/v1 clustertrustbundles",
    "certificates.k8s.io/v1 podcertificaterequests",
    "coordination.k8s.io/v1 leases",
    "policy/v1 poddisruptionbudgets",
    "node.k8s.io/v1 runtimeclasses",
    "storage.k8s.io/v1 csidrivers",
    "storage.k8s.io/v1 csinodes",
    "storage.k8s.io/v1 csistoragecapacities",
    "storage.k8s.io/v1 volumeattachments",
    "storagemigration.k8s.io/v1 storageversionmigrations",
    *(_name(resource) for resource in STORED if resource.group == "admissionregistration.k8s.io"),
}

# A PUT of a missing object creates it.
CREATED_BY_UPDATE = {
    "node.k8s.io/v1 runtimeclasses",
    "v1 endpoints",
    "v1 events",
    "events.k8s.io/v1 events",
    "v1 limitranges",
    "v1 services",
    "coordination.k8s.io/v1 leases",
    *(_name(resource) for resource in STORED if resource.group == "rbac.authorization.k8s.io"),
}

WITH_GENERATION = {
    "v1 pods",
    "v1 podtemplates",
    "v1 replicationcontrollers",
    "apps/v1 daemonsets",
    "apps/v1 deployments",
    "apps/v1 replicasets",
    "apps/v1 statefulsets",
    "autoscaling/v2 horizontalpodautoscalers",
    "batch/v1 cronjobs",
    "batch/v1 jobs",
    "scheduling.k8s.io/v1 priorityclasses",
    "networking.k8s.io/v1 ingressclasses",
    "networking.k8s.io/v1 ingresses",
    "networking.k8s.io/v1 networkpolicies",
    "discovery.k8s.io/v1 endpointslices",
    "policy/v1 poddisruptionbudgets",
    "resource.k8s.io/v1 deviceclasses",
    "resource.k8s.io/v1 devicetaintrules",
    "resource.k8s.io/v1 resourceslices",
    "flowcontrol.apiserver.k8s.io/v1 flowschemas",
    "flowcontrol.apiserver.k8s.io/v1 prioritylevelconfigurations",
    "apiextensions.k8s.io/v1 customresourcedefinitions",
    *(_name(resource) for resource in STORED if resource.group == "admissionregistration.k8s.io"),
}


def test_flags_equal_those_of_kubernetes():
    assert {_name(resource) for resource in STORED if not resource.unconditional_update} == CONDITIONAL
    assert {_name(resource) for resource in BUILTIN if resource.create_on_update} == CREATED_BY_UPDATE
    assert {_name(resource) for resource in STORED if resource.tracks_generation} == WITH_GENERATION
    assert [_name(resource) for resource in BUILTIN if resource.grace_s is not None] == ["v1 pods"]


@pytest.mark.parametrize("resource", WITH_STATUS, ids=_name)
def test_spec_and_status_are_updated_separately(resource: Resource):
    # The test changes only fields that the hooks of all kinds treat in the same way.
    old: dict[str, Any] = {"metadata": {"name": "x"}, "spec": {}, "status": {}}
    resource.defaults(old)
    resource.prepare_create(old)
    old["status"] = {**(old.get("status") or {}), "observedGeneration": 1}
    before = deep_copy(old)

    main = deep_copy(old)
    main["status"] = {"observedGeneration": 7}
    resource.prepare_update(main, old)
    assert main["status"] == before["status"]

    status = deep_copy(old)
    status["spec"] = {**(status.get("spec") or {}), "bogus": 1}
    status["status"] = {**before["status"], "observedGeneration": 7}
    resource.prepare_status_update(status, old)
    assert status["spec"] == before["spec"]
    assert status["status"]["observedGeneration"] == 7
    assert old == before, "a hook changed the stored object"


# Kubelets register their nodes together with the status.
@pytest.mark.parametrize("resource", [each for each in WITH_STATUS if each.plural != "nodes"], ids=_name)
def test_new_objects_lose_their_status(resource: Resource):
    obj: dict[str, Any] = {"metadata": {"name": "x"}, "status": {"observedGeneration": 5}}
    resource.defaults(obj)
    resource.prepare_create(obj)
    assert "observedGeneration" not in (obj.get("status") or {})


@pytest.mark.parametrize("resource", [r for r in STORED if r.tracks_generation], ids=_name)
def test_generation_increases_with_the_spec_but_not_the_status(resource: Resource):
    old: dict[str, Any] = {"metadata": {"name": "x"}, "spec": {"a": 1}, "status": {"b": 1}}
    assert not resource.generation_changed(deep_copy(old), old)
    assert not resource.generation_changed({**deep_copy(old), "status": {"b": 2}}, old)
    is_constant = resource.kind == "PriorityClass"  # Kubernetes sets it only on create
    assert resource.generation_changed({**deep_copy(old), "spec": {"a": 2}}, old) != is_constant


def test_replace_only_status_keeps_the_metadata():
    """Newer kinds of Kubernetes use it for updates of their status."""
    old = {"metadata": {"name": "x", "labels": {"a": "b"}}, "spec": {}, "status": {}}
    new = {
        "metadata": {"name": "x", "labels": {"a": "c"}, "annotations": {"k": "v"}, "finalizers": ["f.io/x"]},
        "spec": {},
        "status": {"ok": True},
    }
    replace_only_status(new, old)
    assert new == {"metadata": {"name": "x", "labels": {"a": "b"}}, "spec": {}, "status": {"ok": True}}
