"""Authorization by roles (RBAC): permissions, granting permissions to others, impersonation, and error messages."""

from __future__ import annotations

import asyncio

import pytest

from apiserver.config import AccessConfig
from apiserver.server.auth import ADMIN_USER, ANONYMOUS_USER, User
from tests.apiserver.server.assembly.conftest import call
from tests.helpers.waiting import WAIT_S

RBAC = AccessConfig(authorization_modes=("RBAC",))
GROUP = "/apis/rbac.authorization.k8s.io/v1"
ADA = User("ada", groups=("dev", "system:authenticated"))
PODS = "/api/v1/namespaces/default/pods"


def role(name, *rules):
    return {"metadata": {"name": name}, "rules": list(rules)}


def binding(name, kind, role_name, *users):
    reference = {"apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": role_name}
    subjects = [{"kind": "User", "apiGroup": "rbac.authorization.k8s.io", "name": user} for user in users]
    return {"metadata": {"name": name}, "roleRef": reference, "subjects": subjects}


def rule(verbs, group, resources, **more):
    return {"verbs": verbs, "apiGroups": [group], "resources": resources, **more}


@pytest.fixture
async def server(start):
    return await start(RBAC)


async def create(server, path, obj):
    status, created = await call(server, ADMIN_USER, "POST", f"{GROUP}/{path}", obj)
    assert status == 201, created
    await update_caches(server)


async def update_caches(server):
    """Waits until the watch caches contain all writes so far, as consistent reads do."""
    for plural in ("roles", "clusterroles", "rolebindings", "clusterrolebindings"):
        await server.registry.list(server.registry.catalog.find("rbac.authorization.k8s.io", "v1", plural))


async def test_a_new_cluster_has_the_roles_of_kubernetes(server):
    status, obj = await call(server, ADMIN_USER, "GET", f"{GROUP}/clusterroles/system:kube-scheduler")
    assert status == 200
    assert obj["metadata"]["labels"] == {"kubernetes.io/bootstrapping": "rbac-defaults"}
    status, obj = await call(server, ADMIN_USER, "GET", f"{GROUP}/clusterroles")
    names = {role["metadata"]["name"] for role in obj["items"]}
    assert len(names) == 73
    since_1_37 = (
        "podcertificaterequestcleaner",
        "kube-apiserver-serving-clustertrustbundle-publisher",
        "storage-version-migrator-controller",
    )
    assert {f"system:controller:{name}" for name in since_1_37} <= names


async def test_the_author_of_a_policy_must_be_allowed_to_read_its_parameters(server):
    admission = "admissionregistration.k8s.io"
    await create(server, "clusterroles", role("a", rule(["*"], admission, ["*"]), rule(["get"], "", ["configmaps"])))
    await create(server, "clusterrolebindings", binding("a", "ClusterRole", "a", "ada"))
    path = f"/apis/{admission}/v1/validatingadmission"
    match = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
    spec = {"matchConstraints": {"resourceRules": [match]}, "validations": [{"expression": "true"}]}
    reference = {"name": "a", "parameterNotFoundAction": "Deny"}
    for kind, code in (("ConfigMap", 201), ("Secret", 422), ("Unknown", 422)):
        metadata = {"name": kind.lower()}
        policy = {"metadata": metadata, "spec": spec | {"paramKind": {"apiVersion": "v1", "kind": kind}}}
        assert (await call(server, ADA, "POST", f"{path}policies?dryRun=All", policy))[0] == code
        assert (await call(server, ADMIN_USER, "POST", f"{path}policies", policy))[0] == 201
        bound = {"policyName": kind.lower(), "paramRef": reference, "validationActions": ["Deny"]}
        status, _ = await call(server, ADA, "POST", f"{path}policybindings", {"metadata": metadata, "spec": bound})
        assert status == code


