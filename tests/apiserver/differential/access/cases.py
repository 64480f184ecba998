"""Requests for which a server may ask its authorizer further questions. Writes are dry runs, so they share objects."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import product
from typing import Any, NamedTuple

from apiserver.objects.meta import Object, merge_patch
from kvcluster.support.security.pki import make_ca
from tests.apiserver.server.assembly.test_certificates import certificate, signing_request, with_condition
from tests.helpers import builders

ADMIN, USER, KUBELET = "admin", "ada", "system:node:n1"
ADMISSION, RBAC = "admissionregistration.k8s.io", "rbac.authorization.k8s.io"
DEFAULT = "/api/v1/namespaces/default"
LABELED = {"metadata": {"labels": {"a": "b"}}}
FINALIZED = {"metadata": {"finalizers": ["example.com/hold"]}}
MISLABELED = {"metadata": {"labels": {"a": "b" * 64}}}


class Case(NamedTuple):
    """A request. One without a name creates an object for later cases. $UID is the UID of the last such object."""

    name: str
    method: str
    path: str
    body: Any = None
    headers: tuple[tuple[str, str], ...] = ()
    user: str = USER


def list_cases() -> Iterator[Case]:
    for subject in (_ordinary_objects, _policies, _roles, _signers, _owners, _pods, _impersonation, _expressions):
        yield from subject()


def _object(api_version: str, kind: str, **fields: Any) -> Object:
    return {"apiVersion": api_version, "kind": kind, **fields}


def _named(obj: Object, name: str) -> Object:
    return merge_patch(obj, {"metadata": {"name": name}})


def _store(path: str, obj: Object, name: str) -> Case:
    return Case("", "POST", path, _named(obj, name), user=ADMIN)


def _apply(name: str, path: str, obj: Object) -> Case:
    headers = (("Content-Type", "application/apply-patch+yaml"),)
    return Case(f"{name}: apply", "PATCH", f"{path}?dryRun=All&fieldManager=test&force=true", obj, headers)


def _patch(name: str, path: str, patch: Object) -> Case:
    headers = (("Content-Type", "application/merge-patch+json"),)
    return Case(f"{name}: patch", "PATCH", f"{path}?dryRun=All", patch, headers)


def _creates(name: str, path: str, obj: Object) -> Iterator[Case]:
    obj = _named(obj, "new")
    yield Case(f"{name}: post", "POST", f"{path}?dryRun=All", obj)
    yield Case(f"{name}: put", "PUT", f"{path}/new?dryRun=All", obj)
    yield _apply(name, f"{path}/new", obj)


def _writes(name: str, path: str, obj: Object, **changes: Object) -> Iterator[Case]:
    """Yields each way to create an object and its changed forms, and to make these changes to a stored one."""
    stored = name.lower()
    yield _store(path, obj, stored)
    yield Case(f"{name}: administrator", "POST", f"{path}?dryRun=All", _named(obj, "new"), user=ADMIN)
    yield Case(f"{name}: existing", "POST", f"{path}?dryRun=All", _named(obj, stored))
    yield Case(f"{name}: delete", "DELETE", f"{path}/{stored}?dryRun=All")
    yield _patch(f"{name}, labeled", f"{path}/{stored}", LABELED)
    yield _patch(f"{name}, finalized", f"{path}/{stored}", FINALIZED)
    for change, patch in {"same": {}, "mislabeled": MISLABELED, **changes}.items():
        yield from _creates(f"{name}, new, {change}", path, merge_patch(obj, patch))
        yield _patch(f"{name}, {change}", f"{path}/{stored}", patch)
    yield _apply(f"{name}, labeled", f"{path}/{stored}", _named(merge_patch(obj, LABELED), stored))


def _ordinary_objects() -> Iterator[Case]:
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    names = {"plural": "widgets", "kind": "Widget"}
    spec = {"group": "example.com", "scope": "Cluster", "names": names, "versions": [version]}
    yield _store("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", {"spec": spec}, "widgets.example.com")
    for path, obj in (
        (f"{DEFAULT}/configmaps", _object("v1", "ConfigMap")),
        (f"{DEFAULT}/endpoints", _object("v1", "Endpoints")),
        (f"{DEFAULT}/limitranges", _object("v1", "LimitRange")),
        (f"{DEFAULT}/events", _object("v1", "Event", involvedObject={"namespace": "default"})),
        (f"{DEFAULT}/services", _object("v1", "Service", spec={"clusterIP": "None"})),
        ("/api/v1/namespaces", _object("v1", "Namespace")),
        ("/api/v1/nodes", _object("v1", "Node")),
        ("/apis/coordination.k8s.io/v1/namespaces/default/leases", _object("coordination.k8s.io/v1", "Lease")),
        ("/apis/node.k8s.io/v1/runtimeclasses", _object("node.k8s.io/v1", "RuntimeClass", handler="a")),
        ("/apis/example.com/v1/widgets", _object("example.com/v1", "Widget")),
    ):
        yield from _writes(obj["kind"], path, obj)
    service = _named(_object("v1", "Service", spec={"clusterIP": "None"}), "new")
    yield _apply("missing status", f"{DEFAULT}/services/new/status", service)
    yield Case("missing status: put", "PUT", f"{DEFAULT}/services/new/status?dryRun=All", service)
    yield from _creates("missing namespace", "/api/v1/namespaces/missing/services", service)


def _matching(group: str, plural: str) -> Object:
    rule = {"apiGroups": [group], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": [plural]}
    return {"matchConstraints": {"resourceRules": [rule]}}


def _policies() -> Iterator[Case]:
    mutation = {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": "Object{}"}}
    kinds = {
        "grouped": {"apiVersion": "apps/v1", "kind": "Deployment"},
        "custom": {"apiVersion": "example.com/v1", "kind": "Widget"},
        "unknown": {"apiVersion": "example.org/v1", "kind": "Gadget"},
        "unserved": {"apiVersion": "apps/v9", "kind": "Deployment"},
        "lowercase": {"kind": "secret"},
        "subresource": {"apiVersion": "apps/v1", "kind": "Scale"},
        "none": None,
    }
    for flavor, version, policy_spec, binding_spec in (
        ("Validating", "v1", {"validations": [{"expression": "true"}]}, {"validationActions": ["Deny"]}),
        ("Mutating", "v1beta1", {"reinvocationPolicy": "Never", "mutations": [mutation]}, {}),
    ):
        api_version, kind = f"{ADMISSION}/{version}", f"{flavor}AdmissionPolicy"
        path = f"/apis/{api_version}/{flavor.lower()}admissionpolicies"
        spec = policy_spec | _matching("example.org", "gadgets") | {"paramKind": {"apiVersion": "v1", "kind": "Secret"}}
        policy = _object(api_version, kind, spec=spec)
        changes = {name: {"spec": {"paramKind": parameter_kind}} for name, parameter_kind in kinds.items()}
        yield from _writes(kind, path, policy, **changes)
        for name, change in changes.items():
            yield _store(path, merge_patch(policy, change), name)
        if flavor == "Validating":
            yield _patch(f"{kind}, status", f"{path}/none/status", changes["grouped"])

        reference = {"name": "a", "namespace": "default", "parameterNotFoundAction": "Deny"}
        spec = binding_spec | {"policyName": kind.lower(), "paramRef": reference}
        yield from _writes(
            f"{kind}Binding",
            f"/apis/{api_version}/{kind.lower()}bindings",
            _object(api_version, f"{kind}Binding", spec=spec),
            selector={"spec": {"paramRef": {"name": None, "selector": {"matchLabels": {"a": "b"}}}}},
            any_namespace={"spec": {"paramRef": {"namespace": None}}},
            no_reference={"spec": {"paramRef": None}},
            **{name: {"spec": {"policyName": name}} for name in (*kinds, "missing")},
        )


def _roles() -> Iterator[Case]:
    rules = [{"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"]}]
    aggregated = {"rules": None, "aggregationRule": {"clusterRoleSelectors": [{"matchLabels": {"a": "b"}}]}}
    for kind, scope in (("ClusterRole", ""), ("Role", "/namespaces/default")):
        path = f"/apis/{RBAC}/v1{scope}/{kind.lower()}"
        changes = {} if scope else {"aggregated": aggregated}
        yield from _writes(kind, f"{path}s", _object(f"{RBAC}/v1", kind, rules=rules), empty={"rules": None}, **changes)
        reference = {"apiGroup": RBAC, "kind": kind, "name": kind.lower()}
        yield from _writes(
            f"{kind}Binding",
            f"{path}bindings",
            _object(f"{RBAC}/v1", f"{kind}Binding", roleRef=reference),
            missing={"roleRef": {"name": "missing"}},
            held={"roleRef": {"kind": "ClusterRole", "name": "system:discovery"}},
            role={"roleRef": {"kind": "Role", "name": "role"}},
            unknown_kind={"roleRef": {"kind": "Widget"}},
            unknown_group={"roleRef": {"apiGroup": "example.com"}},
        )


def _signers() -> Iterator[Case]:
    path = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
    request = _object("certificates.k8s.io/v1", "CertificateSigningRequest", **signing_request(signer="example.com/a"))
    yield from _writes("CSR", path, request)
    changes = {condition: with_condition({}, condition) for condition in ("Approved", "Denied", "Failed")}
    changes |= {"labeled": LABELED, "signed": {"status": {"certificate": certificate()}}}
    for subresource, (name, patch) in product(("approval", "status"), changes.items()):
        yield _patch(f"CSR, {subresource}, {name}", f"{path}/csr/{subresource}", patch)

    path, name = "/apis/certificates.k8s.io/v1beta1/clustertrustbundles", "example.com:a:b"
    spec = {"trustBundle": make_ca().certificate.decode()}
    bundle = _object("certificates.k8s.io/v1beta1", "ClusterTrustBundle", spec=spec)
    yield from _creates("bundle without a signer", path, bundle)
    bundle = _named(merge_patch(bundle, {"spec": {"signerName": "example.com/a"}}), name)
    yield Case("bundle: post", "POST", f"{path}?dryRun=All", bundle)
    yield _apply("bundle", f"{path}/{name}", bundle)
    yield _store(path, bundle, name)
    yield _patch("bundle, labeled", f"{path}/{name}", LABELED)
    yield _patch("bundle, finalized", f"{path}/{name}", FINALIZED)


def _owners() -> Iterator[Case]:
    def owned_by(*kinds: str, blocks: bool = True) -> Object:
        owners = [_object(*kind.split(), name="owner", uid=kind, blockOwnerDeletion=blocks) for kind in kinds]
        return {"metadata": {"ownerReferences": owners}}

    changes = {
        "blocking": owned_by("v1 Pod"),
        "two": owned_by("apps/v1 Deployment", "v1 Node"),
        "unknown": owned_by("example.org/v1 Gadget"),
        "orphaned": owned_by(),
    }
    loose = owned_by("v1 Pod", blocks=False)
    yield from _writes("owned-endpoints", f"{DEFAULT}/endpoints", _object("v1", "Endpoints", **loose), **changes)
    yield from _writes("owned-node", "/api/v1/nodes", _object("v1", "Node", **loose), **changes)
    yield _patch("owned status", "/api/v1/nodes/node/status", changes["two"])
    yield _patch("owned namespace", "/api/v1/namespaces/namespace", changes["two"])
    yield from _creates("owned namespace", "/api/v1/namespaces", _object("v1", "Namespace", **changes["blocking"]))
    yield _patch("owned role", f"/apis/{RBAC}/v1/clusterroles/clusterrole", loose)


def _pods() -> Iterator[Case]:
    yield _store(f"{DEFAULT}/serviceaccounts", {}, "default")
    yield _store("/api/v1/nodes", {}, "n1")
    yield _store(f"{DEFAULT}/pods", {"spec": builders.pod_spec()}, "pending")
    yield _store(f"{DEFAULT}/pods", {"spec": builders.pod_spec(nodeName="n1")}, "bound")
    upgrade = (("Connection", "Upgrade"), ("Upgrade", "websocket"))
    for method, path in product(("GET", "POST"), ("exec", "attach", "portforward", "proxy/")):
        yield Case(f"pod, {path}: {method}", method, f"{DEFAULT}/pods/missing/{path}", headers=upgrade)
    yield Case("node proxy", "GET", "/api/v1/nodes/missing/proxy/")
    for subresource, body in (
        ("eviction", _object("policy/v1", "Eviction")),
        ("binding", _object("v1", "Binding", target={"name": "n1"})),
    ):
        yield Case(subresource, "POST", f"{DEFAULT}/pods/pending/{subresource}?dryRun=All", _named(body, "pending"))
    for subresource in ("status", "resize", "ephemeralcontainers"):
        yield _patch(f"pod, {subresource}", f"{DEFAULT}/pods/pending/{subresource}", LABELED)
    yield Case("collection", "DELETE", f"{DEFAULT}/pods?dryRun=All")
    for user, audiences in product((USER, KUBELET), ([], ["storage"])):
        spec = {"audiences": audiences, "boundObjectRef": _object("v1", "Pod", name="bound", uid="$UID")}
        path = f"{DEFAULT}/serviceaccounts/default/token"
        yield Case(f"token, {user}, {audiences}", "POST", path, {"spec": spec}, user=user)


def _impersonation() -> Iterator[Case]:
    details = (("Impersonate-Group", "a"), ("Impersonate-Uid", "7"), ("Impersonate-Extra-Scope", "b"))
    for user in ("bob", "system:serviceaccount:default:default", KUBELET, "system:anonymous"):
        case = _apply(f"as {user}", f"{DEFAULT}/configmaps/new", _named(_object("v1", "ConfigMap"), "new"))
        headers = (*case.headers, ("Impersonate-User", user))
        yield case._replace(headers=headers)
        yield case._replace(name=f"{case.name}, with details", headers=(*headers, *details))


def _expressions() -> Iterator[Case]:
    checks = (
        "authorizer.requestResource.check('use')",
        "authorizer.path('/healthz').check('get')",
        "authorizer.serviceAccount('a', 'b').group('apps').resource('deployments').labelSelector('a=b').check('list')",
    )
    validations = [{"expression": f"{check}.allowed()"} for check in checks]
    path = f"/apis/{ADMISSION}/v1/validatingadmission"
    yield _store(f"{path}policies", {"spec": _matching("", "secrets") | {"validations": validations}}, "cel")
    yield _store(f"{path}policybindings", {"spec": {"policyName": "cel", "validationActions": ["Deny"]}}, "cel")
    yield from _creates("expressions", f"{DEFAULT}/secrets", _object("v1", "Secret"))

    # The condition is never true, so nothing is called.
    resources = ["namespaces", "namespaces/status", "pods/eviction", "configmaps"]
    webhook = {
        "name": "cel.example.com",
        "clientConfig": {"url": "https://127.0.0.1:1"},
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": resources}],
        "matchConditions": [{"name": "never", "expression": f"{checks[0]}.reason() == 'never'"}],
    }
    yield _store(f"/apis/{ADMISSION}/v1/validatingwebhookconfigurations", {"webhooks": [webhook]}, "cel")
    for path, kind in (("/api/v1/namespaces", "Namespace"), (f"{DEFAULT}/configmaps", "ConfigMap")):
        yield from _creates(f"condition, {kind}", path, _object("v1", kind))
        yield _patch(f"condition, {kind}", f"{path}/{kind.lower()}", LABELED)
        yield Case(f"condition, {kind}: delete", "DELETE", f"{path}/{kind.lower()}?dryRun=All")
    yield _patch("condition, status", "/api/v1/namespaces/namespace/status", LABELED)
    eviction = _named(_object("policy/v1", "Eviction"), "pending")
    yield Case("condition, eviction", "POST", f"{DEFAULT}/pods/pending/eviction?dryRun=All", eviction)
