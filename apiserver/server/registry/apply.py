"""Server-side apply: a PATCH with a configuration, which updates an object or creates it.

Upstream: apiserver/pkg/endpoints/handlers/patch.go.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial

from apiserver.errors import StatusError, bad_request, conflict
from apiserver.objects.kinds.decoding import decode_object
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import (
    LAST_APPLIED,
    DecodeError,
    Object,
    apply_configuration,
    check_live,
    decode_typed,
    deep_copy,
    encode,
    format_time,
    parse_json,
    sorted_json,
    wrap_integers,
)
from apiserver.server.admission import WriteOptions
from apiserver.server.registry.field_versions import VersionConverter
from apiserver.server.registry.metadata import (
    build_write_context,
    check_names,
    has_same_content,
    has_same_metadata,
)
from apiserver.server.registry.registry import Registry
from apiserver.server.registry.writes import Write
from apiserver.server.storage import Stored

MAX_ANNOTATIONS_BYTES = 256 * 1024
"""Upstream's TotalAnnotationSizeLimitB. Beyond it, the last-applied annotation is dropped."""


class _Configuration:
    """An applied configuration, which can become the new object without being copied.

    Few requests need it again after that, such as one that has lost the race to create the object. They parse its JSON.
    """

    def __init__(self, config: Object) -> None:
        self._config: Object | None = config
        self._encoded = b""

    def read(self) -> Object:
        """Returns the configuration as it was sent. It is read-only, and valid until the next `take`."""
        if self._config is None:
            self._config = parse_json(self._encoded)
        return self._config

    def take(self) -> Object:
        """Returns the configuration as it was sent, for a caller that changes it."""
        config = self.read()
        self._encoded = encode(config)
        self._config = None
        return config


async def apply_object(
    registry: Registry,
    resource: Resource,
    namespace: str,
    name: str,
    config: Object,
    options: WriteOptions,
    *,
    force: bool = False,
    subresource: str = "",
) -> tuple[Stored, bool]:
    """Applies a configuration, which it may mutate. Returns the object and whether it was created.

    Raises Conflict for fields of other managers, NotFound for a subresource of a missing object, or BadRequest.
    """
    check_configuration(config, resource.api_version, resource.kind)
    now = format_time(registry.clock.now_s())
    writer = build_write_context(resource, subresource, options, now, VersionConverter(registry, resource, subresource))
    shape = resource.shape
    sent = _Configuration(config)
    has_effect = True

    def change(live: Object) -> Object:
        nonlocal has_effect
        if resource.may_not_fit and not resource.conforms(live):
            check_live(shape, live)
        merged, entries = apply_configuration(shape, live, sent.read(), writer, force=force)
        if live and (resource.rules.raw_fields or resource.uses_hub_hooks):
            # Before decoding, because even an empty map makes upstream convert the object and encode its raw fields again.
            has_effect = not (
                merged.get("metadata") and has_same_content(merged, live) and has_same_metadata(merged, live)
            )
        if resource.is_custom:
            obj = _decode_custom(resource, merged, live)
        elif merged is sent.read():
            obj = _decode_builtin(resource, sent.take, sent)
        else:
            obj = _decode_builtin(resource, partial(deep_copy, merged), sent)
        metadata = obj["metadata"]
        if not live and metadata.get("uid"):
            message = (
                f"uid mismatch: the provided object specified uid {metadata['uid']}, and no existing object was found"
            )
            raise conflict(resource.group, resource.plural, name, message)
        check_names(resource, metadata, namespace, name)
        # Kubernetes sets no defaults if the configuration changes nothing (structuredMergeManager.Apply).
        if resource.is_custom and live and not (has_same_content(obj, live) and has_same_metadata(obj, live)):
            resource.defaults(obj)
        if entries:
            metadata["managedFields"] = entries
        if writer.name == "kubectl":
            _refresh_last_applied(metadata, sent.read())
        return obj

    options = options._replace(tracks_fields=False, has_effect=lambda: has_effect)
    write = Write(resource, namespace, name, change, subresource, options, sets_defaults=not resource.is_custom)
    return await registry.update_or_create(write)


def _decode_builtin(resource: Resource, take_merged: Callable[[], Object], sent: _Configuration) -> Object:
    """Returns the merged object in canonical form. Raises 500, as upstream, for an invalid value.

    Each call of `take_merged` returns another instance of the merged object, because decoding changes it.
    """
    with suppress(DecodeError):
        decode_typed(obj := take_merged(), resource.schema)
        return obj
    try:
        decode_typed(obj := wrap_integers(take_merged(), resource.schema), resource.schema)
    except DecodeError as error:
        metadata = sent.read().get("metadata") or {}
        kind = f"{resource.group}/{resource.version}, Kind={resource.kind}"
        what = f"new object ({metadata.get('namespace') or ''}/{metadata.get('name') or ''}; {kind})"
        why = f"unable to convert unstructured object to {kind}: {error.converted}"
        raise StatusError(500, "", f"failed to convert {what} to proper version: {why}") from None
    return obj


def _decode_custom(resource: Resource, merged: Object, live: Object) -> Object:
    """Returns a copy of the merged object with canonical metadata. Its nulls stay, so that the schema rejects them."""
    obj: Object = deep_copy(merged)
    if not (live and obj.get("metadata") and has_same_metadata(obj, live)):  # stored metadata is already canonical
        decoded = {"metadata": obj.get("metadata")}
        decode_object(decoded, resource.schema, resource.version, resource.kind, field_validation="Ignore")
        obj["metadata"] = decoded.get("metadata") or {}
    return obj


def check_configuration(config: Object, api_version: str, kind: str) -> None:
    """Raises BadRequest for a configuration of another kind."""
    actual_api_version, actual_kind = config.get("apiVersion"), config.get("kind")
    if actual_api_version != api_version or actual_kind != kind:
        group, _, version = str(actual_api_version or "").rpartition("/")
        raise bad_request(f"invalid object type: {group}/{version}, Kind={actual_kind or ''}")


def _refresh_last_applied(metadata: Object, config: Object) -> None:
    """Updates the annotation of client-side apply, so that users of kubectl can return to client-side apply."""
    annotations = metadata.get("annotations") or {}
    if not annotations.get(LAST_APPLIED):
        return
    bare = deep_copy(config)
    if isinstance(bare.get("metadata"), dict) and isinstance(bare["metadata"].get("annotations"), dict):
        bare["metadata"]["annotations"].pop(LAST_APPLIED, None)
        if not bare["metadata"]["annotations"]:
            del bare["metadata"]["annotations"]
    annotations[LAST_APPLIED] = sorted_json(bare) + "\n"
    if len(encode(annotations)) > MAX_ANNOTATIONS_BYTES:
        del annotations[LAST_APPLIED]