async def test_errors_name_the_missing_permission(server):
    status, obj = await call(server, ADA, "GET", PODS)
    assert (status, obj["reason"], obj["details"]) == (403, "Forbidden", {"kind": "pods"})
    scope = 'in API group "" in the namespace "default"'
    assert obj["message"] == f'pods is forbidden: User "ada" cannot list resource "pods" {scope}'
    status, obj = await call(server, ADA, "GET", "/api/v1/namespaces/default")
    assert obj["message"] == f'namespaces "default" is forbidden: User "ada" cannot get resource "namespaces" {scope}'
    status, obj = await call(server, ADA, "GET", "/metrics")
    assert (status, obj["message"]) == (403, 'forbidden: User "ada" cannot get path "/metrics"')
    status, obj = await call(server, ANONYMOUS_USER, "GET", "/api")
    assert obj["message"] == 'forbidden: User "system:anonymous" cannot get path "/api"'
    status, _ = await call(server, ADA, "GET", "/api")
    assert status == 200


async def test_a_role_binding_grants_permissions_in_its_namespace(server):
    await create(server, "namespaces/default/roles", role("reader", rule(["get", "list"], "", ["pods"])))
    await create(server, "namespaces/default/rolebindings", binding("b", "Role", "reader", "ada"))
    assert (await call(server, ADA, "GET", PODS))[0] == 200
    assert (await call(server, ADA, "GET", f"{PODS}?watch=1&timeoutSeconds=1"))[0] == 403
    assert (await call(server, ADA, "GET", "/api/v1/namespaces/kube-system/pods"))[0] == 403
    assert (await call(server, ADA, "GET", "/api/v1/pods"))[0] == 403
    await call(server, ADMIN_USER, "DELETE", f"{GROUP}/namespaces/default/rolebindings/b")
    await update_caches(server)
    assert (await call(server, ADA, "GET", PODS))[0] == 403


async def test_rules_with_names_allow_lists_that_select_the_name(server):
    rules = rule(["get", "list", "watch"], "", ["configmaps"], resourceNames=["mine"])
    await create(server, "clusterroles", role("mine", rules))
    await create(server, "clusterrolebindings", binding("b", "ClusterRole", "mine", "ada"))
    path = "/api/v1/namespaces/default/configmaps"
    assert (await call(server, ADA, "GET", path))[0] == 403
    assert (await call(server, ADA, "GET", f"{path}?fieldSelector=metadata.name=mine"))[0] == 200
    assert (await call(server, ADA, "GET", f"{path}/mine"))[0] == 404


async def test_users_can_only_grant_permissions_that_they_have(server):
    await create(server, "clusterroles", role("role-maker", rule(["create", "update"], "rbac.authorization.k8s.io",
               ["roles", "rolebindings", "clusterroles"]), rule(["get"], "", ["pods"])))  # fmt: skip
    await create(server, "clusterrolebindings", binding("b", "ClusterRole", "role-maker", "ada"))
    roles = f"{GROUP}/namespaces/default/roles"
    status, _ = await call(server, ADA, "POST", roles, role("mine", rule(["get"], "", ["pods"])))
    assert status == 201
    status, obj = await call(server, ADA, "POST", roles, role("more", rule(["get", "list"], "", ["pods", "secrets"])))
    assert status == 403
    assert obj["message"] == (
        'roles.rbac.authorization.k8s.io "more" is forbidden: user "ada" (groups=["dev" "system:authenticated"]) is '
        "attempting to grant RBAC permissions not currently held:\n"
        '{APIGroups:[""], Resources:["pods"], Verbs:["list"]}\n'
        '{APIGroups:[""], Resources:["secrets"], Verbs:["get" "list"]}'
    )
    bindings = f"{GROUP}/namespaces/default/rolebindings"
    assert (await call(server, ADA, "POST", bindings, binding("x", "Role", "mine", "eve")))[0] == 201
    status, obj = await call(server, ADA, "POST", bindings, binding("y", "ClusterRole", "cluster-admin", "ada"))
    assert status == 403
    assert '{APIGroups:["*"], Resources:["*"], Verbs:["*"]}' in obj["message"]
    status, obj = await call(server, ADA, "POST", bindings, binding("z", "ClusterRole", "gone", "ada"))
    assert (status, obj["message"]) == (404, 'rolebindings.rbac.authorization.k8s.io "gone" not found')
    aggregated = {**role("all"), "aggregationRule": {"clusterRoleSelectors": [{"matchLabels": {"a": "b"}}]}}
    status, obj = await call(server, ADA, "POST", f"{GROUP}/clusterroles", aggregated)
    assert (status, obj["message"]) == (
        403,
        'clusterroles.rbac.authorization.k8s.io "all" is forbidden: must have cluster-admin privileges to use the '
        "aggregationRule",
    )


