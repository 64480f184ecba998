"""Keeps equal parts of decoded objects only once in memory, such as the tolerations and volumes of pods from one template.

This makes a small pod two thirds smaller, and takes about as long as decoding it. It is safe because nobody may change decoded
objects.
"""

from __future__ import annotations

from typing import Any

import orjson

from apiserver.objects.meta import trim

MAX_TEXT_BYTES = 400
"""Larger parts are rarely equal, so only the parts inside them are compared."""
MAX_KNOWN = 20_000
"""Maximum number of parts, and of texts, that are remembered; after that, all of them are forgotten."""

_known: dict[bytes, Any] = {}
_strings: dict[str, str] = {}
_NOTHING: dict[Any, Any] = {}


def forget_parts() -> None:
    """Frees what is remembered, when a server drops its objects. Other servers in the process only share less for a while."""
    _known.clear()
    _strings.clear()


def copy_parts(obj: Any, former: Any = None, original: Any = None, level: int = 0) -> Any:
    """A copy of a decoded object, or of a part of it. What equals a part of an earlier copy is shared with it.

    former: the copy of the version before, which has most parts already. original: what `former` is a copy of; `obj` may share
    unchanged parts with it, which are then not compared as JSON. level: 0 for a whole object.

    Its fields, such as metadata and status, are hardly ever equal as a whole, so only what is inside them is compared.
    """
    if len(_known) > MAX_KNOWN:
        _known.clear()
    if len(_strings) > MAX_KNOWN:  # happens more often: each renewal of a Lease has a new time
        _strings.clear()
    before = former if type(former) is dict else _NOTHING
    originals = original if type(original) is dict else _NOTHING
    copy = obj.copy()
    for key, value in obj.items() if type(obj) is dict else enumerate(obj):
        kind = type(value)
        if kind is str:
            if len(value) <= MAX_TEXT_BYTES:
                copy[key] = _strings.setdefault(value, value)
        elif kind is dict or kind is list:
            old, older = before.get(key), originals.get(key)
            # In Python, True == 1.
            if (value is older and old is not None) or (old == value and orjson.dumps(old) == orjson.dumps(value)):
                copy[key] = old
                continue
            text = orjson.dumps(value) if level else None
            if text is None or len(text) > MAX_TEXT_BYTES:
                copy[key] = copy_parts(value, old, older, level + 1)
                continue
            known = _known.get(text)
            if known is None:
                known = _known[trim(text)] = copy_parts(value, old, older, level + 1)
            copy[key] = known
    return copy
