"""Interns equal subtrees of decoded objects, such as the tolerations and volumes of pods from one template.

This cuts a small pod's memory by two thirds, and takes about as long as decoding it. It is safe because decoded objects are
read-only.
"""

from __future__ import annotations

from typing import Any

import orjson

from apiserver.objects.meta import shrink_to_fit

MAX_INTERNED_BYTES = 400
"""The maximum encoded size of an interned subtree. Larger ones are rarely equal, so only their children are compared.
"""
MAX_INTERNED = 20_000
"""The maximum number of interned subtrees, and of strings.

Beyond it the table is cleared. That only ends the sharing with earlier objects. The keys of a full table take at most 8
MB.
"""

_subtrees: dict[bytes, Any] = {}
_strings: dict[str, str] = {}
_NOTHING: dict[Any, Any] = {}


def clear_interned() -> None:
    """Clears the intern tables when a server drops its objects.

    This is harmless for other servers in the process: they just share fewer subtrees for a while.
    """
    _subtrees.clear()
    _strings.clear()


def interned_copy(obj: Any, former: Any = None, original: Any = None, level: int = 0) -> Any:
    """Copies a decoded object or a subtree of it, sharing whatever equals a subtree of an earlier copy.

    Top-level fields, such as metadata and status, are rarely equal as a whole, so only their children are compared.

    Args:
        obj: The object or subtree.
        former: The copy of the previous version, which already has most subtrees.
        original: The source of `former`. Subtrees that `obj` shares with it are not compared as JSON.
        level: The depth; 0 for a whole object.
    """
    if len(_subtrees) > MAX_INTERNED:
        _subtrees.clear()
    if len(_strings) > MAX_INTERNED:  # fills faster: each Lease renewal adds a new timestamp
        _strings.clear()
    before = former if type(former) is dict else _NOTHING
    originals = original if type(original) is dict else _NOTHING
    copy = obj.copy()
    for key, value in obj.items() if type(obj) is dict else enumerate(obj):
        value_type = type(value)
        if value_type is str:
            if len(value) <= MAX_INTERNED_BYTES:
                copy[key] = _strings.setdefault(value, value)
        elif value_type is dict or value_type is list:
            old, older = before.get(key), originals.get(key)
            # The JSON is compared too, because True == 1 in Python.
            if (value is older and old is not None) or (old == value and orjson.dumps(old) == orjson.dumps(value)):
                copy[key] = old
                continue
            encoded = orjson.dumps(value) if level else None
            if encoded is None or len(encoded) > MAX_INTERNED_BYTES:
                copy[key] = interned_copy(value, old, older, level + 1)
                continue
            interned = _subtrees.get(encoded)
            if interned is None:
                interned = _subtrees[shrink_to_fit(encoded)] = interned_copy(value, old, older, level + 1)
            copy[key] = interned
    return copy