async def test_an_invalid_binding_does_not_show_the_rules_of_a_namespaced_role(server):
    """The check for escalation comes before validation, which rejects the kind and the name of this reference."""
    await create(server, "clusterroles", role("binder", rule(["create"], "rbac.authorization.k8s.io", ["*"])))
    await create(server, "clusterrolebindings", binding("b", "ClusterRole", "binder", "ada"))
    await create(server, "namespaces/default/roles", role("hidden", rule(["get"], "", ["secrets"])))
    invalid = binding("x", "Role", "default/hidden", "ada")
    status, obj = await call(server, ADA, "POST", f"{GROUP}/clusterrolebindings", invalid)
    assert (status, obj["message"]) == (400, "Namespace parameter required.")


async def test_a_label_that_adds_rules_to_other_roles_needs_these_rules(server):
    """With the label, everybody with the role `view` would get the rules of cluster-admin."""
    await create(
        server, "clusterroles", role("labeller", rule(["patch"], "rbac.authorization.k8s.io", ["clusterroles"]))
    )
    await create(server, "clusterrolebindings", binding("b", "ClusterRole", "labeller", "ada"))
    merge = {"Content_Type": "application/merge-patch+json"}
    labels = {"metadata": {"labels": {"rbac.authorization.k8s.io/aggregate-to-view": "true"}}}
    status, obj = await call(server, ADA, "PATCH", f"{GROUP}/clusterroles/cluster-admin", labels, **merge)
    assert (status, "not currently held" in obj["message"]) == (403, True)
    assert (await call(server, ADA, "PATCH", f"{GROUP}/clusterroles/labeller", labels, **merge))[0] == 200
    status, _ = await call(server, ADA, "PATCH", f"{GROUP}/clusterroles/view", {"aggregationRule": None}, **merge)
    assert status == 403
    finalizers = {"metadata": {"finalizers": ["example.com/x"]}}
    assert (await call(server, ADA, "PATCH", f"{GROUP}/clusterroles/cluster-admin", finalizers, **merge))[0] == 200


async def test_the_verbs_bind_and_escalate_allow_granting_any_permission(server):
    rbac = "rbac.authorization.k8s.io"
    rules = [rule(["create", "update", "escalate"], rbac, ["roles"]), rule(["create"], rbac, ["rolebindings"]),
             rule(["bind"], rbac, ["clusterroles"], resourceNames=["cluster-admin"])]  # fmt: skip
    await create(server, "clusterroles", role("root", *rules))
    await create(server, "clusterrolebindings", binding("b", "ClusterRole", "root", "ada"))
    # The rule for `escalate` must not have resourceNames: the check for a new role does not know its name.
    status, _ = await call(
        server, ADA, "POST", f"{GROUP}/namespaces/default/roles", role("all", rule(["*"], "*", ["*"]))
    )
    assert status == 201
    bindings = f"{GROUP}/namespaces/default/rolebindings"
    assert (await call(server, ADA, "POST", bindings, binding("y", "ClusterRole", "cluster-admin", "ada")))[0] == 201


async def test_constrained_impersonation_allows_only_the_granted_requests(server):
    identity = {"apiGroups": ["authentication.k8s.io"], "resources": ["users"], "verbs": ["impersonate:user-info"]}
    action = {"apiGroups": [""], "resources": ["pods"], "verbs": ["impersonate-on:user-info:list"]}
    await create(server, "clusterroles", role("deputy", identity, action))
    await create(server, "clusterrolebindings", binding("deputy", "ClusterRole", "deputy", "ada"))
    await create(server, "clusterrolebindings", binding("root", "ClusterRole", "cluster-admin", "root"))
    assert (await call(server, ADA, "GET", PODS, Impersonate_User="root"))[0] == 200
    assert (await call(server, ADA, "GET", PODS, Impersonate_User="nobody"))[0] == 403
    assert (await call(server, ADA, "DELETE", PODS, Impersonate_User="root"))[0] == 403
    assert (await call(server, ADA, "GET", "/api/v1/secrets", Impersonate_User="root"))[0] == 403


