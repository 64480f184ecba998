"""NodeRestriction: a kubelet writes only its own node, and what belongs to its own pods.

It is on with the authorization mode Node, which decides what a kubelet may read. Source of the rules and texts: the answers of
kube-apiserver 1.34.3 with this plugin.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from apiserver.objects.meta import Object
from apiserver.objects.placement import MIRROR, claim_of, objects_of_pod
from apiserver.server.admission.chain import CREATE, DELETE, UPDATE, Attributes, Plugin, PluginStep, Step, refuse
from apiserver.server.auth import node_of

_DOMAINS = ("kubernetes.io", "k8s.io")
_OWN_LABELS = {
    "kubernetes.io/hostname", "kubernetes.io/arch", "kubernetes.io/os", "beta.kubernetes.io/arch", "beta.kubernetes.io/os",
    "node.kubernetes.io/instance-type", "beta.kubernetes.io/instance-type",
    "topology.kubernetes.io/region", "topology.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region", "failure-domain.beta.kubernetes.io/zone",
}  # fmt: skip
_OWN_DOMAINS = ("kubelet.kubernetes.io", "node.kubernetes.io")
"""Labels of Kubernetes that a kubelet may set on its node."""


def _of_kubelets(check: Callable[[Attributes, str], Awaitable[None]]) -> Step:
    """A step that calls `check` for kubelets, with the name of their node."""

    async def step(attributes: Attributes) -> None:
        node = node_of(attributes.options.user)
        if node:
            await check(attributes, node)

    return step


def _is_reserved(label: str) -> bool:
    """Whether only administrators may set this label of a node, so that pods can trust it."""
    domain = label.rpartition("/")[0]
    is_of = any(domain == each or domain.endswith(f".{each}") for each in _DOMAINS)
    return (
        is_of
        and label not in _OWN_LABELS
        and not any(domain == each or domain.endswith(f".{each}") for each in _OWN_DOMAINS)
    )


@_of_kubelets
async def _check_node(attributes: Attributes, node: str) -> None:
    new, old = attributes.obj, attributes.old
    if attributes.name != node:
        raise refuse(attributes, f'node "{node}" is not allowed to modify node "{attributes.name}"')
    labels, known = new["metadata"].get("labels") or {}, ((old or {}).get("metadata") or {}).get("labels") or {}
    changed = sorted(each for each in {*labels, *known} if labels.get(each) != known.get(each) and _is_reserved(each))
    if old is None:
        if changed:
            raise refuse(attributes, f'node "{node}" is not allowed to set the following labels: {", ".join(changed)}')
        return
    if changed:
        raise refuse(attributes, f"is not allowed to modify labels: {', '.join(changed)}")
    if (new["spec"].get("taints") or []) != (old["spec"].get("taints") or []):
        raise refuse(attributes, f'node "{node}" is not allowed to modify taints')
    if new["spec"].get("configSource") and new["spec"]["configSource"] != old["spec"].get("configSource"):
        raise refuse(attributes, f'node "{node}" is not allowed to update configSource to a new non-nil configSource')
    if new["metadata"].get("ownerReferences") != old["metadata"].get("ownerReferences"):
        raise refuse(attributes, f'node "{node}" is not allowed to modify ownerReferences')


@_of_kubelets
async def _check_pod(attributes: Attributes, node: str) -> None:
    pod, old = attributes.obj, attributes.old
    if old is None:
        await _check_mirror(attributes, node, pod)
        return
    if old["spec"].get("nodeName") != node:
        what = "delete pods" if attributes.operation == DELETE else "update pod status for pods"
        raise refuse(attributes, f'node "{node}" can only {what} with spec.nodeName set to itself')
    if attributes.operation == DELETE:
        return
    if pod["metadata"].get("labels") != old["metadata"].get("labels"):
        raise refuse(attributes, f'node "{node}" cannot update labels through pod status')
    claims = [(each.get("status") or {}).get("resourceClaimStatuses") for each in (pod, old)]
    if claims[0] != claims[1]:
        raise refuse(attributes, f'node "{node}" cannot update resource claim statues')


async def _check_mirror(attributes: Attributes, node: str, pod: Object) -> None:
    """Checks a new pod: it must stand for one that the kubelet runs from a file."""
    if MIRROR not in (pod["metadata"].get("annotations") or {}):
        why = f'pod does not have "{MIRROR}" annotation, node "{node}" can only create mirror pods'
        raise refuse(attributes, why)
    if pod["spec"].get("nodeName") != node:
        raise refuse(attributes, f'node "{node}" can only create pods with spec.nodeName set to itself')
    owners = pod["metadata"].get("ownerReferences") or []
    owner = owners[0] if len(owners) == 1 else {}
    if (owner.get("apiVersion"), owner.get("kind"), owner.get("name")) != ("v1", "Node", node):
        raise refuse(attributes, f'node "{node}" can only create pods with an owner reference set to itself')
    if not owner.get("controller"):
        raise refuse(attributes, f'node "{node}" can only create pods with a controller owner reference set to itself')
    if owner.get("blockOwnerDeletion"):
        raise refuse(attributes, f'node "{node}" must not set blockOwnerDeletion on an owner reference')
    found = await attributes.objects.find_known("nodes", "", node)
    uid = "" if found is None else found["metadata"]["uid"]
    if uid != owner.get("uid"):
        raise refuse(attributes, f"node {node} UID mismatch: expected {owner.get('uid')} got {uid}")
    for plural in sorted({plural for plural, _, _ in objects_of_pod(pod)}):
        raise refuse(attributes, f'node "{node}" can not create pods that reference {plural}')


@_of_kubelets
async def _check_eviction(attributes: Attributes, node: str) -> None:
    pod = await attributes.objects.find_known("pods", attributes.namespace, attributes.name)
    if pod is not None and pod["spec"].get("nodeName") != node:
        raise refuse(attributes, f"node {node} can only evict pods with spec.nodeName set to itself")


@_of_kubelets
async def _check_claim(attributes: Attributes, node: str) -> None:
    def others(claim: Object) -> Object:
        status = {**(claim.get("status") or {}), "capacity": None, "conditions": None}
        metadata = {**claim["metadata"], "managedFields": None, "resourceVersion": None}
        return {**claim, "metadata": metadata, "status": status}

    if others(attributes.obj) != others(attributes.old or {"metadata": {}}):
        why = f'node "{node}" is not allowed to update fields other than status.quantity and status.conditions'
        raise refuse(attributes, why)


@_of_kubelets
async def _check_token(attributes: Attributes, node: str) -> None:
    spec = attributes.obj["spec"]
    bound, audiences = spec.get("boundObjectRef") or {}, spec.get("audiences") or []
    if bound.get("kind") != "Pod":
        raise refuse(attributes, "node requested token not bound to a pod")
    if not bound.get("uid"):
        raise refuse(attributes, "node requested token with a pod binding without a uid")
    pod = await attributes.objects.find_known("pods", attributes.namespace, bound.get("name") or "")
    if pod is None:
        return  # the request itself says that the pod does not exist
    if pod["spec"].get("nodeName") != node:
        raise refuse(attributes, "node requested token bound to a pod scheduled on a different node")
    if len(audiences) > 1:
        raise refuse(attributes, "node may only request 0 or 1 audiences")
    if audiences and audiences[0] not in await _audiences_of(attributes, pod):
        user = attributes.options.user.name
        why = f'audience "{audiences[0]}" not found in pod spec volume'
        raise refuse(attributes, f"{why}, {user} is not authorized to request tokens for this audience")


async def _audiences_of(attributes: Attributes, pod: Object) -> set[str]:
    """For whom the tokens in the pod's volumes are."""
    found: set[str] = set()
    drivers: set[str] = set()
    for volume in pod["spec"].get("volumes") or ():
        for source in (volume.get("projected") or {}).get("sources") or ():
            if source.get("serviceAccountToken"):
                found.add(source["serviceAccountToken"].get("audience") or "")
        drivers.add((volume.get("csi") or {}).get("driver") or "")
        claim = claim_of(volume, pod["metadata"]["name"])
        if claim:
            drivers.add(await _driver_of(attributes, claim))
    for name in drivers - {""}:
        driver = await attributes.objects.find_known("csidrivers.storage.k8s.io", "", name) or {"spec": {}}
        found |= {each.get("audience") or "" for each in driver["spec"].get("tokenRequests") or ()}
    return found


