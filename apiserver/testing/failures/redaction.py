"""Hides the values of Secrets in a text, such as the log of an operator in a failure report."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Callable, Sequence, Set
from contextlib import suppress
from typing import TYPE_CHECKING

from apiserver.client import Object

if TYPE_CHECKING:
    from apiserver.server.registry import Registry
    from kvcluster.client import Client

MIN_SECRET_CHARS = 4
"""Shorter values of Secrets are not redacted in other strings, where they would match by chance."""
LONG_SECRET_CHARS = 8
"""A value or line of this length is redacted even inside a word."""
LOG_LINES = 30
"""The lines of the operator's output that a report shows. Go's loggers print a stack trace below each error."""
REDACTED = "<secret>"
ELLIPSIS = "…"


def decode_secret(value: str) -> str:
    """Decodes a value in the `data` of a Secret. Binary data stays in base64."""
    try:
        return base64.b64decode(value).decode()
    except ValueError:
        return value


def list_secret_values(secret: Object) -> list[str]:
    """Returns the forms in which the values of a Secret may appear in a text: in base64, decoded, quoted, and line by line."""
    values: list[str] = []
    for encoded in (secret.get("data") or {}).values():
        decoded = decode_secret(encoded).strip()
        if len(decoded) < MIN_SECRET_CHARS:
            continue
        escaped = [json.dumps(decoded), json.dumps(decoded, ensure_ascii=False), repr(decoded)]
        values += dict.fromkeys([encoded, decoded, " ".join(decoded.split()), *(text[1:-1] for text in escaped)])
        values += [line for line in decoded.splitlines() if len(line) >= LONG_SECRET_CHARS]
    return values


def choose_hidden_values(values: Set[str], object_names: Set[str]) -> list[str]:
    """Returns the values to pass to `redact`. The longest comes first, because it may contain a shorter one.

    A value that is also the name of an object, as the name of a database often is, is not treated as a secret.
    """
    return sorted(values - object_names, key=len, reverse=True)


async def read_hidden_values(
    connect_store: Callable[[], Client], registry: Registry, more_values: Set[str] = frozenset()
) -> list[str]:
    """Returns the values to pass to `redact` for the Secrets that the cluster has now, and for `more_values`.

    It reads the store, because an injected fault might reject a request to the API server.
    """
    store = connect_store()
    try:
        everything = await store.range(b"\0", b"\0")
    finally:
        await store.close()
    values = set(more_values)
    object_names: set[str] = set()
    for record in everything.kvs:
        with suppress(ValueError, LookupError, TypeError):  # the store also has keys that are not objects
            obj = json.loads(registry.to_json(record.value) or b"{}")
            object_names.add(obj["metadata"]["name"])
            if (obj["apiVersion"], obj["kind"]) == ("v1", "Secret"):
                values.update(list_secret_values(obj))
    return choose_hidden_values(values, object_names)


def redact(text: str, hidden_values: Sequence[str]) -> str:
    """Replaces each of the values in a text. A short value is replaced only where it is a whole word."""
    for value in hidden_values:
        if value not in text:
            continue
        pattern = re.escape(value)
        if len(value) < LONG_SECRET_CHARS:
            pattern = rf"(?<!\w){pattern}(?!\w)"
        text = re.sub(pattern, REDACTED, text)
    return _redact_cut_values(text, hidden_values) if ELLIPSIS in text else text


def _redact_cut_values(text: str, hidden_values: Sequence[str]) -> str:
    """Replaces the beginning of a value before an ellipsis. A history and the request log cut long texts like this."""
    candidates = [value for value in hidden_values if value[:MIN_SECRET_CHARS] in text]
    *cut_pieces, last_piece = text.split(ELLIPSIS)
    pieces = []
    for piece in cut_pieces:
        kept = piece.rstrip(" ")
        starts = [start for value in candidates if (start := _find_cut_value(kept, value)) >= 0]
        pieces.append(kept[: min(starts)] + REDACTED if starts else piece)
    return ELLIPSIS.join([*pieces, last_piece])


def _find_cut_value(text: str, value: str) -> int:
    """Returns the position from which the rest of a text is the beginning of a value; -1 if there is none."""
    beginning = value[:MIN_SECRET_CHARS]
    start = text.find(beginning, max(len(text) - len(value), 0))
    while start >= 0 and not value.startswith(text[start:]):
        start = text.find(beginning, start + 1)
    return start
