"""The fields of built-in kinds that name another object. The Node authorizer, admission and diagnosis all read them here.

Fields that may name an absent object by design are omitted, such as the claimRef and the class of a PersistentVolume.

Upstream: pkg/api/v1/pod (VisitPodSecretNames, VisitPodConfigmapNames), pkg/api/v1/persistentvolume.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import Any, NamedTuple

from apiserver.objects import api
from apiserver.objects.meta import AnyObject, Object
from apiserver.objects.semantics.volumes import pvc_name_of

DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"
"""Annotation with a 32-bit integer. A ReplicaSet deletes pods with a lower cost first."""
MIRROR = "kubernetes.io/config.mirror"
"""Annotation of mirror pods, which represent a kubelet's static pods in the API server."""

ObjectKey = tuple[str, str, str]
"""The key of an object: (resource, namespace, name)."""


class Need(Enum):
    """What fails if the target of a reference is missing."""

    OBJECT = auto()  # the object cannot work
    PODS = auto()  # its new pods cannot start
    TOLERATED = auto()  # Kubernetes reports no failure


class _Field(NamedTuple):
    """A field with the name of an object.

    Attributes:
        path: The path of the field. Lists are traversed, and "*" matches every field of an object.
        kind: The target's kind; "" if the fields `kind` and `apiGroup` or `apiVersion` beside the name have it.
        keys: The keys that every target must have.
        types: The types of which a Secret must have one, the usual one first; () if any will do.
    """

    path: str
    kind: str = ""
    need: Need = Need.TOLERATED
    keys: tuple[str, ...] = ()
    types: tuple[str, ...] = ()


class Reference(NamedTuple):
    """A reference from one object to another.

    Attributes:
        field: The field's name in messages, such as "secretKeyRef".
        group: The target's API group; None if `kind` is a built-in kind that the field implies.
        namespace: The target's namespace, if its kind is namespaced; "" if the reference does not determine it.
        keys: The keys that a Secret or ConfigMap must have.
        types: The types of which a Secret must have one; () if any will do.
        port: The name or number of the port that a Service must have.
    """

    field: str
    group: str | None
    kind: str
    namespace: str
    name: str
    need: Need
    is_optional: bool
    keys: tuple[str, ...]
    types: tuple[str, ...]
    port: str | int | None


def _with_prefix(prefix: str, fields: Iterable[_Field]) -> tuple[_Field, ...]:
    return tuple(field._replace(path=f"{prefix}.{field.path}") for field in fields)


