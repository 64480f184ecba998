"""VolumeAttachment (storage.k8s.io/v1): a request to attach a volume to a node.

Upstream: pkg/apis/storage/v1/defaults.go, pkg/apis/storage/validation, pkg/registry/storage/volumeattachment.
"""

from __future__ import annotations

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.core.persistent_volume import validate_inline_volume
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import ID_RANGE, csi_driver, dns_subdomain, immutable_fields
from apiserver.objects.kinds.metadata import is_new
from apiserver.objects.kinds.pod_template.volumes import default_volume_source
from apiserver.objects.kinds.strategy import empty_status, replace_only_status
from apiserver.objects.kinds.tables import AGE, NAME, column, table_of
from apiserver.objects.meta import forbidden, invalid, missing, too_long

_MAX_METADATA_BYTES, _MAX_MESSAGE_BYTES = 256 * 1024, 1024


def _default(attachment: api.VolumeAttachment) -> None:
    source = (attachment.get("spec") or {}).get("source") or {}
    default_volume_source(source.get("inlineVolumeSpec") or {})


def _validate(attachment: api.VolumeAttachment) -> list[Cause]:
    spec = attachment.get("spec") or {}
    attacher, source = spec.get("attacher", ""), spec.get("source") or {}
    name, inline = source.get("persistentVolumeName"), source.get("inlineVolumeSpec")
    causes = csi_driver(attacher, "spec.attacher")
    last: list[Cause] = []
    if not is_enabled("ZeroValuesOnlyRequired"):
        last, causes = causes, [] if attacher else [missing("spec.attacher")]
    if (name is None) == (inline is None):
        why = "must specify exactly one of inlineVolumeSpec and persistentVolumeName"
        causes.append(missing("spec.source", why) if name is None else forbidden("spec.source", why))
    elif name == "":
        causes.append(missing("spec.source.persistentVolumeName", "must specify non empty persistentVolumeName"))
    elif inline is not None:
        causes += validate_inline_volume(inline, "spec.source.inlineVolumeSpec")
    causes += dns_subdomain(spec.get("nodeName", ""), "spec.nodeName")
    if not is_new(attachment):  # upstream checks the form of these names only on create
        return causes
    return causes + last + ([] if name is None else dns_subdomain(name, "spec.source.persistentVolumeName"))


def _validate_status(attachment: api.VolumeAttachment, old: api.VolumeAttachment) -> Causes:
    status = attachment.get("status") or {}
    metadata = status.get("attachmentMetadata") or {}
    if sum(len(key.encode()) + len(value.encode()) for key, value in metadata.items()) > _MAX_METADATA_BYTES:
        yield too_long("status.attachmentMetadata", _MAX_METADATA_BYTES)
    for field, error in (("attachError", status.get("attachError")), ("detachError", status.get("detachError"))):
        if error is None:
            continue
        if len(error.get("message", "").encode()) > _MAX_MESSAGE_BYTES:
            yield too_long(f"status.{field}.message", _MAX_MESSAGE_BYTES)
        if error.get("errorCode", 0) < 0:
            yield invalid(f"status.{field}.errorCode", error["errorCode"], ID_RANGE)


RESOURCE = declare(
    "storage.k8s.io/v1 volumeattachments",
    api.VolumeAttachment,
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
    defaults=_default,
    prepare_create=empty_status,
    prepare_status_update=replace_only_status,
    validate=_validate,
    validate_status=_validate_status,
    validate_update=immutable_fields("spec"),
)
