"""Encodes watch events in the negotiated format: JSON lines or protobuf frames.

A renderer takes the objects that the watch cache holds. Watches whose renderers have the same key share the encoded events.

Upstream: the watch encoder in apiserver/pkg/endpoints/handlers/response.go.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping

from apiserver.errors import StatusError
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import (
    INCLUDE_OBJECT,
    Object,
    build_table,
    encode,
    hide_annotations,
    merge_patch,
    partial_object,
    sorted_copy,
    with_zero_values,
)
from apiserver.objects.protobuf import encode_message, watch_frame, wrap
from apiserver.server.http.encoding.media import (
    META_VERSION,
    OBJECT,
    PARTIAL,
    PROTOBUF,
    TABLE,
    ResponseFormat,
    in_requested_version,
)
from apiserver.server.http.responses import encode_as, parse_include_object, partial_message, protobuf_parts
from apiserver.server.registry import as_served
from apiserver.server.storage import BOOKMARK, JsonRender, Render, Stored
from kvcluster.support.timing.clock import Clock

INITIAL_EVENTS_END = "k8s.io/initial-events-end"
"""Annotation of the bookmark that ends the initial events of a watch."""


def build_renderer(resource: Resource, format: ResponseFormat, query: Mapping[str, str], clock: Clock) -> Render:
    """Returns the function that encodes events in this format. Raises BadRequest for a Table's unknown includeObject."""
    render: Render
    if format.form == TABLE:
        render = _TableRenderer(resource, format, parse_include_object(query), clock)
    elif format.form != OBJECT:
        render = _MetadataRenderer(resource, format)
    else:
        render = _ProtobufRenderer(resource) if format.media == PROTOBUF else JsonRender()
    return render if resource.hub is None else _VersionRenderer(resource, render)


class _ProtobufRenderer:
    """Renders whole objects in protobuf."""

    key: Hashable = "protobuf"

    def __init__(self, resource: Resource) -> None:
        self._resource = resource

    def __call__(self, type: str, stored: Stored, first: bool) -> bytes:
        resource = self._resource
        return watch_frame(type, wrap(resource.api_version, resource.kind, *protobuf_parts(resource, stored)))


class _TableRenderer:
    """Renders Tables of one row. Only the first event of a watch has `columnDefinitions`."""

    def __init__(self, resource: Resource, format: ResponseFormat, include: str, clock: Clock) -> None:
        self.key: Hashable = (format, include)
        self._resource = resource
        self._format = format
        self._include = include
        self._clock = clock

    def __call__(self, type: str, stored: Stored, first: bool) -> bytes:
        resource, metadata = self._resource, stored.metadata
        needs_all_fields = self._include == INCLUDE_OBJECT or resource.is_custom
        table = build_table(
            [stored.obj if needs_all_fields else {**stored.outline, "metadata": metadata}],
            *resource.table,
            self._clock.now_s(),
            metadata={"resourceVersion": metadata.get("resourceVersion", "")},
            include_object=self._include,
            with_columns=first,
            conditions=resource.row_conditions,
        )
        hide_annotations(table, resource.field_annotations)
        return _encode_event(type, in_requested_version(self._format, table), self._format.media)


class _MetadataRenderer:
    """Renders the metadata of objects (PartialObjectMetadata)."""

    def __init__(self, resource: Resource, format: ResponseFormat) -> None:
        self.key: Hashable = format
        self._resource = resource
        self._format = format

    def __call__(self, type: str, stored: Stored, first: bool) -> bytes:
        if self._format.media == PROTOBUF:
            return watch_frame(type, wrap(META_VERSION, PARTIAL, partial_message(self._resource, stored)))
        form = hide_annotations(partial_object({"metadata": stored.metadata}), self._resource.field_annotations)
        return _encode_event(type, in_requested_version(self._format, form), self._format.media)


class _VersionRenderer:
    """Converts objects from the storage version to the requested version, and renders them."""

    def __init__(self, resource: Resource, render: Render) -> None:
        self.key: Hashable = (resource, render.key)
        self._resource = resource
        self._render = render

    def __call__(self, type: str, stored: Stored, first: bool) -> bytes:
        return self._render(type, as_served(self._resource, stored), first)


def _encode_event(type: str, obj: Object, media: str) -> bytes:
    if media == PROTOBUF:
        return watch_frame(type, encode_as(media, obj))
    return encode({"type": type, "object": obj}) + b"\n"


def encode_error(error: StatusError, format: ResponseFormat) -> bytes:
    """Encodes an ERROR event."""
    return _encode_event("ERROR", error.to_status(), format.media)


def encode_bookmark(resource: Resource, revision: int, format: ResponseFormat, *, ends_initial_events: bool) -> bytes:
    """Encodes a BOOKMARK event with the kind and resourceVersion. `ends_initial_events` sets INITIAL_EVENTS_END."""
    metadata: Object = {"resourceVersion": str(revision)}
    if ends_initial_events:
        metadata["annotations"] = {INITIAL_EVENTS_END: "true"}
    obj: Object = {"kind": resource.kind, "apiVersion": resource.api_version, "metadata": metadata}
    if format.form == TABLE:
        rows = [{"cells": [None] * len(resource.table.columns), "object": partial_object(obj)}]
        obj = {
            "kind": "Table",
            "apiVersion": "meta.k8s.io/v1",
            "metadata": {"resourceVersion": str(revision)},
            "columnDefinitions": None,
            "rows": rows,
        }
    elif format.form != OBJECT:
        obj = partial_object(obj)
    elif resource.is_custom:  # it has no zero values, and its keys are sorted
        obj = sorted_copy(obj)
    else:
        obj = with_zero_values(merge_patch(obj, resource.empty_fields), resource.schema)
    if format.form == OBJECT and format.media == PROTOBUF:
        message = encode_message(resource.schema_name, obj)
        return watch_frame(BOOKMARK, wrap(resource.api_version, resource.kind, message))
    return _encode_event(BOOKMARK, in_requested_version(format, obj), format.media)
