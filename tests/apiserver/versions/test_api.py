"""The Kubernetes version of an API server decides /version, its kinds and their fields, and its default roles.

Sources: kube-apiserver 1.34.3, and the published schemas of each release.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from apiserver.client import Client, Object
from apiserver.config import ApiServerConfig
from apiserver.errors import StatusError
from apiserver.features import KubernetesVersion, find_features, nearest_version, using_features
from apiserver.objects.kinds.builtin import catalog_of
from apiserver.objects.protobuf import decode_message, encode_message
from apiserver.server import ApiServer
from apiserver.server.auth.bootstrap_policy import build_bootstrap_policy
from kvcluster import AsyncCluster
from tests.apiserver.servers import running
from tests.helpers import builders

PODS = "/api/v1/namespaces/default/pods"
UNKNOWN = 'unknown field "spec.schedulingGroup"'


@asynccontextmanager
async def serving(
    version: KubernetesVersion, store: AsyncCluster | None = None, gates: tuple[str, ...] = ()
) -> AsyncIterator[ApiServer]:
    async with AsyncExitStack() as stack:
        store = store or await stack.enter_async_context(AsyncCluster(members=1))
        yield await stack.enter_async_context(
            running(ApiServer(ApiServerConfig(version=version, feature_gates=gates), store.client()))
        )


def connect(server: ApiServer) -> Client:
    return Client(server.in_process_transport())


def resource_names(version: str) -> set[str]:
    return {
        name
        for resource in catalog_of(version).resources()
        for name in (resource.plural, *(f"{resource.plural}/{sub.name}" for sub in resource.subresources))
    }


def test_each_version_adds_its_resources():
    assert resource_names("1.35") == resource_names("1.34")
    assert resource_names("1.36") ^ resource_names("1.35") == {
        "mutatingadmissionpolicies",
        "mutatingadmissionpolicybindings",
    }
    assert resource_names("1.37") ^ resource_names("1.36") == {
        "clustertrustbundles", "csinodes/status", "devicetaintrules", "devicetaintrules/status", "podcertificaterequests",
        "podcertificaterequests/status", "storageversionmigrations", "storageversionmigrations/status",
    }  # fmt: skip


async def test_servers_of_different_versions_describe_themselves_in_one_process():
    async def describe(server: ApiServer) -> tuple[str, bool, list[str]]:
        client = connect(server)
        groups = [group["name"] for group in (await client.raw("/apis"))["groups"]]
        schemas = (await client.raw("/openapi/v3/apis/batch/v1"))["components"]["schemas"]
        fields = schemas["io.k8s.api.core.v1.PodSpec"]["properties"]
        found = [name for name in ("evictionResponders", "schedulingGroup", "workloadRef") if name in fields]
        return (await client.raw("/version"))["gitVersion"], "storagemigration.k8s.io" in groups, found

    async with serving("1.37") as new, serving("1.35") as old:
        assert await describe(new) == ("v1.37.1+kvcluster", True, ["evictionResponders", "schedulingGroup"])
        assert await describe(old) == ("v1.35.4+kvcluster", False, ["workloadRef"])


async def test_a_field_of_a_newer_version_is_unknown_in_every_format():
    spec = {"schedulingGroup": {"podGroupName": "g"}}
    pod, patch = {"apiVersion": "v1", "kind": "Pod", **builders.pod("new", **spec)}, {"spec": spec}
    operations = [{"op": "add", "path": "/spec/schedulingGroup", "value": {}}]
    writes = [
        ("POST", PODS, "application/json", pod),
        ("POST", PODS, "application/yaml", pod),
        ("PATCH", f"{PODS}/old", "application/json-patch+json", operations),
        ("PATCH", f"{PODS}/old", "application/merge-patch+json", patch),
        ("PATCH", f"{PODS}/old", "application/strategic-merge-patch+json", patch),
    ]
    async with serving("1.34") as server:
        transport = server.in_process_transport()
        await connect(server).create("pods", builders.pod("old"))

        async def send(method: str, path: str, media: str, body: object, validation: str) -> tuple[int, str, str]:
            query = [("dryRun", "All"), ("fieldManager", "test"), ("fieldValidation", validation)]
            response = await transport.request(
                method, path, query=query, headers=[("Content-Type", media)], body=json.dumps(body).encode()
            )
            return (
                response.status,
                response.headers.get("Warning", "").replace("\\", ""),
                response.body.decode().replace("\\", ""),
            )

        for write in writes:
            status, warning, body = await send(*write, "Warn")
            assert (status < 300, UNKNOWN in warning, "schedulingGroup" in body) == (True, True, False), write
            status, _, body = await send(*write, "Strict")
            assert (status >= 400, UNKNOWN in body) == (True, True), write
        status, _, body = await send("PATCH", f"{PODS}/new", "application/apply-patch+yaml", pod, "Warn")
        assert (status, ".spec.schedulingGroup: field not declared in schema" in body) == (500, True)


@pytest.mark.parametrize(
    ("writer", "reader", "spec", "is_kept"),
    [
        ("1.37", "1.36", {"schedulingGroup": {"podGroupName": "g"}}, True),
        ("1.37", "1.35", {"schedulingGroup": {"podGroupName": "g"}}, False),
        ("1.35", "1.35", {"workloadRef": {"name": "w", "podGroup": "g"}}, True),
        ("1.35", "1.37", {"workloadRef": {"name": "w", "podGroup": "g"}}, False),
    ],
)
def test_protobuf_skips_the_fields_of_other_versions(writer: str, reader: str, spec: Object, is_kept: bool):
    with using_features(find_features(writer)):
        encoded = encode_message("core.v1.PodSpec", spec)
    with using_features(find_features(reader)):
        assert decode_message("core.v1.PodSpec", encoded) == (spec if is_kept else {})


async def test_stored_objects_have_no_fields_of_disabled_features_or_newer_versions():
    async with serving("1.35") as server:
        client = connect(server)
        pod = await client.create("pods", builders.pod(workloadRef={"name": "w", "podGroup": "g"}))
        csi_node = await client.create("storage.k8s.io/v1/csinodes", {"metadata": {"name": "n"}, "spec": {}})
    assert "workloadRef" not in pod["spec"]
    assert "status" not in csi_node


async def test_the_latest_pod_security_standard_is_that_of_the_version():
    """Since 1.35, the baseline standard allows an unmasked /proc in a user namespace."""
    namespace = {"metadata": {"name": "team", "labels": {"pod-security.kubernetes.io/enforce": "baseline"}}}
    container = builders.container(securityContext={"procMount": "Unmasked"})
    pod = builders.pod(namespace="team", hostUsers=False, containers=[container])

    async def create_pod(version: KubernetesVersion) -> None:
        async with serving(version) as server:
            client = connect(server)
            await client.create("namespaces", namespace)
            await client.create("serviceaccounts", {"metadata": {"name": "default", "namespace": "team"}})
            await client.create("pods", pod)

    await create_pod("1.35")
    with pytest.raises(StatusError, match='violates PodSecurity "baseline:latest": procMount'):
        await create_pod("1.34")


async def test_an_older_server_deletes_the_api_services_of_groups_that_it_lacks():
    async def has_api_service(server: ApiServer) -> bool:
        services, _ = await connect(server).list_all("apiregistration.k8s.io/v1/apiservices")
        return "v1.storagemigration.k8s.io" in [each["metadata"]["name"] for each in services]

    async with AsyncCluster(members=1) as store:
        async with serving("1.37", store) as server:
            assert await has_api_service(server)
        async with serving("1.36", store) as server:
            assert not await has_api_service(server)


def test_the_default_roles_follow_the_features():
    def read_roles(version: str) -> dict[str, set[str]]:
        with using_features(find_features(version)):
            roles = [obj for obj in build_bootstrap_policy() if obj["kind"] == "ClusterRole"]
        return {
            role["metadata"]["name"]: {name for rule in role["rules"] or () for name in rule.get("resources", ())}
            for role in roles
        }

    old, new = read_roles("1.34"), read_roles("1.37")
    assert "system:cluster-trust-bundle-discovery" in new.keys() - old.keys()
    assert new["system:kube-scheduler"] - old["system:kube-scheduler"] == {"devicetaintrules", "resourceclaims/binding"}
    assert old["system:controller:expand-controller"] - new["system:controller:expand-controller"] == {"services"}


@pytest.mark.parametrize(
    ("info", "version"),
    [
        ({"minor": "35+"}, "1.35"),
        ({"minor": "36", "emulationMinor": "34"}, "1.34"),
        ({"minor": "30"}, "1.34"),
        ({"minor": "40"}, "1.37"),
        ({}, None),
    ],
)
def test_components_take_the_version_that_is_nearest_to_the_servers(info: Object, version: str | None):
    assert nearest_version(info) == version