_CONTAINER = (
    _Field("env.valueFrom.configMapKeyRef.name", "ConfigMap", Need.PODS),
    _Field("env.valueFrom.secretKeyRef.name", "Secret", Need.PODS),
    _Field("envFrom.configMapRef.name", "ConfigMap", Need.PODS),
    _Field("envFrom.secretRef.name", "Secret", Need.PODS),
)
_VOLUME_SECRETS = (
    _Field("*.secretRef.name", "Secret", Need.PODS),
    _Field("azureFile.secretName", "Secret", Need.PODS),
    _Field("csi.nodeExpandSecretRef.name", "Secret", Need.PODS),
    _Field("csi.nodePublishSecretRef.name", "Secret", Need.PODS),
    _Field("csi.nodeStageSecretRef.name", "Secret", Need.PODS),
)
"""The Secrets that a kubelet needs to mount a volume. The Node authorizer lets it read them, so add no others."""
_PVC_SPEC = (
    _Field("storageClassName", "StorageClass"),
    _Field("volumeAttributesClassName", "VolumeAttributesClass"),
    _Field("volumeName", "PersistentVolume"),
    _Field("dataSource.name"),
    _Field("dataSourceRef.name"),
)
_VOLUME = (
    *_VOLUME_SECRETS,
    _Field("configMap.name", "ConfigMap", Need.PODS),
    _Field("secret.secretName", "Secret", Need.PODS),
    _Field("projected.sources.clusterTrustBundle.name", "ClusterTrustBundle", Need.PODS),
    _Field("projected.sources.configMap.name", "ConfigMap", Need.PODS),
    _Field("projected.sources.secret.name", "Secret", Need.PODS),
    _Field("persistentVolumeClaim.claimName", "PersistentVolumeClaim", Need.PODS),
    *_with_prefix("ephemeral.volumeClaimTemplate.spec", _PVC_SPEC),
)
_PULL_SECRETS = _Field(
    "imagePullSecrets.name", "Secret", types=("kubernetes.io/dockerconfigjson", "kubernetes.io/dockercfg")
)
"""A kubelet silently ignores a pull secret of any other type."""
_POD_SPEC = (
    *_with_prefix("initContainers", _CONTAINER),
    *_with_prefix("containers", _CONTAINER),
    *_with_prefix("ephemeralContainers", _CONTAINER),
    *_with_prefix("volumes", _VOLUME),
    _PULL_SECRETS,
    _Field("priorityClassName", "PriorityClass", Need.PODS),
    _Field("resourceClaims.resourceClaimName", "ResourceClaim", Need.PODS),
    _Field("resourceClaims.resourceClaimTemplateName", "ResourceClaimTemplate", Need.PODS),
    _Field("runtimeClassName", "RuntimeClass", Need.PODS),
    _Field("serviceAccountName", "ServiceAccount", Need.PODS),
)
_POD_TEMPLATE = _with_prefix("template.spec", (*_POD_SPEC, _Field("nodeName", "Node")))
_WORKLOAD = _with_prefix("spec", _POD_TEMPLATE)
_BACKEND = (_Field("service.name", "Service", Need.OBJECT), _Field("resource.name"))
_BINDING = (_Field("roleRef.name"), _Field("subjects.name"))
_DEVICE_CLAIM = (_Field("spec.devices.requests.*.deviceClassName", "DeviceClass"),)
_WEBHOOKS = (_Field("webhooks.clientConfig.service.name", "Service"),)

REFERENCE_FIELDS: Mapping[str, Sequence[_Field]] = {
    "APIService": (_Field("spec.service.name", "Service"),),
    "ClusterRoleBinding": _BINDING,
    "CronJob": _with_prefix("spec.jobTemplate", _WORKLOAD),
    "CustomResourceDefinition": (_Field("spec.conversion.webhook.clientConfig.service.name", "Service"),),
    "DaemonSet": _WORKLOAD,
    "Deployment": _WORKLOAD,
    "FlowSchema": (_Field("spec.priorityLevelConfiguration.name", "PriorityLevelConfiguration"),),
    "HorizontalPodAutoscaler": (
        _Field("spec.scaleTargetRef.name", need=Need.OBJECT),
        _Field("spec.metrics.object.describedObject.name"),
    ),
    "Ingress": (
        *_with_prefix("spec.defaultBackend", _BACKEND),
        *_with_prefix("spec.rules.http.paths.backend", _BACKEND),
        _Field("spec.ingressClassName", "IngressClass"),
        _Field("spec.tls.secretName", "Secret", keys=("tls.crt", "tls.key")),  # most controllers accept any type
    ),
    "IngressClass": (_Field("spec.parameters.name"),),
    "Job": _WORKLOAD,
    "MutatingAdmissionPolicyBinding": (_Field("spec.policyName", "MutatingAdmissionPolicy"),),
    "MutatingWebhookConfiguration": _WEBHOOKS,
    "PersistentVolume": (
        *_with_prefix("spec", _VOLUME_SECRETS),
        _Field("spec.volumeAttributesClassName", "VolumeAttributesClass"),
    ),
    "PersistentVolumeClaim": _with_prefix("spec", _PVC_SPEC),
    "Pod": _with_prefix("spec", _POD_SPEC),
    "PodTemplate": _POD_TEMPLATE,
    "ReplicaSet": _WORKLOAD,
    "ReplicationController": _WORKLOAD,
    "ResourceClaim": _DEVICE_CLAIM,
    "ResourceClaimTemplate": _with_prefix("spec", _DEVICE_CLAIM),
    "RoleBinding": _BINDING,
    "ServiceAccount": (_PULL_SECRETS, _Field("secrets.name", "Secret")),
    "StatefulSet": (
        *_WORKLOAD,
        _Field("spec.serviceName", "Service"),
        *_with_prefix("spec.volumeClaimTemplates.spec", _PVC_SPEC),
    ),
    "ValidatingAdmissionPolicyBinding": (_Field("spec.policyName", "ValidatingAdmissionPolicy"),),
    "ValidatingWebhookConfiguration": _WEBHOOKS,
}
"""The fields that name another object, by the kind that has them."""

