"""NodeRestriction admission plugin: a kubelet writes only its own Node and pods, regardless of its RBAC roles.

The plugin is enabled with the authorization mode Node, which decides what a kubelet may read. `node_credentials` has
its rules for tokens and certificates. The rules and messages follow upstream and the responses of kube-apiserver
1.34.3.

Upstream: plugin/pkg/admission/noderestriction.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping

from apiserver.errors import not_found
from apiserver.objects import api
from apiserver.objects.semantics.references import MIRROR, objects_of_pod
from apiserver.server.admission.chain import (
    CREATE,
    DELETE,
    NODES,
    PODS,
    UPDATE,
    Attributes,
    FullName,
    Plugin,
    PluginStep,
    reject,
)
from apiserver.server.auth import LEASES_NAMESPACE, kubelet_node_name

Check = Callable[[Attributes, str], Awaitable[None]]
"""Checks a request of a kubelet, given the name of its node. Raises StatusError to deny it."""

# Nodes ----------------------------------------------------------------------------------------------------------------

_DOMAINS = ("kubernetes.io", "k8s.io")
_OWN_LABELS = {
    "kubernetes.io/hostname",
    "kubernetes.io/arch",
    "kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "node.kubernetes.io/instance-type",
    "beta.kubernetes.io/instance-type",
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
}
_OWN_DOMAINS = ("kubelet.kubernetes.io", "node.kubernetes.io")
"""The Kubernetes label domains in which a kubelet may set labels on its node."""


def _is_in_domains(label: str, domains: Collection[str]) -> bool:
    domain = label.rpartition("/")[0]
    return any(domain == parent or domain.endswith(f".{parent}") for parent in domains)


def _is_reserved(label: str) -> bool:
    """Returns whether only administrators may set this label of a node, so that pods can trust it."""
    return _is_in_domains(label, _DOMAINS) and label not in _OWN_LABELS and not _is_in_domains(label, _OWN_DOMAINS)


def _changed_reserved_labels(new: api.Node, old: api.Node) -> str:
    labels, before = (node["metadata"].get("labels") or {} for node in (new, old))
    changed = [label for label in {*labels, *before} if labels.get(label) != before.get(label)]
    return ", ".join(sorted(filter(_is_reserved, changed)))


async def _check_node(attributes: Attributes[api.Node], node: str) -> None:
    name = attributes.name
    if name != node:
        raise reject(attributes, f'node "{node}" is not allowed to modify node "{name}"')
    if attributes.operation == CREATE:
        _check_new_node(attributes, node)
    elif attributes.operation == UPDATE:
        _check_node_update(attributes, node)


def _check_new_node(attributes: Attributes[api.Node], node: str) -> None:
    if attributes.obj["spec"].get("configSource") is not None:
        raise reject(attributes, f'node "{node}" is not allowed to create pods with a non-nil configSource')
    if labels := _changed_reserved_labels(attributes.obj, {"metadata": {}}):
        raise reject(attributes, f'node "{node}" is not allowed to set the following labels: {labels}')


def _check_node_update(attributes: Attributes[api.Node], node: str) -> None:
    assert attributes.old is not None
    if attributes.obj["spec"].get("configSource") not in (None, attributes.old["spec"].get("configSource")):
        raise reject(attributes, f'node "{node}" is not allowed to update configSource to a new non-nil configSource')
    for section, field in ("spec", "taints"), ("metadata", "ownerReferences"):
        if _is_field_changed(attributes, section, field):
            raise reject(attributes, f'node "{node}" is not allowed to modify {field}')
    if labels := _changed_reserved_labels(attributes.obj, attributes.old):
        raise reject(attributes, f"is not allowed to modify labels: {labels}")


# Pods -----------------------------------------------------------------------------------------------------------------

_PROTECTED_POD_FIELDS = {
    ("metadata", "labels"): "labels through pod status",
    ("status", "resourceClaimStatuses"): "resource claim statues",
    ("status", "extendedResourceClaimStatus"): "extended resource claim status",
    ("status", "nodeAllocatableResourceClaimStatuses"): "node allocatable resource claim statuses",
}
"""The fields that a kubelet may not change through pods/status, with the wording of the error.

