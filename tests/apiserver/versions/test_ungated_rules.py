"""Rules, errors and warnings of built-in kinds that changed without a feature gate appear in the release that changed them.

The versions come from Kubernetes' release branches.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import pytest

from apiserver.client import Object
from apiserver.features import find_features, using_features
from apiserver.server.auth.bootstrap_policy import read_default_role
from tests.apiserver.versions.test_changes import crd
from tests.apiserver.versions.test_requests import CORE, PODS, Api, Reply, api_of, since
from tests.helpers.builders import config_map, container, network_policy, node, pod, requesting, service, workload
from tests.helpers.repetitions import integration_after

ADMISSION = "/apis/admissionregistration.k8s.io/v1"
RBAC = "/apis/rbac.authorization.k8s.io/v1"
STORAGE = "/apis/storage.k8s.io/v1"
UNSAFE = "ignoreStoreReadErrorWithClusterBreakingPotential"
ACCEPTED = "accepted without a warning"


def named(name: str = "a", **fields: Any) -> Object:
    return {"metadata": {"name": name}, **fields}


def rule(group: str, resource: str, *operations: str) -> Object:
    return {"apiGroups": [group], "apiVersions": ["v1"], "operations": operations, "resources": [resource]}


def describe(reply: Reply) -> str:
    return reply.body["message"] if reply.code >= 400 else reply.warnings or ACCEPTED


class Change(NamedTuple):
    """A part of the response before a minor version, and from it on. With `patch`, the object is created and then patched."""

    minor: int
    before: str
    after: str
    path: str
    obj: Object
    patch: Object | None = None
    subresource: str = ""

    async def send(self, api: Api) -> Reply:
        if self.patch is None:
            return await api.send("POST", self.path, self.obj)
        await api.create(self.path, self.obj)
        return await api.send("PATCH", f"{self.path}/{self.obj['metadata']['name']}{self.subresource}", self.patch)


def gpu_user(cpu: str) -> list[Object]:
    return [container(resources={"requests": {"cpu": cpu}, "claims": [{"name": "gpu"}]})]


MAPPINGS = [{"containerName": "c", "resourceName": "example.com/gpu", "requestName": name} for name in "ab"]
WEBHOOK = {
    "name": "reviews.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
    "rules": [rule("authorization.k8s.io", "subjectaccessreviews", "CREATE")],
    "clientConfig": {"service": {"namespace": "default", "name": "hook"}},
}  # fmt: skip
CHANGES = {
    "StatefulSet": Change(
        37, "spec: Forbidden: updates to statefulset", 'spec.serviceName: Invalid value: "b": field is immutable',
        "/apis/apps/v1/namespaces/default/statefulsets", workload("StatefulSet"), {"spec": {"serviceName": "b"}},
    ),
    "roleRef": Change(
        37, "cannot change roleRef", "field is immutable",
        f"{RBAC}/clusterrolebindings", named(roleRef={"kind": "ClusterRole", "name": "a"}), {"roleRef": {"name": "b"}},
    ),
    "StorageClass": Change(
        36, "provisioner: Forbidden", 'provisioner: Invalid value: "b": field is immutable',
        f"{STORAGE}/storageclasses", named(provisioner="a"), {"provisioner": "b"},
    ),
    "StorageClass with empty parameters, applied again": Change(
        36, "parameters: Forbidden", ACCEPTED,
        f"{STORAGE}/storageclasses", named(provisioner="a", parameters={}), {"parameters": {}},
    ),
    "providerID": Change(
        37, "may not change providerID", "field cannot be cleared once set",
        "/api/v1/nodes", node("a", providerID="a"), {"spec": {"providerID": None}},
    ),
    "resize with a claim": Change(
        37, "only cpu and memory resources are mutable", ACCEPTED,
        PODS, pod(containers=gpu_user("1"), resourceClaims=[{"name": "gpu", "resourceClaimName": "gpu"}]),
        {"spec": {"containers": gpu_user("2")}}, "/resize",
    ),
    "resize that adds a limit for storage": Change(
        35, ACCEPTED, "only cpu and memory resources are mutable", PODS, pod(),
        {"spec": {"containers": [container(resources={"limits": {"ephemeral-storage": "1Gi"}})]}}, "/resize",
    ),
    "two requests for one extended resource": Change(
        35, "Duplicate value", ACCEPTED, PODS, pod(containers=[container(resources={"limits": {"example.com/gpu": "2"}})]),
        {"status": {"extendedResourceClaimStatus": {"resourceClaimName": "a", "requestMappings": MAPPINGS}}}, "/status",
    ),
    "owner without a UID": Change(
        37, "ownerReferences.uid: Invalid value", "ownerReferences[0].uid: Required value", f"{CORE}/configmaps",
        config_map(metadata={"ownerReferences": [{"apiVersion": "v1", "kind": "Secret", "name": "a"}]}),
    ),
    "endPort": Change(
        37, "endPort: Invalid value: 90", "endPort: Invalid value: 80",
        "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies",
        network_policy("a", ingress=[{"ports": [{"port": 90, "endPort": 80}]}]),
    ),
    "shared processes": Change(
        37, "spec.securityContext.shareProcessNamespace", "spec.shareProcessNamespace",
        PODS, pod(shareProcessNamespace=True, hostPID=True),
    ),
    "comparing toleration": Change(
        35, '"Exists"', '"Exists", "Lt", "Gt"', PODS, pod(tolerations=[{"key": "a", "operator": "Gt", "value": "1"}]),
    ),
    "access review without attributes": Change(
        37, "spec.resourceAttributes: Invalid", "spec: Invalid",
        "/apis/authorization.k8s.io/v1/subjectaccessreviews", {"spec": {"user": "ann"}},
    ),
    "quota": Change(
        35, ACCEPTED, "ResourceQuota cpu (2) should be less than limits.cpu (1)",
        f"{CORE}/resourcequotas", named(spec={"hard": {"cpu": "2", "limits.cpu": "1"}}),
    ),
    "webhook for reviews": Change(
        37, ACCEPTED, "webhooks[0].rules[0]: subjectaccessreviews.authorization.k8s.io is excluded",
        f"{ADMISSION}/mutatingwebhookconfigurations", named(webhooks=[WEBHOOK]),
    ),
}  # fmt: skip


@pytest.mark.parametrize("name", integration_after(1, CHANGES))
async def test_a_change_appears_in_its_release(name: str):
    change = CHANGES[name]
    gates = ("DRAExtendedResource=true",) if "extended" in name else ()
    async with api_of(f"1.{change.minor - 1}", gates=gates) as old, api_of(f"1.{change.minor}", gates=gates) as new:
        before, after = describe(await change.send(old)), describe(await change.send(new))
    assert change.before in before
    assert change.after in after
    assert change.after not in before


def health(name: str, *devices: Object) -> Object:
    statuses = [{"name": "c", "allocatedResourcesStatus": [{"name": name, "resources": devices}]}]
    return {"status": {"containerStatuses": statuses}}


POLICY = {
    "matchConstraints": {"resourceRules": [rule("", "pods", "CREATE", "DELETE")]},
    "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": "[JSONPatch{op: 'remove', path: '/a'}]"}}],
    "reinvocationPolicy": "Never",
}
CPU_USER = pod(containers=requesting(cpu="1"))
NEWEST = {
    "policy for deletes": ('Unsupported value: "DELETE"', f"{ADMISSION}/mutatingadmissionpolicies", named(spec=POLICY)),
    "binding for deletes": (
        'Unsupported value: "DELETE"', f"{ADMISSION}/mutatingadmissionpolicybindings",
        named(spec={"policyName": "a", "matchResources": POLICY["matchConstraints"]}),
    ),
    "unsorted features": ("must be sorted", "/api/v1/nodes", node("a", status={"declaredFeatures": ["Two", "One"]})),
    "attestations": (
        "spec.attestations: Invalid", f"{CORE}/serviceaccounts/default/token", {"spec": {"attestations": {"a": ["b"]}}},
    ),
    "health of a request": (ACCEPTED, PODS, CPU_USER, health("cpu", {"resourceID": "a", "health": "Healthy"}), "/status"),
    "health of another resource": ("container's resource requests", PODS, CPU_USER, health("memory"), "/status"),
    "health of another claim": ("container's resource claims", PODS, CPU_USER, health("claim:gpu"), "/status"),
    "unknown health": ('Unsupported value: "Fine"', PODS, CPU_USER, health("cpu", {"health": "Fine"}), "/status"),
    "label of a CSI driver": (
        ACCEPTED, f"{STORAGE}/csidrivers", named(spec={"tokenRequests": [{"audience": "a"}]}),
        {"metadata": {"labels": {"a": "b"}}},
    ),
}  # fmt: skip


@pytest.mark.parametrize("name", integration_after(1, NEWEST))
async def test_a_rule_for_a_newer_field(name: str):
    async with api_of("1.37") as api:
        assert NEWEST[name][0] in describe(await Change(37, "", *NEWEST[name]).send(api))


async def test_a_device_taint_rule_is_replaced_only_with_a_resource_version():
    path = "/apis/resource.k8s.io/v1/devicetaintrules"
    taint_rule = named(spec={"taint": {"key": "a", "effect": "NoSchedule"}})
    async with api_of("1.37") as api:
        created = await api.create(path, taint_rule)
        assert "must be specified for an update" in describe(await api.send("PUT", f"{path}/a", taint_rule))
        assert (await api.send("PUT", f"{path}/a", created.body)).code == 200


@since(37, 404, 200)
async def test_the_server_leaves_the_endpoints_of_a_deleted_service(version, expected):
    async with api_of(version) as api:
        await api.create(f"{CORE}/services", service("a"))
        await api.create(f"{CORE}/endpoints", named())
        await api.send("DELETE", f"{CORE}/services/a")
        assert (await api.send("GET", f"{CORE}/endpoints/a")).code == expected


@since(37, [200, 404, 404, 200], [409, 200, 422, 422])
async def test_a_delete_for_corrupt_objects_spares_a_healthy_one(version, expected):
    path = f"{CORE}/configmaps"
    async with api_of(version) as api:
        await api.create(path, named())
        replies = [
            await api.send("DELETE", f"{path}/a", {UNSAFE: True}),
            await api.send("GET", f"{path}/a"),
            await api.send("DELETE", f"{path}/a", {UNSAFE: True, "gracePeriodSeconds": 0}),
            await api.send("DELETE", path, {UNSAFE: True}),
        ]
    assert [reply.code for reply in replies] == expected


@since(35, "Completed", "Error")
async def test_the_table_shows_a_failed_container_behind_a_completed_one(version, expected):
    ends = {"a": {"exitCode": 0, "reason": "Completed"}, "b": {"exitCode": 1, "reason": "Error"}}
    async with api_of(version) as api:
        await api.create(PODS, pod(containers=[container(name) for name in ends]))
        statuses = [{"name": name, "state": {"terminated": end}} for name, end in ends.items()]
        await api.patch_pod_status(phase="Failed", containerStatuses=statuses)
        assert await api.cells(PODS, 2) == [expected]


async def test_the_table_of_crds():
    path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    things = crd({})
    [stored] = versions = things["spec"]["versions"]
    versions += [stored | {"name": "v0", "storage": False}, stored | {"name": "v2", "storage": False, "served": False}]
    async with api_of("1.37") as api:
        await api.create(path, things)
        cells = [(await api.cells(path, column))[0] for column in (1, 2, 4, 5)]
    assert cells == ["Cluster", "v0,v1(storage)", "example.com", "Thing"]


@since(35, False, True)
def test_the_default_roles_cover_the_newer_events(version, expected):
    with using_features(find_features(version)):
        for name in ("system:aggregate-to-view", "system:aggregate-to-edit", "system:node"):
            assert any("events.k8s.io" in each["apiGroups"] for each in read_default_role(name)) == expected


async def test_the_version_names_the_architecture_as_go_does(monkeypatch):
    monkeypatch.setattr("platform.machine", lambda: "aarch64")
    async with api_of("1.37") as api:
        assert (await api.send("GET", "/version")).body["platform"].endswith("/arm64")


@pytest.mark.integration
async def test_openapi_v3_has_the_defaults_of_list_keys():
    async with api_of("1.37") as api:
        schemas = (await api.send("GET", "/openapi/v3/api/v1")).body["components"]["schemas"]
    assert schemas["io.k8s.api.core.v1.ServicePort"]["properties"]["protocol"]["default"] == "TCP"


async def test_a_budget_with_a_null_time_is_listed_as_protobuf():
    path = "/apis/policy/v1/namespaces/default/poddisruptionbudgets"
    async with api_of("1.37") as api:
        budget = (await api.create(path, named())).body
        await api.send("PUT", f"{path}/a/status", budget | {"status": {"disruptedPods": {"web-0": None}}})
        accept = [("Accept", "application/vnd.kubernetes.protobuf")]
        response = await api.server.in_process_transport().request("GET", path, headers=accept)
    assert (response.status, b"web-0" in response.body) == (200, True)


def probing(host: str) -> Object:
    return pod(containers=[container(livenessProbe={"tcpSocket": {"host": host, "port": 80}})])


def confined(**context: Any) -> Object:
    safe = {"runAsNonRoot": True, "allowPrivilegeEscalation": False, "seccompProfile": {"type": "RuntimeDefault"}}
    return pod(containers=[container(securityContext=safe | context)])


STANDARDS = [
    ("baseline", "latest", probing("127.0.0.1"), 'container "c" uses probe or lifecycle host "127.0.0.1"'),
    ("baseline", "v1.33", probing("127.0.0.1"), ""),
    ("restricted", "v1.21", confined(capabilities={"add": ["SYS_ADMIN"]}), "non-default capabilities"),
    ("baseline", "v1.18", confined(seccompProfile={"type": "Unconfined"}), ""),
    ("baseline", "v1.18", pod(metadata={"annotations": {"seccomp.security.alpha.kubernetes.io/pod": "unconfined"}}), "seccomp"),
]  # fmt: skip


@pytest.mark.parametrize(("level", "pinned", "obj", "violation"), STANDARDS)
async def test_pod_security_applies_the_checks_of_the_pinned_version(level, pinned, obj, violation):
    labels = {"pod-security.kubernetes.io/enforce": level, "pod-security.kubernetes.io/enforce-version": pinned}
    async with api_of("1.37") as api:
        await api.send("PATCH", CORE, {"metadata": {"labels": labels}})
        reply = await api.send("POST", PODS, obj)
    assert reply.code == (403 if violation else 201)
    assert violation in describe(reply)
