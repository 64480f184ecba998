"""Parses YAML by the rules of Kubernetes.

    yes, on, y …     booleans, as in YAML 1.1
    010, 0x8, 0b1    numbers, but 1:30 is a string (in YAML 1.1, it is a number with base 60)
    2020-01-01       a string, like every date
    !!com.Class      an unknown tag is ignored, but a scalar with one is a string
    <<: *defaults    a merge key: copies missing fields from another map

Values are built directly from the parser's events, and counted. An aliased value is counted once per use, because a few
lines of aliases can represent more than fits into memory.

Upstream: sigs.k8s.io/yaml (goyaml.v2, resolve.go).
"""

from __future__ import annotations

import re
from base64 import b64decode
from collections.abc import Iterator
from math import isfinite, isinf
from typing import Any

import yaml

from apiserver.objects.meta.documents import Document, DuplicateKey

MAX_DEPTH = 200
"""A deeper document is rejected. It stays below the 255 levels that orjson can encode."""
MAX_EVENTS = 250_000
"""Maximum number of values, keys, and ends of maps and lists in a document.

Large CRDs have 50,000. A document with more, also by aliases, is rejected.
"""

_PREFIX = "tag:yaml.org,2002:"
_STARTS = frozenset("+-.0123456789yYnNtTfFoO~")
_WORDS: dict[str, Any] = {
    **dict.fromkeys(("y", "Y", "yes", "Yes", "YES", "true", "True", "TRUE", "on", "On", "ON"), True),
    **dict.fromkeys(("n", "N", "no", "No", "NO", "false", "False", "FALSE", "off", "Off", "OFF"), False),
    **dict.fromkeys(("", "~", "null", "Null", "NULL"), None),
    **dict.fromkeys((".nan", ".NaN", ".NAN"), float("nan")),
    **dict.fromkeys((".inf", ".Inf", ".INF", "+.inf", "+.Inf", "+.INF"), float("inf")),
    **dict.fromkeys(("-.inf", "-.Inf", "-.INF"), float("-inf")),
}
_INTEGER = re.compile(r"[-+]?(?:0[xX][0-9a-fA-F]++|0[oO]?[0-7]++|0[bB][01]++|[1-9][0-9]*+|0)")
_FLOAT = re.compile(r"[-+]?(?:\.[0-9]++|[0-9]++(?:\.[0-9]*+)?)(?:[eE][-+]?[0-9]++)?")
_DATE = re.compile(r"[0-9]{4}-[0-9]{1,2}-[0-9]{1,2}")
NUMBER = re.compile(f"(?:{_INTEGER.pattern}|{_FLOAT.pattern})$")
MAX_DIGITS = 400
"""Maximum length of a number.

Longer ones are read as strings. The largest double has 309 digits, and converting a number takes quadratic time.
"""
_MERGE = object()
_ITEM_DEPTH = 2
"""The number of collections around an item of a List: the document, and its `items`."""
_STREAM_NAME = re.compile(r'^  in "[^"]*",', re.M)
"""The start of a position in PyYAML's messages. It names the stream, not the file."""


class _Loader(getattr(yaml, "CSafeLoader", yaml.SafeLoader)):  # type: ignore[misc]
    """The YAML loader, of which only the parser is used."""


class _ChunkReader:
    """A file-like view of a body. The C parser only lets other threads run when it calls `read`."""

    name = "body"

    def __init__(self, body: bytes) -> None:
        self._body = body
        self._at = 0

    def read(self, size: int = -1, /) -> bytes:
        at = self._at
        self._at += size
        return self._body[at : at + size]


class _OpenCollection:
    """A map or a list that is still being parsed. `size` is the number of values in it so far."""

    __slots__ = ("value", "anchor", "is_flow", "size", "key", "key_line", "has_key", "merged", "seen")

    def __init__(self, value: Any, anchor: str | None, *, is_flow: bool) -> None:
        self.value = value
        self.anchor = anchor
        self.is_flow = is_flow
        self.size = 1
        self.key: Any = None
        self.key_line = 0
        self.has_key = False
        self.merged: list[dict[Any, Any]] = []
        self.seen: set[str] = set()