A node may read the ResourceClaims that these fields name.
"""

_REFERRING_VOLUMES = {
    "csi": "csidrivers (via CSI volumes)",
    "glusterfs": "endpoints (via glusterFS volumes)",
    "persistentVolumeClaim": "persistentvolumeclaims",
    "ephemeral": "persistentvolumeclaims (via ephemeral volumes)",
}
_REFERRING_PROJECTIONS = {
    "serviceAccountToken": "serviceaccounts (via projected volumes)",
    "clusterTrustBundle": "clustertrustbundles",
    "podCertificate": "podcertificates",
}
"""Sources of volumes that refer to API objects other than Secrets and ConfigMaps, with the wording of the error."""


async def _check_pod(attributes: Attributes, node: str) -> None:
    subresource = attributes.subresource
    if subresource == "status":
        _check_pod_status(attributes, node)
    elif subresource == "eviction":
        await _check_eviction(attributes, node)
    elif subresource:
        message = f"unexpected pod subresource \"{subresource}\", only 'status' and 'eviction' are allowed"
        raise reject(attributes, message)
    elif attributes.operation == CREATE:
        await _check_mirror_pod(attributes, node)
    elif attributes.operation == UPDATE:
        raise reject(attributes, f'unexpected operation "UPDATE", node "{node}" can only create and delete mirror pods')
    elif _node_name(attributes.old) != node:
        raise reject(attributes, f'node "{node}" can only delete pods with spec.nodeName set to itself')


def _check_pod_status(attributes: Attributes[api.Pod], node: str) -> None:
    if _node_name(attributes.old) != node:
        raise reject(attributes, f'node "{node}" can only update pod status for pods with spec.nodeName set to itself')
    for (section, field), description in _PROTECTED_POD_FIELDS.items():
        if _is_field_changed(attributes, section, field):
            raise reject(attributes, f'node "{node}" cannot update {description}')


async def _check_eviction(attributes: Attributes[api.Eviction], node: str) -> None:
    pod = await get_cached(attributes, PODS, attributes.namespace, attributes.name)
    if _node_name(pod) != node:
        raise reject(attributes, f"node {node} can only evict pods with spec.nodeName set to itself")


async def _check_mirror_pod(attributes: Attributes[api.Pod], node: str) -> None:
    """Checks a new pod: it must represent a static pod, which the kubelet runs from a file."""
    pod = attributes.obj
    if MIRROR not in (pod["metadata"].get("annotations") or {}):
        message = f'pod does not have "{MIRROR}" annotation, node "{node}" can only create mirror pods'
        raise reject(attributes, message)
    if _node_name(pod) != node:
        raise reject(attributes, f'node "{node}" can only create pods with spec.nodeName set to itself')
    await _check_owner(attributes, node)
    if reference := next(_api_references(pod), ""):
        raise reject(attributes, f'node "{node}" can not create pods that reference {reference}')


async def _check_owner(attributes: Attributes[api.Pod], node: str) -> None:
    owner, *extra_owners = attributes.obj["metadata"].get("ownerReferences") or [{}]
    if extra_owners:
        raise reject(attributes, f'node "{node}" can only create pods with a single owner reference set to itself')
    if (owner.get("apiVersion"), owner.get("kind"), owner.get("name")) != ("v1", "Node", node):
        raise reject(attributes, f'node "{node}" can only create pods with an owner reference set to itself')
    if not owner.get("controller"):
        raise reject(attributes, f'node "{node}" can only create pods with a controller owner reference set to itself')
    if owner.get("blockOwnerDeletion"):
        raise reject(attributes, f'node "{node}" must not set blockOwnerDeletion on an owner reference')
    uid = (await get_cached(attributes, NODES, "", node))["metadata"]["uid"]
    if uid != owner.get("uid"):
        raise reject(attributes, f"node {node} UID mismatch: expected {owner.get('uid', '')} got {uid}")


def _api_references(pod: api.Pod) -> Iterator[str]:
    """Yields the resources that a pod refers to, in the order in which Kubernetes checks them."""
    named = {plural for plural, _, _ in objects_of_pod(pod)}
    yield from (plural for plural in ("serviceaccounts", "secrets", "configmaps") if plural in named)
    if pod["spec"].get("resourceClaims"):
        yield "resourceclaims"
    for volume in pod["spec"].get("volumes") or ():
        yield from (description for field, description in _REFERRING_VOLUMES.items() if field in volume)
        for source in (volume.get("projected") or {}).get("sources") or ():
            yield from (description for field, description in _REFERRING_PROJECTIONS.items() if field in source)


# Other resources ------------------------------------------------------------------------------------------------------

_EXPANSION_FIELDS = ("capacity", "conditions", "allocatedResources", "allocatedResourceStatuses")
"""The status fields of a PersistentVolumeClaim with which a kubelet reports a volume expansion."""


async def _check_pvc(attributes: Attributes, node: str) -> None:
    if attributes.subresource != "status":
        raise reject(attributes, "may only update PVC status")
    assert attributes.old is not None
    writable = {"metadata": ("managedFields", "resourceVersion"), "spec": (), "status": _EXPANSION_FIELDS}
    for section, allowed in writable.items():
        fields = {*(attributes.obj.get(section) or ()), *(attributes.old.get(section) or ())}
        if any(_is_field_changed(attributes, section, field) for field in fields.difference(allowed)):
            message = f'node "{node}" is not allowed to update fields other than status.quantity and status.conditions'
            raise reject(attributes, message)


async def _check_lease(attributes: Attributes, node: str) -> None:
    if attributes.namespace != LEASES_NAMESPACE:
        raise reject(attributes, f'can only access leases in the "{LEASES_NAMESPACE}" system namespace')
    if attributes.name != node:
        raise reject(attributes, "can only access node lease with the same name as the requesting node")


async def _check_csi_node(attributes: Attributes, node: str) -> None:
    if attributes.name != node:
        raise reject(attributes, "can only access CSINode with the same name as the requesting node")


async def _check_slice(attributes: Attributes[api.ResourceSlice], node: str) -> None:
    """Checks the node name of a ResourceSlice. The field is immutable, so updates are left to the authorizer."""
    if attributes.operation != UPDATE and _node_name(attributes.obj or attributes.old) != node:
        verb = attributes.operation.lower()
        raise reject(attributes, f"can only {verb} ResourceSlice with the same NodeName as the requesting node")


# Shared by the checks -------------------------------------------------------------------------------------------------


def _node_name(obj: api.Pod | api.ResourceSlice | None) -> str:
    spec = obj.get("spec") if obj else None
    return (spec.get("nodeName") if spec else None) or ""


def _is_field_changed(attributes: Attributes, section: str, field: str) -> bool:
    """Returns whether an update changes a field of the metadata, spec or status. An empty field equals a missing one."""
    new, old = ((obj.get(section) or {}).get(field) or None for obj in (attributes.obj, attributes.old or {}))
    return bool(new != old)


async def get_cached[Kind](attributes: Attributes, resource_name: FullName[Kind], namespace: str, name: str) -> Kind:
    """Returns an object. Raises NotFound, which names the resource in the singular, as the listers of Kubernetes do."""
    obj = await attributes.objects.find_cached(resource_name, namespace, name)
    if obj is None:
        plural, _, group = resource_name.partition(".")
        raise not_found(group, plural.removesuffix("s"), name)
    return obj


def restrict_nodes(checks: Mapping[str, Check]) -> Plugin:
    """Builds a plugin that checks every write of a kubelet.

    It runs in the mutating phase, before the registry restores the fields that a status update may not change.

    Args:
        checks: The check for each resource and all its subresources, by `Resource.full_name`.
    """

    async def step(attributes: Attributes) -> None:
        user = attributes.options.user
        node = kubelet_node_name(user)
        if node is None:
            return
        if not node:
            raise reject(attributes, f'could not determine node from user "{user.name}"')
        if check := checks.get(attributes.resource.full_name):
            await check(attributes, node)

    return Plugin("NodeRestriction", mutate=(PluginStep(step, (CREATE, UPDATE, DELETE)),))


NODE_RESTRICTION = restrict_nodes(
    {
        "nodes": _check_node,
        "pods": _check_pod,
        "persistentvolumeclaims": _check_pvc,
        "leases.coordination.k8s.io": _check_lease,
        "csinodes.storage.k8s.io": _check_csi_node,
        "resourceslices.resource.k8s.io": _check_slice,
    }
)
