"""The Node authorizer: a kubelet may read its own Node, and the Secrets, ConfigMaps, PVCs and PVs of its pods.

`NodeObjects` is the graph of which node needs which object. `set` and `replace` are called with every change of these
resources:

    pods                → Secrets, ConfigMaps, claims, the ServiceAccount
    persistentvolumes   → the Secrets of the PV, for nodes whose pods use its PVC
    volumeattachments, resourceslices, podcertificaterequests   belong to the node that they name

The rules of the ClusterRole system:node decide everything else. The NodeRestriction admission plugin then checks what a
node writes. The rules and messages follow the responses of kube-apiserver 1.34.3 with --authorization-mode Node,RBAC.
Upstream: plugin/pkg/auth/authorizer/node.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping

from apiserver.objects.meta import Object
from apiserver.objects.placement import MIRROR, ObjectKey, named_references, objects_of_pod, reference_name
from apiserver.server.auth.authorization import AuthorizationRequest, Decision
from apiserver.server.auth.rbac import Grants
from apiserver.server.auth.user import User

NODE_PREFIX, NODE_GROUP = "system:node:", "system:nodes"
LEASES_NAMESPACE = "kube-node-lease"


def node_of(user: User) -> str | None:
    """The name of the node whose kubelet this user is; None for others. The user "system:node:" is a node without a name."""
    if user.name.startswith(NODE_PREFIX) and NODE_GROUP in user.groups:
        return user.name.removeprefix(NODE_PREFIX)
    return None


class NodeObjects:
    """What each node needs, as a graph: node → its pods → their Secrets and claims → the claims' volumes → their Secrets."""

    def __init__(self) -> None:
        self._needs: defaultdict[ObjectKey, set[ObjectKey]] = defaultdict(set)
        self._needed_by: dict[ObjectKey, ObjectKey] = {}  # the node of a pod, the claim of a volume

    def set(self, plural: str, namespace: str, name: str, obj: Object | None) -> None:
        """Adds or updates an object, or deletes it if `obj` is None."""
        key = (plural, namespace, name)
        if key in self._needed_by:
            self._needs[self._needed_by.pop(key)].discard(key)
        self._needs.pop(key, None)
        if obj is None:
            return
        spec = obj["spec"]
        user = ("nodes", "", spec.get("nodeName") or "")
        if plural == "persistentvolumes":
            claim = spec.get("claimRef") or {}
            user = ("persistentvolumeclaims", claim.get("namespace") or "", claim.get("name") or "")
            self._needs[key] = {
                ("secrets", each.get("namespace") or each.get("secretNamespace") or user[1], reference_name(each))
                for _, each in named_references(spec)
            }
        elif plural == "pods" and MIRROR not in (obj["metadata"].get("annotations") or {}):
            self._needs[key] = objects_of_pod(obj)
        if user[2]:
            self._needed_by[key] = user
            self._needs[user].add(key)

    def replace(self, plural: str, objects: Iterable[Object]) -> None:
        """Replaces all objects of one resource."""
        for key in [key for key in (*self._needed_by, *self._needs) if key[0] == plural]:
            self.set(*key, None)
        for obj in objects:
            self.set(plural, obj["metadata"].get("namespace", ""), obj["metadata"]["name"], obj)

    def needs(self, node: str, wanted: ObjectKey) -> bool:
        return self._leads("nodes", "", node, wanted)

    def _leads(self, plural: str, namespace: str, name: str, wanted: ObjectKey) -> bool:
        found = self._needs.get((plural, namespace, name), ())
        return wanted in found or any(self._leads(*each, wanted) for each in found)


class NodeAuthorizer:
    """Authorizes the requests of kubelets. `rules` are those of the ClusterRole system:node."""

    def __init__(self, objects: NodeObjects, rules: list[dict[str, list[str]]]) -> None:
        self._objects = objects
        self._grants = Grants(rules)

    def decide(self, access: AuthorizationRequest) -> Decision:
        """A negative decision means "no opinion": another authorizer may still allow the request."""
        node = node_of(access.user)
        if node is None:
            return Decision(False)
        if not node:
            return Decision(False, f'unknown node for user "{access.user.name}"')
        check = _CHECKS.get((access.group, access.resource))
        why = None if check is None or access.path else check(node, access)
        if why == _RELATED:
            if not access.name:
                why = "No Object name found"
            else:
                is_needed = self._objects.needs(node, (access.resource, access.namespace, access.name))
                why = "" if is_needed else f"no relationship found between node '{node}' and this object"
        if why is None:
            return Decision(self._grants.allows(access))
        return Decision(not why, why)


