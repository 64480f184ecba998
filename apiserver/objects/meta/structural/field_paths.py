"""Resolves the `fieldPath` of a validation rule, or the path of a selectable field, in a schema.

    .spec.replicas    .labels['example.com/name']

Upstream: apiextensions-apiserver/pkg/apiserver/schema/cel (ValidFieldPath).
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

from apiserver.objects.meta.causes import at, child
from apiserver.objects.meta.structural.schema import Schema

_TOKEN = re.compile(r"'.*?(?<!\\)'|'.*|[.\[\]]|[^.\[\]]+", re.DOTALL)
_ESCAPE = re.compile(r"\\.")
_ESCAPED = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v", "'": "'", "\\": "\\"}


class FieldPath(NamedTuple):
    """A resolved path.

    Attributes:
        names: The names of its properties and map keys.
        shown: The path as errors show it, with map keys in brackets.
        schema: The schema of the field. A value under `additionalProperties: true` has none.
    """

    names: tuple[str, ...]
    shown: str
    schema: Schema | None


def resolve_field_path(text: str, schema: Schema, *, allows_brackets: bool = True) -> FieldPath:
    """Finds the field at a path below a schema. Raises ValueError with Kubernetes' message."""
    path = FieldPath((), "", schema)
    for name in _names(text, allows_brackets):
        parent = path.schema
        if parent is None or not (name in parent.properties if parent.properties else parent.has_additional):
            raise ValueError("does not refer to a valid field")
        shown = child(path.shown, name) if parent.properties else at(path.shown, name)
        path = FieldPath((*path.names, name), shown, parent.properties.get(name, parent.additional))
    return path


def _names(text: str, allows_brackets: bool) -> Iterator[str]:
    tokens = iter(_TOKEN.findall(text))

    def take() -> str:
        token: str | None = next(tokens, None)
        if token is None:
            raise ValueError("unexpected end of JSON path")
        return token

    for token in tokens:
        if token == ".":
            yield take()
        elif token != "[":
            raise ValueError(f"expected [ or . but got: {token}")
        elif not allows_brackets:
            raise ValueError("array notation is not allowed")
        else:
            yield _unquote(take())
            if (end := take()) != "]":
                raise ValueError(f"expected ] but got {end}")


def _unquote(token: str) -> str:
    if len(token) < 2 or token[0] != "'" or token[-1] != "'":
        raise ValueError(f"expected single quoted string but got {token}")
    try:
        return _ESCAPE.sub(lambda match: _ESCAPED[match[0][1]], token[1:-1])
    except KeyError as error:
        raise ValueError(f"invalid string literal: invalid escape char \\{error.args[0]}") from None
