"""DefaultStorageClass and DefaultIngressClass admission plugins: set the default class of a PVC or an Ingress.

Upstream: plugin/pkg/admission/storage/storageclass/setdefault and plugin/pkg/admission/network/defaultingressclass.
"""

from __future__ import annotations

from apiserver.objects import api
from apiserver.server.admission.chain import (
    CREATE,
    INGRESS_CLASSES,
    STORAGE_CLASSES,
    Attributes,
    FullName,
    Plugin,
    PluginStep,
)


def _build(
    name: str,
    resource: str,
    classes: FullName[api.StorageClass] | FullName[api.IngressClass],
    field: str,
    old_annotation: str,
    *default_annotations: str,
) -> Plugin:
    """Builds a plugin that sets the spec field `field`. Older manifests name the class in `old_annotation`.

    `default_annotations` are the annotations that mark a class as the default. If several classes are marked, the newest wins.
    """

    async def set_default(attributes: Attributes) -> None:
        obj = attributes.obj
        annotations = obj["metadata"].get("annotations") or {}
        if (obj.get("spec") or {}).get(field) is not None or old_annotation in annotations:
            return
        candidates = [obj["metadata"] for obj in await attributes.objects.list_cached(classes)]
        defaults = [
            candidate
            for candidate in candidates
            if any((candidate.get("annotations") or {}).get(key) == "true" for key in default_annotations)
        ]
        defaults.sort(key=lambda metadata: str(metadata["name"]))
        defaults.sort(key=lambda metadata: str(metadata.get("creationTimestamp", "")), reverse=True)
        if defaults:
            obj.setdefault("spec", {})[field] = defaults[0]["name"]

    return Plugin(name, (PluginStep(set_default, (CREATE,), (resource,)),))


DEFAULT_STORAGE_CLASS = _build(
    "DefaultStorageClass",
    "persistentvolumeclaims",
    STORAGE_CLASSES,
    "storageClassName",
    "volume.beta.kubernetes.io/storage-class",
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
)
DEFAULT_INGRESS_CLASS = _build(
    "DefaultIngressClass",
    "ingresses.networking.k8s.io",
    INGRESS_CLASSES,
    "ingressClassName",
    "kubernetes.io/ingress.class",
    "ingressclass.kubernetes.io/is-default-class",
)