def read_yaml(body: bytes, *, first_only: bool = False, rejects_local_tags: bool = False) -> tuple[Any, list[str]]:
    """Returns the value, and errors for duplicate keys, such as `line 4: key "name" already set in map`.

    With `first_only`, further documents are ignored instead of rejected. `rejects_local_tags` is for our own file formats:
    YAML takes an unquoted selector such as `!canary` for a tag, and ignoring the tag would leave an empty selector.

    Raises yaml.YAMLError, or ValueError for a document that is too deep or too large, or has a value that contradicts its tag.
    """
    reader = _Reader()
    for event in _parse(body):
        if rejects_local_tags and (getattr(event, "tag", None) or "").startswith("!"):
            raise ValueError(f"line {event.start_mark.line + 1}: a string that starts with '!' needs quotes")
        reader.take(event)
        if first_only and type(event) is yaml.DocumentEndEvent:
            break
    return reader.result, [*map(str, reader.duplicates)]


def read_documents(body: bytes) -> list[Document]:
    """Parses all documents of a file. For duplicate keys, the last one wins. Raises the errors of `read_yaml`."""
    documents = []
    reader = _Reader()
    is_json = body.lstrip().startswith(b"{")  # as kubectl decides it
    for event in _parse(body, is_json=is_json):
        reader.take(event)
        if type(event) is yaml.DocumentEndEvent:
            documents.append(Document(reader.result, reader.line, reader.item_lines, reader.duplicates))
            reader = _Reader()
    return documents


def _parse(body: bytes, *, is_json: bool = False) -> Iterator[Any]:
    """Returns the parser's events. Only JSON may escape a slash: libyaml allows it, but YAML 1.1 and upstream do not."""
    events: Iterator[Any] = yaml.parse(_ChunkReader(body), Loader=_Loader)
    if is_json or rb"\/" not in body:
        return events
    # Only the parser knows where a backslash starts an escape. So it also reads a copy with an escape that it rejects.
    checked = yaml.parse(_ChunkReader(body.replace(rb"\/", rb"\q")), Loader=_Loader)
    return (event for event, _ in zip(events, checked, strict=True))


def describe_yaml_error(error: Exception) -> str:
    """Returns the message of an error in a file as one line. The caller names the file."""
    return " ".join(_STREAM_NAME.sub("at", str(error)).split())


