"""What the settings with the flags of kube-apiserver change. The messages are those of kube-apiserver 1.34.3."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from typing import Any

import pytest

from apiserver import AccessConfig, ApiServerConfig, Client, StatusError, User
from apiserver.server import ApiServer
from kvcluster import AsyncCluster
from kvcluster.client.namespace import Relocated
from tests.apiserver.server.assembly.conftest import call_over_socket
from tests.helpers import builders

OWNERS = "OwnerReferencesPermissionEnforcement"
RBAC = "rbac.authorization.k8s.io/v1"


@asynccontextmanager
async def serving(**settings: Any) -> AsyncIterator[tuple[ApiServer, Client]]:
    async with AsyncCluster(members=1) as store:
        server = ApiServer(ApiServerConfig(**settings), store.client())
        await server.start()
        try:
            yield server, Client(server.in_process_transport())
        finally:
            await server.stop()


def pod_with(name: str = "p", **container: Any) -> dict[str, Any]:
    return builders.pod(name, containers=[{"name": "c", "image": "i:1", **container}])


async def test_privileged_containers_can_be_forbidden_beside_a_server_that_allows_them():
    template = {
        "metadata": {"name": "t", "namespace": "default"},
        "template": pod_with(securityContext={"privileged": True}),
    }
    async with serving() as (_, allowing), serving(allow_privileged=False) as (_, forbidding):
        await allowing.create("podtemplates", template)
        with pytest.raises(StatusError, match=r"securityContext\.privileged: Forbidden: disallowed by cluster policy"):
            await forbidding.create("podtemplates", template)
        with pytest.raises(
            StatusError, match="spec: Forbidden: hostProcess containers are disallowed by cluster policy"
        ):
            await forbidding.create("pods", pod_with(securityContext={"windowsOptions": {"hostProcess": True}}))


async def test_the_initial_objects_follow_the_settings():
    async with serving(creates_default_accounts=False, advertise_address="192.0.2.7") as (server, client):
        assert (await client.list("serviceaccounts"))["items"] == []
        endpoints = await client.get("endpoints", "kubernetes", "default")
        assert endpoints["subsets"][0]["addresses"] == [{"ip": "192.0.2.7"}]
        assert server.url.startswith("http://127.0.0.1:")
    async with serving(endpoint_reconciler="none") as (_, client):
        assert (await client.list("endpoints"))["items"] == []


async def test_the_log_of_an_unscheduled_pod_has_no_content():
    async with serving() as (server, client):
        await client.create("pods", builders.pod("p"))
        response = await server.in_process_transport().request("GET", "/api/v1/namespaces/default/pods/p/log")
        assert response.status == 204


async def test_servers_with_different_prefixes_share_a_store():
    async with AsyncCluster(members=1) as store:
        kv = store.client()
        servers = [ApiServer(ApiServerConfig(), each) for each in (kv, Relocated(kv, b"/registry", b"/other"))]
        for server in servers:
            await server.start()
        default, other = (Client(server.in_process_transport()) for server in servers)
        await other.create("pods", builders.pod("p"))
        assert (await kv.get(b"/other/pods/default/p")).kv is not None
        assert len((await other.list("pods"))["items"]) == 1
        assert (await default.list("pods"))["items"] == []
        for server in servers:
            await server.stop()


@pytest.mark.parametrize(
    ("enabled", "disabled", "error"),
    [
        (("Nonsense",), (), 'enable-admission-plugins plugin "Nonsense" is unknown'),
        ((), ("RoleEscalation",), 'disable-admission-plugins plugin "RoleEscalation" is unknown'),
        ((), ("PolicyParameters",), 'disable-admission-plugins plugin "PolicyParameters" is unknown'),
        ((), ("Nonsense",), 'disable-admission-plugins plugin "Nonsense" is unknown'),
        (
            ("Priority",),
            ("Priority",),
            r"\[Priority\] in enable-admission-plugins and disable-admission-plugins overlapped",
        ),
        (("EventRateLimit",), (), '"EventRateLimit" is not implemented'),
    ],
)
async def test_invalid_plugin_names_are_rejected(enabled: tuple[str, ...], disabled: tuple[str, ...], error: str):
    with pytest.raises(ValueError, match=error):
        async with serving(enabled_admission=enabled, disabled_admission=disabled):
            pass


async def test_optional_plugins_change_and_deny_objects():
    enabled = (
        "AlwaysPullImages", "DenyServiceExternalIPs", "ExtendedResourceToleration", "LimitPodHardAntiAffinityTopology",
        "NamespaceExists", "PodSecurity",
    )  # fmt: skip
    disabled = ("NamespaceLifecycle", "CertificateApproval", "EventRateLimit")
    async with serving(enabled_admission=enabled, disabled_admission=disabled, not_ready_toleration_s=7) as (_, client):
        spec = (await client.create("pods", pod_with(resources={"limits": {"example.com/gpu": "1"}})))["spec"]
        assert spec["containers"][0]["imagePullPolicy"] == "Always"
        assert [(each["key"], each.get("tolerationSeconds")) for each in spec["tolerations"]] == [
            ("node.kubernetes.io/not-ready", 7),
            ("node.kubernetes.io/unreachable", 300),
            ("example.com/gpu", None),
        ]
        terms = {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "zone"}]}
        with pytest.raises(StatusError, match="has TopologyKey zone but only key"):
            await client.create("pods", builders.pod("q", affinity={"podAntiAffinity": terms}))
        service = {"ports": [{"port": 80}], "externalIPs": ["192.0.2.1"]}
        with pytest.raises(StatusError, match="Use of external IPs is denied by admission control"):
            await client.create("services", {"metadata": {"name": "s", "namespace": "default"}, "spec": service})
        with pytest.raises(StatusError, match='namespaces "missing" not found'):
            await client.create("configmaps", {"metadata": {"name": "c", "namespace": "missing"}})


def owned(name: str, owner: str, kind: str = "Secret", *, blocks: bool = False) -> dict[str, Any]:
    reference = {"apiVersion": "v1", "kind": kind, "name": owner, "uid": "1", "blockOwnerDeletion": blocks}
    return {"metadata": {"name": name, "namespace": "default", "ownerReferences": [reference]}}


async def test_owner_references_need_permissions():
    access = AccessConfig(authorization_modes=("RBAC",))
    async with serving(access=access, enabled_admission=(OWNERS,)) as (server, admin):
        rules = [
            {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["create", "update"]},
            {"apiGroups": [""], "resources": ["secrets/finalizers"], "resourceNames": ["own"], "verbs": ["update"]},
        ]
        metadata = {"name": "operator", "namespace": "default"}
        await admin.create(f"{RBAC}/roles", {"metadata": metadata, "rules": rules})
        binding = {"roleRef": {"kind": "Role", "name": "operator"}, "subjects": [{"kind": "User", "name": "operator"}]}
        await admin.create(f"{RBAC}/rolebindings", {"metadata": metadata, **binding})
        operator = Client(server.in_process_transport(User("operator")))

        await operator.create("configmaps", owned("plain", "foreign"))
        await operator.create("configmaps", owned("blocking", "own", blocks=True))
        with pytest.raises(StatusError, match="refers to a resource you can't set finalizers on: , <nil>"):
            await operator.create("configmaps", owned("denied", "foreign", blocks=True))
        with pytest.raises(StatusError, match='no matches for kind "Unknown" in version "v1"'):
            await operator.create("configmaps", owned("unknown", "own", "Unknown", blocks=True))
        await admin.create("configmaps", owned("unknown", "own", "Unknown", blocks=True))

        await operator.update("configmaps", {**owned("unknown", "own", "Unknown", blocks=True), "data": {"a": "b"}})
        with pytest.raises(StatusError, match="cannot set an ownerRef on a resource you can't delete"):
            await operator.update("configmaps", owned("plain", "other"))


@pytest.mark.parametrize(
    ("plugin", "known_in", "unknown_in"),
    [
        ("NodeDeclaredFeatureValidator", "1.35", "1.34"),
        ("PodResizeValidator", "1.36", "1.35"),
        ("JobValidation", "1.36", "1.37"),
    ],
)
async def test_a_plugin_of_another_version_is_unknown(plugin: str, known_in: str, unknown_in: str):
    async with serving(version=known_in, enabled_admission=(plugin,)):
        pass
    with pytest.raises(ValueError, match=f'disable-admission-plugins plugin "{plugin}" is unknown'):
        async with serving(version=unknown_in, disabled_admission=(plugin,)):
            pass


@pytest.mark.parametrize(
    ("version", "expectation"),
    [("1.35", nullcontext()), ("1.36", pytest.raises(StatusError, match="enough allocatable"))],
)
async def test_a_plugin_runs_only_in_the_versions_that_have_it(version: str, expectation: Any):
    async with serving(version=version, disabled_admission=("ServiceAccount",)) as (_, client):
        await client.create("nodes", {"metadata": {"name": "n"}, "status": {"allocatable": {"cpu": "2"}}})
        await client.create("pods", builders.pod("p", nodeName="n", containers=builders.requesting(cpu="1")))
        resized = {"spec": {"containers": builders.requesting(cpu="3")}}
        with expectation:
            await client.patch("pods", "p", resized, "default", subresource="resize", patch_type="strategic")


@pytest.mark.parametrize(("is_enabled", "code"), [(True, 201), (False, 401)])
async def test_bootstrap_tokens_authenticate_only_if_they_are_enabled(is_enabled: bool, code: int):
    access = AccessConfig(authorization_modes=("Node", "RBAC"), bootstrap_token_auth=is_enabled)
    data = {"token-id": "abcdef", "token-secret": "0123456789abcdef", "usage-bootstrap-authentication": "true"}
    metadata = {"name": "bootstrap-token-abcdef", "namespace": "kube-system"}
    async with serving(access=access) as (server, client):
        await client.create(
            "secrets", {"metadata": metadata, "type": "bootstrap.kubernetes.io/token", "stringData": data}
        )
        path = "/apis/authentication.k8s.io/v1/selfsubjectreviews"
        status, review = await call_over_socket(server, "POST", path, {}, token="abcdef.0123456789abcdef")
    assert status == code
    assert not is_enabled or review["status"]["userInfo"]["username"] == "system:bootstrap:abcdef"