async def _driver_of(attributes: Attributes, claim_name: str) -> str:
    claim = await attributes.objects.find_known("persistentvolumeclaims", attributes.namespace, claim_name)
    name = (claim or {}).get("spec", {}).get("volumeName")
    volume = await attributes.objects.find_known("persistentvolumes", "", name) if name else None
    return ((volume or {}).get("spec", {}).get("csi") or {}).get("driver") or ""


@_of_kubelets
async def _check_own_name(attributes: Attributes, node: str) -> None:
    """For Leases and CSINodes, which have the name of their node."""
    if attributes.name != node:
        kind = "node lease" if attributes.resource.plural == "leases" else "CSINode"
        raise refuse(attributes, f"can only access {kind} with the same name as the requesting node")


@_of_kubelets
async def _check_slice(attributes: Attributes, node: str) -> None:
    if attributes.obj["spec"].get("nodeName") != node:
        raise refuse(attributes, "can only create ResourceSlice with the same NodeName as the requesting node")


NODE_RESTRICTION = Plugin(
    "NodeRestriction",
    mutate=(  # before fields are restored that an update of the status may not change
        PluginStep(_check_node, (CREATE, UPDATE), ("nodes", "nodes/status")),
        PluginStep(_check_pod, (CREATE, UPDATE, DELETE), ("pods", "pods/status")),
        PluginStep(_check_eviction, (CREATE,), ("pods/eviction",)),
        PluginStep(_check_claim, (UPDATE,), ("persistentvolumeclaims/status",)),
        PluginStep(_check_token, (CREATE,), ("serviceaccounts/token",)),
        PluginStep(_check_own_name, (CREATE,), ("leases.coordination.k8s.io", "csinodes.storage.k8s.io")),
        PluginStep(_check_slice, (CREATE,), ("resourceslices.resource.k8s.io",)),
    ),
)