class _Reader:
    def __init__(self) -> None:
        self.result: Any = None
        self.line = 0
        self.item_lines: list[int] = []
        self.duplicates: list[DuplicateKey] = []
        self._documents = 0
        self._open: list[_OpenCollection] = []
        self._anchors: dict[str, tuple[Any, int]] = {}  # anchor → (value, its size)
        self._events = 0

    def take(self, event: Any) -> None:
        self._events += 1
        if self._events > MAX_EVENTS:
            raise ValueError("document has too many values")
        kind = type(event)
        if len(self._open) <= _ITEM_DEPTH and issubclass(kind, yaml.NodeEvent):
            self._record_line(event.start_mark.line + 1)
        if kind is yaml.ScalarEvent:
            value = _resolve(event)
            self._check_scalar(value, event)
            if event.anchor is not None:
                self._anchors[event.anchor] = value, 1
            self._add(value, 1, event)
        elif kind is yaml.MappingStartEvent or kind is yaml.SequenceStartEvent:
            if len(self._open) >= MAX_DEPTH:
                raise ValueError("exceeded max depth")
            value = {} if kind is yaml.MappingStartEvent else []
            self._open.append(_OpenCollection(value, event.anchor, is_flow=bool(event.flow_style)))
        elif kind is yaml.MappingEndEvent or kind is yaml.SequenceEndEvent:
            closed = self._open.pop()
            for fields in closed.merged:
                for key, inner in fields.items():
                    closed.value.setdefault(key, inner)
            if closed.anchor is not None:
                self._anchors[closed.anchor] = closed.value, closed.size
            self._add(closed.value, closed.size, event)
        elif kind is yaml.AliasEvent:
            if event.anchor not in self._anchors:
                raise ValueError(f"unknown anchor '{event.anchor}' referenced, or one that contains itself")
            self._add(*self._anchors[event.anchor], event)
        elif kind is yaml.DocumentStartEvent:
            if event.version not in (None, (1, 1)):
                raise ValueError("found incompatible YAML document")
            self._documents += 1
            if self._documents > 1:
                raise ValueError("expected a single document")

    def _check_scalar(self, value: Any, event: Any) -> None:
        """Raises ValueError for a scalar that libyaml accepts, but upstream cannot parse or convert to JSON."""
        if not self._open:
            return
        parent = self._open[-1]
        is_key = type(parent.value) is dict and not parent.has_key
        if parent.is_flow and not event.style and "?" in event.value:
            problem = "a string with '?' needs quotes inside braces or brackets"
        elif is_key and value is None:
            problem = "null cannot be a key"
        elif not is_key and type(value) is float and not isfinite(value):
            problem = f"unsupported value: {event.value}"
        else:
            return
        raise ValueError(f"line {event.start_mark.line + 1}: {problem}")

    def _record_line(self, line: int) -> None:
        """Records where a value starts, if it is the document itself or an item of its `items`."""
        if not self._open:
            self.line = line
        elif len(self._open) == _ITEM_DEPTH and self._open[0].key == "items":
            self.item_lines.append(line)

    def _add(self, value: Any, size: int, event: Any) -> None:
        """Adds a parsed value, which contains `size` values."""
        if not self._open:
            self.result = value
            return
        parent = self._open[-1]
        parent.size += size
        if parent.size > MAX_EVENTS:
            raise ValueError("document contains excessive aliasing")
        if type(parent.value) is list:
            parent.value.append(value)
        elif not parent.has_key:
            if isinstance(value, dict | list):
                raise ValueError("a map or a list cannot be a key")
            is_merge = value == "<<" and type(event) is yaml.ScalarEvent and event.implicit[0]
            parent.key, parent.has_key = _MERGE if is_merge else value, True
            parent.key_line = event.start_mark.line + 1
        else:
            parent.has_key = False
            self._set(parent, value, event)

    def _set(self, parent: _OpenCollection, value: Any, event: Any) -> None:
        key = parent.key
        if key is _MERGE:
            parent.merged += value if isinstance(value, list) else [value]
            if not all(isinstance(mapping, dict) for mapping in parent.merged):
                raise ValueError("map merge requires map or sequence of maps as the value")
            return
        if key in parent.value:
            self.duplicates.append(DuplicateKey(key, parent.key_line, len(self._open), event.start_mark.line + 1))
        parent.value[key] = value


def _resolve(event: Any) -> Any:
    text, tag = event.value, event.tag
    if tag is None or tag == "!":
        if tag == "!" or not event.implicit[0]:
            return text
        return _resolve_plain(text) if not text or text[0] in _STARTS else text
    name = tag.removeprefix(_PREFIX)
    if name == tag or name not in ("binary", "bool", "int", "float", "null", "timestamp"):
        return text
    if name == "timestamp" and _DATE.match(text):
        return text
    if name == "binary":
        return b64decode(text.replace("\r", "").replace("\n", ""), validate=True).decode()
    value = _resolve_plain(text)
    if name == "float" and type(value) is int:
        return value
    if name != {bool: "bool", int: "int", float: "float", type(None): "null"}.get(type(value)):
        raise ValueError(f"cannot decode `{text[:80]}` as a {tag}")
    return value


def _resolve_plain(text: str) -> Any:
    """Resolves a plain (unquoted) scalar to its value."""
    if text in _WORDS:
        return _WORDS[text]
    if text[0] not in "+-.0123456789" or len(text) > MAX_DIGITS:
        return text
    plain = text.replace("_", "") if text[0] != "." else text
    if _INTEGER.fullmatch(plain):
        digits = plain.lstrip("+-")
        is_octal = len(digits) > 1 and digits[0] == "0" and digits[1].isdigit()
        integer = int(plain, 8 if is_octal else 0)
        # Go tries an int64, and then a uint64, which has no sign. A larger number is a decimal float, or else a string.
        has_sign = digits != plain
        if -(2**63) <= integer < (2**63 if has_sign else 2**64):
            return integer
    if _FLOAT.fullmatch(plain):
        value = float(plain)
        if isinf(value):
            return text
        return int(value) if value.is_integer() and abs(value) < 2**63 else value  # 1.0 and 1e3 become 1 and 1000
    return text
