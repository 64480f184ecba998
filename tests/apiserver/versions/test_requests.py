"""Changes of the API server's responses appear in the release that made them (release_notes.tsv).

The older behavior is that of kube-apiserver 1.34.3. The newer one follows the pull request that features/changes.py names.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, NamedTuple
from urllib.request import urlopen

import pytest

from apiserver import AccessConfig, ApiServerConfig, AuditConfig, LocalCluster
from apiserver.client import Object
from apiserver.features import KubernetesVersion, find_features, using_features
from apiserver.server import ApiServer
from apiserver.server.audit import log_file
from kvcluster import AsyncCluster
from tests.apiserver.versions.test_api import serving
from tests.helpers.builders import deployment, job, node, pod, service

CORE = "/api/v1/namespaces/default"
PODS = f"{CORE}/pods"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"


class Reply(NamedTuple):
    code: int
    body: Object
    warnings: str

    @property
    def causes(self) -> list[Object]:
        return self.body.get("details", {}).get("causes", [])


class Api(NamedTuple):
    server: ApiServer

    async def send(self, method: str, path: str, body: Any = None, accept: str = "application/json") -> Reply:
        media = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = [("Content-Type", media), ("Accept", accept)]
        data = b"" if body is None else json.dumps(body).encode()
        response = await self.server.in_process_transport().request(method, path, query=[], headers=headers, body=data)
        return Reply(response.status, json.loads(response.body), response.headers.get("Warning", ""))

    async def create(self, path: str, obj: Object) -> Reply:
        reply = await self.send("POST", path, obj)
        assert reply.code == 201, reply.body
        return reply

    async def patch_pod_status(self, **status: Any) -> Reply:
        return await self.send("PATCH", f"{PODS}/p/status", {"status": status})

    async def cells(self, path: str, column: int = 0) -> list[str]:
        table = await self.send("GET", path, accept="application/json;as=Table;v=v1;g=meta.k8s.io")
        return [row["cells"][column] for row in table.body["rows"]]


@asynccontextmanager
async def api_of(
    version: KubernetesVersion, store: AsyncCluster | None = None, gates: tuple[str, ...] = ()
) -> AsyncIterator[Api]:
    async with serving(version, store, gates) as server:
        api = Api(server)
        await api.send("POST", f"{CORE}/serviceaccounts", {"metadata": {"name": "default"}})
        yield api


def since(minor: int, before: object, after: object) -> pytest.MarkDecorator:
    """Runs a test with the version before a change and with the first one that has it."""
    return pytest.mark.parametrize(("version", "expected"), [(f"1.{minor - 1}", before), (f"1.{minor}", after)])


@since(35, False, True)
async def test_prefer_close_is_deprecated(version, expected):
    async with api_of(version) as api:
        reply = await api.create(f"{CORE}/services", service("a", trafficDistribution="PreferClose"))
        assert ("PreferSameZone" in reply.warnings) == expected


@since(36, False, True)
async def test_external_ips_are_deprecated(version, expected):
    async with api_of(version) as api:
        used = await api.create(f"{CORE}/services", service("a", externalIPs=["192.0.2.1"]))
        ignored = await api.create(f"{CORE}/services", service("b", externalIPs=["192.0.2.1"], clusterIP="None"))
        assert ("is deprecated" in used.warnings, "is deprecated" in ignored.warnings) == (expected, False)


@since(35, 500, 400)
async def test_delete_options_of_a_wrong_type(version, expected):
    async with api_of(version) as api:
        for path in f"{CORE}/configmaps/a", f"{CORE}/configmaps":
            assert (await api.send("DELETE", path, {"gracePeriodSeconds": "soon"})).code == expected


@since(36, 422, 200)
async def test_an_hpa_with_an_averaged_object_metric_is_updated_as_v1(version, expected):
    web = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    source = {"describedObject": web, "metric": {"name": "m"}, "target": {"type": "AverageValue", "averageValue": "5"}}
    spec = {"scaleTargetRef": web, "maxReplicas": 2, "metrics": [{"type": "Object", "object": source}]}
    path = "/apis/autoscaling/{}/namespaces/default/horizontalpodautoscalers"
    async with api_of(version) as api:
        await api.create(path.format("v2"), {"metadata": {"name": "a"}, "spec": spec})
        assert (await api.send("PATCH", path.format("v1") + "/a", {"spec": {"maxReplicas": 3}})).code == expected
        assert (await api.send("GET", path.format("v2") + "/a")).body["spec"]["metrics"] == spec["metrics"]


async def test_the_image_volume_of_a_template_needs_a_reference_unless_it_had_none():
    volumes = [{"name": "v", "image": {}}]
    async with AsyncCluster(members=1) as store:
        async with api_of("1.36", store) as api:
            await api.create(DEPLOYMENTS, deployment("old", template_spec={"volumes": volumes}))
        async with api_of("1.37", store) as api:
            assert (await api.send("PATCH", f"{DEPLOYMENTS}/old", {"spec": {"replicas": 2}})).code == 200
            reply = await api.send("POST", DEPLOYMENTS, deployment("new", template_spec={"volumes": volumes}))
            assert [cause["field"] for cause in reply.causes] == ["spec.template.spec.volumes[0].image.reference"]
            reply = await api.send("POST", PODS, pod(volumes=volumes))
            assert [cause["field"] for cause in reply.causes] == ["spec.volumes[0].image.reference"]


@since(37, True, False)
async def test_a_binding_to_an_invalid_node_name(version, expected):
    async with api_of(version) as api:
        await api.create(PODS, pod())
        reply = await api.send("POST", f"{PODS}/p/binding", {"metadata": {"name": "p"}, "target": {"name": "NODE"}})
        assert (reply.code == 201) == expected
        # The pod that has stored the name can no longer be updated.
        assert (await api.send("PUT", f"{PODS}/p", (await api.send("GET", f"{PODS}/p")).body)).code == (
            422 if expected else 200
        )


@since(37, 422, 200)
async def test_a_container_status_with_a_large_uid(version, expected):
    async with api_of(version) as api:
        await api.create(PODS, pod())
        for user, code in ({"uid": 2**32 - 1}, expected), ({"uid": 2**32}, 422), ({"gid": 2**31}, 422):
            reply = await api.patch_pod_status(containerStatuses=[{"name": "c", "user": {"linux": user}}])
            assert reply.code == code


@since(37, False, True)
async def test_a_status_write_keeps_omitted_claim_names(version, expected):
    async with api_of(version) as api:
        await api.create(PODS, pod(resourceClaims=[{"name": "gpu", "resourceClaimTemplateName": "gpu"}]))
        await api.patch_pod_status(resourceClaimStatuses=[{"name": "gpu", "resourceClaimName": "a"}])
        reply = await api.patch_pod_status(resourceClaimStatuses=None)
        assert ("resourceClaimStatuses" in reply.body["status"]) == expected


@pytest.mark.parametrize("version", ["1.36", "1.37"])
async def test_an_empty_list_clears_the_claim_names(version):
    async with api_of(version) as api:
        await api.create(PODS, pod(resourceClaims=[{"name": "gpu", "resourceClaimTemplateName": "gpu"}]))
        await api.patch_pod_status(resourceClaimStatuses=[{"name": "gpu", "resourceClaimName": "a"}])
        cleared = await api.patch_pod_status(resourceClaimStatuses=[])
        assert "resourceClaimStatuses" not in json.dumps(cleared.body)  # not even in the managedFields
        assert (await api.patch_pod_status(resourceClaimStatuses=[])).body == cleared.body


@pytest.mark.parametrize(
    ("media", "body", "before", "after"),
    [
        ("merge-patch+json", b"[", "error decoding patch: ", "invalid JSON patch"),
        ("merge-patch+json", b"[]", "error decoding patch: ", "error decoding patch: "),
        ("json-patch+json", b"nope", "error decoding patch: ", "invalid JSON patch"),
        ("strategic-merge-patch+json", b"nope", "invalid character 'n'", "invalid JSON patch"),
        ("apply-patch+yaml", b"a: [", "error decoding YAML: ", "error encoding patch: "),
        ("apply-patch+yaml", b"{", "error decoding YAML: ", "error decoding patch: "),
        ("apply-patch+yaml", b"- 1", "error decoding YAML: ", "error decoding patch: "),
        ("apply-patch+yaml", b"a: 1\na: 2", "error strict decoding YAML: ", "error strict decoding patch: "),
    ],
)
async def test_the_errors_of_malformed_patches(media, body, before, after):
    query, headers = [("fieldManager", "m"), ("fieldValidation", "Strict")], [("Content-Type", f"application/{media}")]
    for version, expected in ("1.36", before), ("1.37", after):
        async with api_of(version) as api:
            request = api.server.in_process_transport().request
            response = await request(
                "PATCH", f"{CORE}/serviceaccounts/default", query=query, headers=headers, body=body
            )
            assert response.status == 400
            assert json.loads(response.body)["message"].startswith(expected)


@since(36, "name", "resourceClaimName")
async def test_the_field_of_an_invalid_claim_name(version, expected):
    async with api_of(version) as api:
        await api.create(PODS, pod(resourceClaims=[{"name": "gpu", "resourceClaimTemplateName": "gpu"}]))
        reply = await api.patch_pod_status(resourceClaimStatuses=[{"name": "gpu", "resourceClaimName": "A"}])
        assert [cause["field"] for cause in reply.causes] == [f"status.resourceClaimStatuses[0].{expected}"]


@since(36, "startTime cannot be removed for unsuspended job", "field is immutable for unsuspended job once set")
async def test_the_error_for_a_changed_start_time(version, expected):
    jobs = "/apis/batch/v1/namespaces/default/jobs"
    async with api_of(version) as api:
        await api.create(jobs, job("task"))
        for year in 2020, 2021:
            reply = await api.send("PATCH", f"{jobs}/task/status", {"status": {"startTime": f"{year}-01-01T00:00:00Z"}})
        assert reply.body["message"].endswith(expected)


@since(37, [], ["DisruptionBudget"])
async def test_the_cause_of_an_eviction_with_a_broken_budget(version, expected):
    budgets = "/apis/policy/v1/namespaces/default/poddisruptionbudgets"
    disrupted = {f"p{number}": "2020-01-01T00:00:00Z" for number in range(2001)}
    async with api_of(version) as api:
        await api.create(PODS, pod())
        await api.patch_pod_status(phase="Running", conditions=[{"type": "Ready", "status": "True"}])
        await api.create(budgets, {"metadata": {"name": "a"}, "spec": {"selector": {}}})
        await api.send(
            "PATCH", f"{budgets}/a/status", {"status": {"observedGeneration": 1, "disruptedPods": disrupted}}
        )
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "p"}}
        reply = await api.send("POST", f"{PODS}/p/eviction", eviction)
        assert (reply.code, [cause["reason"] for cause in reply.causes]) == (403, expected)


@since(35, [True, True], [False, False])
async def test_the_disabled_fields_of_a_claim_are_dropped(version, expected):
    request = {"name": "a", "exactly": {"deviceClassName": "gpu", "tolerations": [{"operator": "Exists"}]}}
    constraint = {"matchAttribute": "example.com/a", "distinctAttribute": "example.com/b"}
    claim = {"metadata": {"name": "a"}, "spec": {"devices": {"requests": [request], "constraints": [constraint]}}}
    async with api_of(version) as api:
        reply = await api.create("/apis/resource.k8s.io/v1/namespaces/default/resourceclaims", claim)
        assert [field in json.dumps(reply.body["spec"]) for field in ("tolerations", "distinctAttribute")] == expected


async def test_the_annotations_for_a_signer_need_a_domain():
    source = {"signerName": "example.com/a", "keyType": "ED25519", "credentialBundlePath": "a"}
    async with api_of("1.37") as api:
        for key, code in ("color", 422), ("example.com/Color", 201):
            sources = [{"podCertificate": {**source, "userAnnotations": {key: "red"}}}]
            reply = await api.send("POST", PODS, pod(volumes=[{"name": "v", "projected": {"sources": sources}}]))
            assert reply.code == code
        request = {"metadata": {"name": "a"}, "spec": {"unverifiedUserAnnotations": {"color": "red"}}}
        reply = await api.send(
            "POST", "/apis/certificates.k8s.io/v1/namespaces/default/podcertificaterequests", request
        )
        assert "spec.unverifiedUserAnnotations" in [cause["field"] for cause in reply.causes]


@since(36, 2, 1)
def test_an_audit_log_with_the_size_0_is_not_rotated(version, expected, tmp_path, monkeypatch):
    monkeypatch.setattr(log_file, "AUDIT_LOG_MB", 1)
    with using_features(find_features(version)):
        log = log_file.LogFile(AuditConfig(str(tmp_path / "audit.log"), max_size_mb=0))
    for _ in range(2):
        log.write(b"x" * (600 << 10) + b"\n")
    log.close()
    assert len(list(tmp_path.iterdir())) == expected


@since(37, 1, 2)
def test_the_failures_of_a_policy_in_the_audit_log(version, expected, tmp_path):
    group, metadata = "admissionregistration.k8s.io/v1", {"name": "a"}
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["services"], "operations": ["CREATE"]}
    policy = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false"}] * 2}
    binding = {"policyName": "a", "validationActions": ["Audit"]}
    rules = [{"level": "Metadata", "verbs": ["create"], "resources": [{"resources": ["services"]}]}]
    (tmp_path / "policy").write_text(json.dumps({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": rules}))
    server = ApiServerConfig(audit=AuditConfig(str(tmp_path / "log"), str(tmp_path / "policy")))
    with LocalCluster(version=version, nodes=0, time="manual", server=server) as kube:
        for kind, spec in ("ValidatingAdmissionPolicy", policy), ("ValidatingAdmissionPolicyBinding", binding):
            kube.create({"apiVersion": group, "kind": kind, "metadata": metadata, "spec": spec})
        kube.advance(5)
        kube.create(service("a"))
    annotations = json.loads((tmp_path / "log").read_text().splitlines()[-1])["annotations"]
    assert len(json.loads(annotations["validation.policy.admission.k8s.io/validation_failure"])) == expected


@since(37, 201, 422)
async def test_a_capacity_range_beyond_64_bits(version, expected):
    policy = {"default": "0", "validRange": {"min": "0", "step": "10E"}}
    device = {
        "name": "a",
        "allowMultipleAllocations": True,
        "capacity": {"c": {"value": "20E", "requestPolicy": policy}},
    }
    spec = {
        "driver": "a.example.com",
        "pool": {"name": "a", "resourceSliceCount": 1},
        "allNodes": True,
        "devices": [device],
    }
    async with api_of(version) as api:
        reply = await api.send(
            "POST", "/apis/resource.k8s.io/v1/resourceslices", {"metadata": {"name": "a"}, "spec": spec}
        )
        assert reply.code == expected


@since(37, True, False)
def test_the_deprecated_metric_of_stored_objects(version, expected):
    with LocalCluster(version=version, nodes=0) as kube, urlopen(f"{kube.url}/metrics") as response:
        assert (b"apiserver_storage_objects{" in response.read()) == expected


@since(36, "a", "a (default)")
async def test_the_default_ingress_class_is_marked(version, expected):
    path = "/apis/networking.k8s.io/v1/ingressclasses"
    metadata = {"name": "a", "annotations": {"ingressclass.kubernetes.io/is-default-class": "true"}}
    async with api_of(version) as api:
        await api.create(path, {"metadata": metadata, "spec": {"controller": "example.com/a"}})
        assert await api.cells(path) == [expected]


@since(36, "6.1", "6.1 (arm64)")
async def test_the_kernel_of_a_node_has_its_architecture(version, expected):
    async with api_of(version) as api:
        await api.create(
            "/api/v1/nodes", node("a", status={"nodeInfo": {"kernelVersion": "6.1", "architecture": "arm64"}})
        )
        assert await api.cells("/api/v1/nodes", -2) == [expected]


@since(37, ["a (default)", "b (default)"], ["a (default)", "b"])
async def test_only_the_newest_default_storage_class_is_marked(version, expected):
    path = "/apis/storage.k8s.io/v1/storageclasses"
    async with api_of(version) as api:
        for name in "b", "a":  # "a" wins by its time or, within one second, by its name
            metadata = {"name": name, "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
            await api.create(path, {"metadata": metadata, "provisioner": "example.com/a"})
        assert await api.cells(path) == expected


@since(37, ["v1beta1"], ["v1", "v1beta1"])
def test_the_versions_of_the_metrics_api(version, expected):
    with LocalCluster(version=version, time="manual") as kube, urlopen(f"{kube.url}/apis/metrics.k8s.io") as response:
        assert [each["version"] for each in json.load(response)["versions"]] == expected
        assert len(kube.list("nodes.metrics.k8s.io")) == 1


def test_one_ca_for_clients_and_proxies_needs_allowed_names_since_1_35(tmp_path):
    path = tmp_path / "ca.crt"
    with LocalCluster(nodes=0, tls=True) as kube:
        path.write_text(kube.wait("configmap/kube-root-ca.crt")["data"]["ca.crt"])
    shared = AccessConfig(client_ca_file=str(path), requestheader_client_ca_file=str(path))
    for version, access in ("1.34", shared), ("1.35", shared._replace(requestheader_allowed_names=("proxy",))):
        with LocalCluster(version=version, nodes=0, tls=True, access=access):
            pass
    with (
        pytest.raises(ValueError, match="--requestheader-allowed-names"),
        LocalCluster(version="1.35", nodes=0, tls=True, access=shared),
    ):
        pass
