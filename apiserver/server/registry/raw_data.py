"""Raw fields, which Kubernetes stores as the text that the client sent: a ControllerRevision's data, and device parameters.

Kubernetes compares the texts. So an update changes such a field if it only encodes it differently, and fails if the field
is immutable: a patch removes whitespace, and a strategic merge patch or an apply also sorts the keys. Unlike Kubernetes, we
do not count the escaping of <, > and &, so that clients need not encode like Go.

Upstream: runtime.RawExtension, pkg/apis/apps/validation (ValidateControllerRevisionUpdate), pkg/apis/resource/validation.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

import orjson

from apiserver.errors import Cause
from apiserver.objects.kinds.resource import RawField, Resource
from apiserver.objects.meta import Object, equal_json, find_field, format_time, immutable
from apiserver.server.admission import Attributes, WriteOptions
from apiserver.server.registry.field_versions import VersionConverter
from apiserver.server.registry.metadata import build_write_context, track_update
from apiserver.server.registry.resources import ServedResources
from apiserver.server.registry.validation import FindCauses
from apiserver.server.storage import Stored

Place = tuple[str | int, ...]
"""The keys and indexes that lead to a value."""
RawTexts = dict[Place, str]

_JSON = "application/json"
_KEEP_ORDER = ("application/merge-patch+json", "application/json-patch+json")
_SORT_KEYS = ("application/apply-patch+yaml", "application/strategic-merge-patch+json", "application/yaml")
_TOKEN = re.compile(r"[^\s,:]")
_STRING_OR_SPACE = re.compile(r'("(?:[^"\\]|\\.)*")|\s+')
_ESCAPE = re.compile(r"\\(?:u00(3c|3e|26)|.)")
_DECODER = json.JSONDecoder()


def add_text_errors(find_causes: FindCauses, attributes: Attributes, before: Stored, obj: Object) -> list[Cause]:
    """Returns the errors of `find_causes` for an update, and one for each immutable field with a new text."""
    causes = find_causes(obj)
    for field in attributes.resource.raw_fields:
        if field.immutable and _compare_texts(field, attributes, obj, before)[1]:
            cause = immutable(field.immutable, find_field(obj, field.immutable))
            if not any(known.field == cause.field and known.message.endswith("is immutable") for known in causes):
                causes.append(cause)
    return causes


def choose_texts(registry: ServedResources, attributes: Attributes, obj: Object, before: Stored | None) -> RawTexts:
    """Returns the texts in which a valid object stores its raw fields. Records a change of a text in `obj`."""
    options = attributes.options
    assert isinstance(options, WriteOptions)
    chosen: RawTexts = {}
    for field in attributes.resource.raw_fields:
        texts, changed = _compare_texts(field, attributes, obj, before)
        chosen |= texts
        if before is not None and changed and not field.immutable:
            obj["metadata"]["generation"] = before.obj["metadata"].get("generation", 0) + 1
            if options.tracks_fields:
                _take_ownership(registry, attributes.requested, options, obj, changed[0])
    return chosen


def stored_texts(resource: Resource, stored: Stored) -> RawTexts:
    """Returns the texts of all raw fields of a stored object."""
    texts: RawTexts = {}
    for field in resource.raw_fields:
        texts |= find_texts(stored.value, field.path)
    return texts


def _compare_texts(
    field: RawField, attributes: Attributes, obj: Object, before: Stored | None
) -> tuple[RawTexts, list[Place]]:
    """Returns the texts that a write gives to a raw field, and the places at which they differ from stored ones."""
    options = attributes.options
    assert isinstance(options, WriteOptions)
    values = dict(_find_values(obj, field.path.split("."), ()))
    if not values:
        return {}, []
    old_texts = {} if before is None else find_texts(before.value, field.path)
    media = options.content_type.partition(";")[0].strip()
    subresource = "status" if field.path.startswith("status.") else ""  # other writes restore the field
    # Our components cannot repeat the text, because they do not send protobuf, which carries it as it is.
    keeps_text = before is not None and (options.is_from_component or attributes.subresource != subresource)
    if keeps_text or not options.has_effect():
        sent = old_texts
    elif media == _JSON:
        sent = find_texts(options.body, field.path)
    elif media in _KEEP_ORDER:
        sent = {place: _STRING_OR_SPACE.sub(lambda match: match[1] or "", text) for place, text in old_texts.items()}
    elif media in _SORT_KEYS:
        sent = {place: orjson.dumps(value, option=orjson.OPT_SORT_KEYS).decode() for place, value in values.items()}
    else:
        sent = old_texts
    texts = {  # a patch or a webhook may have changed a value
        place: sent[place]
        if place in sent and equal_json(json.loads(sent[place]), value)
        else orjson.dumps(value).decode()
        for place, value in values.items()
    }
    return texts, [place for place, text in texts.items() if old_texts.get(place, text) != text]


def _take_ownership(
    registry: ServedResources, served: Resource, options: WriteOptions, obj: Object, place: Place
) -> None:
    """Makes the writer the owner of a raw field. The field manager compares values, so it has not seen a new spelling."""
    now = format_time(registry.clock.now_s())
    writer = build_write_context(served, "", options, now, VersionConverter(registry, served, ""))
    track_update(served, obj, _replace(obj, place, "another value"), writer)


def _find_values(value: Any, steps: list[str], place: Place) -> Iterator[tuple[Place, Any]]:
    if not steps:
        yield place, value
    elif steps[0] == "*":
        for index, item in enumerate(value or ()):
            yield from _find_values(item, steps[1:], (*place, index))
    elif value and steps[0] in value:
        yield from _find_values(value[steps[0]], steps[1:], (*place, steps[0]))


def find_texts(body: bytes, path: str) -> RawTexts:
    """Returns the texts at a path in a JSON object, each on one line, because the events of a watch are lines."""
    texts: RawTexts = {(): body.decode(errors="replace").strip()}
    try:
        for step in path.split("."):
            texts = {
                (*place, key): member
                for place, text in texts.items()
                for key, member in _split(text)
                if step in ("*", key)
            }
    except ValueError:
        return {}
    return {place: _normalize(text) for place, text in texts.items()}


def _split(text: str) -> Iterator[tuple[str | int, str]]:
    """Yields the members of a JSON object or the items of an array, with their keys or indexes. Raises ValueError."""
    parts, at = [], 1
    while text.startswith(("{", "[")) and (token := _TOKEN.search(text, at)) and token[0] not in "}]":
        at = _DECODER.raw_decode(text, token.start())[1]
        parts.append(text[token.start() : at])
    if text.startswith("["):
        yield from enumerate(parts)
    else:
        yield from zip(map(json.loads, parts[::2]), parts[1::2], strict=True)


def _normalize(text: str) -> str:
    one_line = text.replace("\n", " ").replace("\r", " ")
    return _ESCAPE.sub(lambda match: chr(int(match[1], 16)) if match[1] else match[0], one_line)


def with_texts(obj: Object, texts: RawTexts) -> Object:
    """Returns a copy of the object that is encoded with these texts."""
    for place, text in texts.items():
        obj = _replace(obj, place, orjson.Fragment(text))
    return obj


def _replace(holder: Any, place: Place, value: Any) -> Any:
    if not place:
        return value
    result = holder.copy()
    result[place[0]] = _replace(holder[place[0]], place[1:], value)
    return result