async def test_the_use_of_a_legacy_token_is_recorded_and_a_label_invalidates_it(server):
    default = "/api/v1/namespaces/default"
    account = {"metadata": {"name": "old"}, "secrets": [{"name": "old"}]}
    _, account = await call(server, ADMIN_USER, "POST", f"{default}/serviceaccounts", account)
    token = server.sign_account_token(account, "old")
    secret = {"metadata": {"name": "old"}, "stringData": {"token": token}}
    await call(server, ADMIN_USER, "POST", f"{default}/secrets", secret)
    anonymous, bearer = server.in_process_transport(ANONYMOUS_USER), [("Authorization", f"Bearer {token}")]

    response = await anonymous.request("GET", "/api", headers=bearer)
    assert response.status == 200
    assert "instead of auto-generated secret-based tokens" in str(response.headers)
    metadata = (await call(server, ADMIN_USER, "GET", f"{default}/secrets/old"))[1]["metadata"]
    assert metadata["labels"]["kubernetes.io/legacy-token-last-used"] >= metadata["creationTimestamp"][:10]

    secret["metadata"]["labels"] = {"kubernetes.io/legacy-token-invalid-since": "2020-01-01"}
    await call(server, ADMIN_USER, "PUT", f"{default}/secrets/old", secret)
    await call(server, ADMIN_USER, "GET", f"{default}/secrets")  # waits for the watch cache
    assert (await anonymous.request("GET", "/api", headers=bearer)).status == 401


async def test_impersonation_needs_permission(server):
    status, obj = await call(server, ADA, "GET", PODS, Impersonate_User="root")
    assert status == 403
    assert obj["message"] == (
        'pods is forbidden: User "ada" cannot impersonate-on:user-info:list resource "pods" in API group "" in the '
        'namespace "default"'
    )
    path = "/apis/authentication.k8s.io/v1/selfsubjectreviews"
    status, obj = await call(server, ADMIN_USER, "POST", path, {}, Impersonate_User="ada", Impersonate_Group="dev")
    assert obj["status"]["userInfo"] == {"username": "ada", "groups": ["dev", "system:authenticated"]}
    assert (await call(server, ADMIN_USER, "GET", PODS, Impersonate_User="ada"))[0] == 403
    assert (await call(server, ADMIN_USER, "GET", PODS, Impersonate_Extra_scopes="view"))[0] == 400, (
        "Impersonate-Extra without a user must be rejected"
    )


