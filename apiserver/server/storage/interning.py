"""Interns equal subtrees of decoded objects, such as the tolerations and volumes of pods from one template.

This makes a small pod two thirds smaller, and takes about as long as decoding it. It is safe because nobody may change decoded
objects.
"""

from __future__ import annotations

from typing import Any

import orjson

from apiserver.objects.meta import trim

MAX_TEXT_BYTES = 400
"""Larger subtrees are rarely equal, so only their children are compared."""
MAX_KNOWN = 20_000
"""The maximum number of interned subtrees, and of strings. Beyond it the table is cleared."""

_known: dict[bytes, Any] = {}
_strings: dict[str, str] = {}
_NOTHING: dict[Any, Any] = {}


def clear_interned() -> None:
    """Clears the intern tables when a server drops its objects. Other servers in the process only share less for a
    while.
    """
    _known.clear()
    _strings.clear()


def interned_copy(obj: Any, former: Any = None, original: Any = None, level: int = 0) -> Any:
    """Copies a decoded object or a subtree of it, sharing whatever equals a subtree of an earlier copy.

    Top-level fields, such as metadata and status, are rarely equal as a whole, so only their children are compared.

    Args:
        obj: The object or subtree.
        former: The copy of the previous version, which already has most subtrees.
        original: What `former` is a copy of. Subtrees that `obj` shares with it are not compared as JSON.
        level: The depth; 0 for a whole object.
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
                copy[key] = interned_copy(value, old, older, level + 1)
                continue
            known = _known.get(text)
            if known is None:
                known = _known[trim(text)] = interned_copy(value, old, older, level + 1)
            copy[key] = known
    return copy
