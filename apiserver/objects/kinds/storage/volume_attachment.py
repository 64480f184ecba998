"""VolumeAttachment (storage.k8s.io/v1): a request to attach a volume to a node.

Upstream: pkg/apis/storage/v1/defaults.go, pkg/apis/storage/validation, pkg/registry/storage/volumeattachment.
"""

from __future__ import annotations

from apiserver.errors import Cause
from apiserver.features import is_enabled
from apiserver.objects.kinds.core.persistent_volume import validate_inline_volume
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import csi_driver, dns_subdomain, immutable_fields
from apiserver.objects.kinds.strategy import empty_status, replace_only_status
from apiserver.objects.kinds.tables import AGE, NAME, column, nested, table_of
from apiserver.objects.meta import Object, forbidden, missing, too_long

_MAX_ATTACHED_BYTES = 256


def _validate(attachment: Object) -> list[Cause]:
    spec, attached = nested(attachment, "spec"), nested(nested(attachment, "status"), "attachmentMetadata")
    attacher, source = spec.get("attacher", ""), spec.get("source") or {}
    name, inline = source.get("persistentVolumeName"), source.get("inlineVolumeSpec")
    causes = csi_driver(attacher, "spec.attacher")
    last: list[Cause] = []
    if not is_enabled("ZeroValuesOnlyRequired"):
        last, causes = causes, [] if attacher else [missing("spec.attacher")]
    if (name is None) == (inline is None):
        why = "must specify exactly one of inlineVolumeSpec and persistentVolumeName"
        causes.append(missing("spec.source", why) if name is None else forbidden("spec.source", why))
    elif name is not None:
        why = "must specify non empty persistentVolumeName"
        path = "spec.source.persistentVolumeName"
        causes += dns_subdomain(name, path) if name else [missing(path, why)]
    elif inline is not None:
        causes += validate_inline_volume(inline, "spec.source.inlineVolumeSpec")
    causes += dns_subdomain(spec.get("nodeName", ""), "spec.nodeName")
    long = [key for key in attached if len(key) > _MAX_ATTACHED_BYTES]
    return causes + [too_long("status.attachmentMetadata", _MAX_ATTACHED_BYTES)] * len(long) + last


RESOURCE = declare(
    "storage.k8s.io/v1 volumeattachments",
    table=table_of(
        NAME,
        column("Attacher", "spec.attacher", format="name"),
        column("PV", "spec.source.persistentVolumeName"),
        column("Node", "spec.nodeName"),
        column("Attached", "status.attached", False, "boolean"),
        AGE,
    ),
    unconditional_update=False,
    returns_deleted=True,
    status_reset_fields={"f:spec": {}, "f:metadata": {}},
    prepare_create=empty_status,
    prepare_status_update=replace_only_status,
    validate=_validate,
    validate_update=immutable_fields("spec"),
)