_RELATED = "related"
"""What a check returns if the object must be needed by the node."""


def _read(node: str, access: AuthorizationRequest) -> str:
    if access.verb not in ("get", "list", "watch"):
        return "can only read resources of this type"
    if access.subresource:
        return "cannot read subresource"
    return _RELATED if access.namespace else "can only read namespaced object of this type"


def _get(node: str, access: AuthorizationRequest) -> str:
    if access.verb != "get":
        return "can only get individual resources of this type"
    return "cannot get subresource" if access.subresource else _RELATED


def _claim(node: str, access: AuthorizationRequest) -> str:
    if access.subresource != "status":
        return _get(node, access)
    return _RELATED if access.verb in ("update", "patch") else "can only get/update/patch this type"


def _account(node: str, access: AuthorizationRequest) -> str:
    if access.verb == "get" and not access.subresource:
        return _RELATED
    if access.verb != "create" or not access.name:
        return "can only create tokens for individual service accounts"
    return _RELATED if access.subresource == "token" else "can only create token subresource of serviceaccount"


def _lease(node: str, access: AuthorizationRequest) -> str:
    if access.namespace != LEASES_NAMESPACE:
        return f'can only access leases in the "{LEASES_NAMESPACE}" system namespace'
    return _own(node, access, "a node lease", "node lease")


def _csi_node(node: str, access: AuthorizationRequest) -> str:
    if access.subresource:
        return "cannot authorize CSINode subresources"
    return _own(node, access, "a CSINode", "CSINode")


def _own(node: str, access: AuthorizationRequest, one: str, kind: str) -> str:
    if access.verb not in ("get", "create", "update", "patch", "delete"):
        return f"can only get, create, update, patch, or delete {one}"
    if access.verb != "create" and access.name != node:  # the name of a new object is checked by NodeRestriction
        return f"can only access {kind} with the same name as the requesting node"
    return ""


def _slice(node: str, access: AuthorizationRequest) -> str:
    if access.subresource:
        return "cannot authorize ResourceSlice subresources"
    if access.verb in ("list", "watch", "deletecollection"):
        only_own = "can only list/watch/deletecollection resourceslices with nodeName field selector"
        return "" if access.selected_node == node else only_own
    if access.verb == "create":
        return ""
    if access.verb in ("get", "update", "patch", "delete"):
        return _RELATED
    verbs = "get, watch, list, create, update, patch, delete, deletecollection"
    return f"only the following verbs are allowed for a ResourceSlice: {verbs}"


def _node(node: str, access: AuthorizationRequest) -> str | None:
    if access.subresource or access.verb not in ("get", "list", "watch") or access.name == node:
        return None
    what = f"'{access.name}'" if access.name else "all nodes"
    return f"node '{node}' cannot read {what}, only its own Node object"


def _pod(node: str, access: AuthorizationRequest) -> str | None:
    if access.subresource or access.verb not in ("get", "list", "watch"):
        return None
    if access.verb == "get":
        return _RELATED
    if access.selected_node == node:
        return ""
    return _RELATED if access.name else "can only list/watch pods with spec.nodeName field selector"


def _pod_certificate(node: str, access: AuthorizationRequest) -> str:
    if access.subresource:
        return "nodes may not access the status subresource of PodCertificateRequests"
    if access.verb in ("list", "watch"):
        only_own = "can only list/watch podcertificaterequests with nodeName field selector"
        return "" if access.selected_node == node else only_own
    if access.verb == "get":
        return _RELATED
    return "" if access.verb == "create" else f"nodes may not {access.verb} podcertificaterequests"


_CHECKS: Mapping[tuple[str, str], Callable[[str, AuthorizationRequest], str | None]] = {
    ("", "secrets"): _read,
    ("", "configmaps"): _read,
    ("", "persistentvolumeclaims"): _claim,
    ("", "persistentvolumes"): _get,
    ("", "serviceaccounts"): _account,
    ("", "nodes"): _node,
    ("", "pods"): _pod,
    ("storage.k8s.io", "volumeattachments"): _get,
    ("storage.k8s.io", "csinodes"): _csi_node,
    ("resource.k8s.io", "resourceclaims"): _get,
    ("resource.k8s.io", "resourceslices"): _slice,
    ("coordination.k8s.io", "leases"): _lease,
    ("certificates.k8s.io", "podcertificaterequests"): _pod_certificate,
}
"""The check for each group and resource.

A check returns the reason for a denial, "" to allow, None to defer to the role's rules, or _RELATED to require that the
node needs the object.
"""