async def test_access_reviews_name_the_binding_that_allows_the_request(server):
    await create(server, "clusterroles", role("reader", rule(["get"], "", ["pods"])))
    await create(server, "clusterrolebindings", binding("readers", "ClusterRole", "reader", "ada"))
    spec = {"resourceAttributes": {"verb": "get", "resource": "pods", "namespace": "default"}}
    path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
    _, obj = await call(server, ADA, "POST", path, {"spec": spec})
    reason = 'RBAC: allowed by ClusterRoleBinding "readers" of ClusterRole "reader" to User "ada"'
    assert obj["status"] == {"allowed": True, "reason": reason}
    spec["resourceAttributes"]["verb"] = "delete"
    _, obj = await call(server, ADA, "POST", path, {"spec": spec})
    assert obj["status"] == {"allowed": False}
    path = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews"
    _, obj = await call(server, ADA, "POST", path, {"spec": {"namespace": "default"}})
    assert {"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]} in obj["status"]["resourceRules"]
    assert obj["status"]["incomplete"] is False
    others = {"spec": {"user": "ada", "resourceAttributes": {"verb": "get", "resource": "pods"}}}
    path = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
    assert (await call(server, ADA, "POST", path, others))[0] == 403
    _, obj = await call(server, ADMIN_USER, "POST", path, others)
    assert obj["status"]["allowed"] is True


@pytest.mark.integration
async def test_a_second_server_does_not_rewrite_the_roles(server, start):
    _, before = await call(server, ADMIN_USER, "GET", f"{GROUP}/clusterroles")
    second = await start(RBAC, beside=server)
    _, after = await call(second, ADMIN_USER, "GET", f"{GROUP}/clusterroles")
    versions = [[obj["metadata"]["resourceVersion"] for obj in each["items"]] for each in (before, after)]
    assert versions[0] == versions[1]


async def test_creating_by_update_or_apply_needs_permission_to_create(server):
    await create(server, "clusterroles", role("changer", rule(["update", "patch"], "", ["configmaps", "events"]),
               rule(["update"], "coordination.k8s.io", ["leases"])))  # fmt: skip
    await create(server, "clusterrolebindings", binding("b", "ClusterRole", "changer", "ada"))
    lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "l"}, "spec": {}}
    path = "/apis/coordination.k8s.io/v1/namespaces/default/leases/l"
    status, obj = await call(server, ADA, "PUT", path, lease)
    assert status == 403
    assert obj["message"] == (
        'leases.coordination.k8s.io "l" is forbidden: User "ada" cannot create resource "leases" in API group '
        '"coordination.k8s.io" in the namespace "default"'
    )
    config = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": {"a": "b"}}
    applied = {"Content_Type": "application/apply-patch+yaml"}
    path = "/api/v1/namespaces/default/configmaps/c?fieldManager=x"
    assert (await call(server, ADA, "PATCH", path, config, **applied))[0] == 403
    assert (await call(server, ADMIN_USER, "PATCH", path, config, **applied))[0] == 201
    config["data"] = {"a": "c"}
    assert (await call(server, ADA, "PATCH", f"{path}&force=true", config, **applied))[0] == 200


async def test_a_superuser_creates_an_object_by_apply_with_any_authorizer(start):
    server = await start(AccessConfig(authorization_modes=("AlwaysDeny",)))
    config = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}}
    path = "/api/v1/namespaces/default/configmaps/c?fieldManager=x"
    status, _ = await call(server, ADMIN_USER, "PATCH", path, config, Content_Type="application/apply-patch+yaml")
    assert status == 201


async def test_the_owner_of_a_namespace_cannot_change_the_addresses_of_the_api_server(server):
    """They may be loopback addresses, and lead through the proxy to other processes on the host."""
    await create(server, "namespaces/default/roles", role("owner", rule(["*"], "*", ["*"])))
    await create(server, "namespaces/default/rolebindings", binding("b", "Role", "owner", "ada"))
    merge = {"Content_Type": "application/merge-patch+json"}
    port = {"name": "http", "port": 2379, "protocol": "TCP"}
    addresses = {"addresses": [{"ip": "127.0.0.1"}], "ports": [port]}
    for path, change in (
        ("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes", {"ports": [port]}),
        ("/api/v1/namespaces/default/endpoints/kubernetes", {"subsets": [addresses]}),
    ):
        assert (await call(server, ADA, "PATCH", path, change, **merge))[0] == 403
        assert (await call(server, ADA, "PATCH", path, {"metadata": {"labels": {"a": "b"}}}, **merge))[0] == 200
        assert (await call(server, ADMIN_USER, "PATCH", path, change, **merge))[0] == 200


async def test_commands_through_the_proxy_of_a_node_need_permission_to_create(server):
    """A kubelet runs a command for a GET request that upgrades the connection."""
    await create(server, "clusterroles", role("reader", rule(["get"], "", ["nodes/proxy"])))
    await create(server, "clusterrolebindings", binding("b", "ClusterRole", "reader", "ada"))
    path = "/api/v1/nodes/n/proxy/exec/default/p/c?command=id&output=1"
    assert (await call(server, ADA, "GET", path))[0] == 404
    assert (await call(server, ADA, "GET", path, Upgrade="websocket"))[0] == 403


