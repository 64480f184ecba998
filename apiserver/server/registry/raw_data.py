"""The `data` of a ControllerRevision, which Kubernetes stores as the text that the client sent.

The field is immutable, and Kubernetes compares the texts. So an update fails if it only encodes the data differently: a
patch removes whitespace, and a strategic merge patch or an apply also sorts the keys. Unlike Kubernetes, we do not count
the escaping of <, > and &, so that clients need not encode like Go.

Upstream: runtime.RawExtension, pkg/apis/apps/validation (ValidateControllerRevisionUpdate).
"""

from __future__ import annotations

import json
import re

import orjson

from apiserver.errors import invalid
from apiserver.objects.meta import Object, equal_json, immutable
from apiserver.server.admission import Attributes, WriteOptions
from apiserver.server.storage import Stored

_JSON = "application/json"
_KEEP_ORDER = ("application/merge-patch+json", "application/json-patch+json")
_APPLY = "application/apply-patch+yaml"
_SORT_KEYS = (_APPLY, "application/strategic-merge-patch+json", "application/yaml")
_TOKEN = re.compile(r"[^\s,:}]")
_STRING_OR_SPACE = re.compile(r'("(?:[^"\\]|\\.)*")|\s+')
_ESCAPE = re.compile(r"\\(?:u00(3c|3e|26)|.)")


def encode_data(attributes: Attributes, before: Stored | None) -> str:
    """Returns the text in which a valid object stores `data`. Raises Invalid if it is not the stored text."""
    data = attributes.obj.get("data")
    old_text = None if before is None else find_data(before.value)
    text = _sent_text(attributes, old_text)
    if text is None or not equal_json(json.loads(text), data):  # a webhook may have changed it
        text = orjson.dumps(data).decode()
    if old_text not in (None, text):
        raise invalid(attributes.resource.group, attributes.resource.kind, attributes.name, [immutable("data", data)])
    return text


def _sent_text(attributes: Attributes, old_text: str | None) -> str | None:
    options = attributes.options
    assert isinstance(options, WriteOptions)
    media = options.content_type.partition(";")[0].strip()
    if media == _JSON:
        return find_data(options.body)
    if media in _KEEP_ORDER and old_text is not None:
        return _STRING_OR_SPACE.sub(lambda match: match[1] or "", old_text)
    if media in _SORT_KEYS and not (media == _APPLY and _has_same_fields(attributes.obj, attributes.old)):
        return orjson.dumps(attributes.obj.get("data"), option=orjson.OPT_SORT_KEYS).decode()
    return old_text  # protobuf, and an apply that changes nothing, carry the text as it is


def _has_same_fields(obj: Object, old: Object | None) -> bool:
    def fields(version: Object) -> Object:
        return {**version, "metadata": {**version["metadata"], "managedFields": None}}

    return old is not None and fields(obj) == fields(old)


def find_data(body: bytes) -> str | None:
    """Returns the text of `data` in a JSON object, on one line, because the events of a watch are lines."""
    text, decoder = body.decode(errors="replace"), json.JSONDecoder()
    key, data, at = None, None, text.find("{") + 1
    try:
        while token := _TOKEN.search(text, at):
            at = token.start()
            value, end = decoder.raw_decode(text, at)
            if key == "data":
                data = text[at:end]
            key, at = value if key is None else None, end
    except ValueError:
        return None
    if data is None:
        return None
    one_line = data.replace("\n", " ").replace("\r", " ")
    return _ESCAPE.sub(lambda match: chr(int(match[1], 16)) if match[1] else match[0], one_line)