_KUBELET_RESOURCES = {
    "ConfigMap": "configmaps",
    "ResourceClaim": "resourceclaims",
    "Secret": "secrets",
    "ServiceAccount": "serviceaccounts",
}


def find_references(kind: str, obj: AnyObject) -> Iterator[Reference]:
    """Yields the references of an object of a built-in kind. Empty names are skipped."""
    namespace = obj["metadata"].get("namespace", "")
    for field in REFERENCE_FIELDS.get(kind, ()):
        *parents, last = field.path.split(".")
        label = parents[-1] if last in ("name", "secretName") else last
        for parent in _find_objects(obj, parents):
            if name := parent.get(last):
                yield _build_reference(field, label, name, parent, namespace)


def _find_objects(value: Any, path: Sequence[str]) -> Iterator[Object]:
    """Yields the JSON objects at a path."""
    if isinstance(value, list):
        for item in value:
            yield from _find_objects(item, path)
    elif isinstance(value, dict):
        if not path:
            yield value
        elif path[0] == "*":
            yield from _find_objects([*value.values()], path[1:])
        elif path[0] in value:
            yield from _find_objects(value[path[0]], path[1:])


def _build_reference(field: _Field, label: str, name: str, parent: Object, namespace: str) -> Reference:
    """Builds a reference from a name and the fields beside it, which are in `parent`."""
    group = parent.get("apiGroup") or (parent.get("apiVersion") or "").rpartition("/")[0]
    port = parent.get("port")
    return Reference(
        field=label,
        group=None if field.kind else group,
        kind=field.kind or parent.get("kind", ""),
        namespace=parent.get("namespace") or parent.get("secretNamespace") or namespace,
        name=name,
        need=field.need,
        is_optional=bool(parent.get("optional")),
        keys=(
            *field.keys,
            *(selector["key"] for selector in (parent, *(parent.get("items") or ())) if selector.get("key")),
        ),
        types=field.types,
        port=(port.get("name") or port.get("number")) if isinstance(port, dict) else port,
    )


def objects_of_pod(pod: api.Pod | Object) -> set[ObjectKey]:
    """Returns the Secrets, ConfigMaps, PVCs, ResourceClaims and ServiceAccount that a pod references."""
    metadata = pod["metadata"]
    status = pod.get("status") or {}
    named: list[tuple[str, str | None]] = [
        (_KUBELET_RESOURCES[reference.kind], reference.name)
        for reference in find_references("Pod", pod)
        if reference.kind in _KUBELET_RESOURCES and reference.group is None  # a data source may name any kind
    ]
    volumes = pod["spec"].get("volumes") or ()
    named += [("persistentvolumeclaims", pvc_name_of(volume, metadata["name"])) for volume in volumes]
    generated = [*(status.get("resourceClaimStatuses") or ()), status.get("extendedResourceClaimStatus") or {}]
    named += [("resourceclaims", claim_status.get("resourceClaimName")) for claim_status in generated]
    return {(plural, metadata["namespace"], name) for plural, name in named if name}