async def test_deprecated_watch_paths_support_only_get(server):
    await create(server, "clusterroles", role("watcher", rule(["watch"], "", ["configmaps"])))
    await create(server, "clusterrolebindings", binding("b", "ClusterRole", "watcher", "ada"))
    path = "/api/v1/watch/namespaces/default/configmaps"
    for method, body in (("DELETE", None), ("POST", {"metadata": {"name": "x"}})):
        status, obj = await call(server, ADA, method, path, body)
        assert (status, obj["reason"]) == (405, "MethodNotAllowed")


async def test_every_value_of_the_watch_parameter_needs_permission_to_watch(server):
    await create(server, "clusterroles", role("lister", rule(["list"], "", ["configmaps"])))
    await create(server, "clusterrolebindings", binding("b", "ClusterRole", "lister", "ada"))
    path = "/api/v1/namespaces/default/configmaps"
    assert (await call(server, ADA, "GET", path))[0] == 200
    for text in ("1", "true", "T", "yes"):
        assert (await call(server, ADA, "GET", f"{path}?watch={text}"))[0] == 403


async def test_authorization_continues_while_the_store_watch_is_lost(server):
    await create(server, "clusterroles", role("reader", rule(["list"], "", ["pods"])))
    await create(server, "clusterrolebindings", binding("readers", "ClusterRole", "reader", "ada"))
    assert (await call(server, ADA, "GET", PODS))[0] == 200
    for plural in ("roles", "clusterroles", "rolebindings", "clusterrolebindings"):
        cache = await server.registry.cache(server.registry.catalog.find("rbac.authorization.k8s.io", "v1", plural))
        cache.reset()
    assert (await call(server, ADA, "GET", PODS))[0] == 200, "the last known roles must be used"
    await create(server, "namespaces/default/rolebindings", binding("b", "ClusterRole", "reader", "eve"))
    eve = User("eve", groups=("system:authenticated",))
    assert (await call(server, eve, "GET", PODS))[0] == 200, "a binding created after the loss is missing"
    await call(server, ADMIN_USER, "DELETE", f"{GROUP}/clusterrolebindings/readers")
    await update_caches(server)
    assert (await call(server, ADA, "GET", PODS))[0] == 403


async def test_a_binding_deleted_before_the_loss_of_the_watch_no_longer_applies(server):
    await create(server, "clusterroles", role("reader", rule(["list"], "", ["pods"])))
    await create(server, "clusterrolebindings", binding("readers", "ClusterRole", "reader", "ada"))
    assert (await call(server, ADA, "GET", PODS))[0] == 200
    await call(server, ADMIN_USER, "DELETE", f"{GROUP}/clusterrolebindings/readers")
    await update_caches(server)
    bindings = server.registry.catalog.find("rbac.authorization.k8s.io", "v1", "clusterrolebindings")
    cache = await server.registry.cache(bindings)
    cache.reset()  # before the first authorization without the binding
    async with asyncio.timeout(WAIT_S):  # the first request starts a new list
        while (await call(server, ADA, "GET", PODS))[0] != 403:  # noqa: ASYNC110
            await asyncio.sleep(0)


async def test_roles_written_by_another_server_take_effect(server, start):
    second = await start(RBAC, beside=server)
    await create(server, "clusterroles", role("reader", rule(["list"], "", ["pods"])))
    await create(server, "clusterrolebindings", binding("readers", "ClusterRole", "reader", "ada"))
    await update_caches(second)
    assert (await call(second, ADA, "GET", PODS))[0] == 200


async def test_the_owner_of_a_namespace_cannot_reach_another_one_through_its_path(server):
    await create(server, "namespaces/default/roles", role("owner", rule(["*"], "*", ["*"])))
    await create(server, "namespaces/default/rolebindings", binding("owners", "Role", "owner", "ada"))
    for method in ("GET", "DELETE"):
        status, _ = await call(server, ADA, method, "/api/v1/namespaces/default/namespaces/kube-node-lease")
        assert status == 404
    assert (await call(server, ADA, "GET", "/api/v1/namespaces/default/namespaces"))[0] == 404
    assert (await call(server, ADA, "GET", "/api/v1/namespaces/default"))[0] == 200
    assert (await call(server, ADMIN_USER, "GET", "/api/v1/namespaces/kube-node-lease"))[1]["metadata"].get(
        "deletionTimestamp"
    ) is None
