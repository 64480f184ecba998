"""Gives the workers of `multiprocessing` the present variables for clusters, such as KUBECONFIG.

By default, a worker is forked from a server, which has the environment from the first use of `multiprocessing` in this process.
If that use came before a block, the workers of the block would reach the user's own cluster. If it came inside a block, all later
workers would keep the kubeconfig of that block. So the hook of this module stays after the blocks have ended.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterable
from functools import wraps
from typing import Any

_SET_VARIABLES = """
import os
for name, value in variables.items():
    if value is None:
        os.environ.pop(name, None)
    else:
        os.environ[name] = value
"""
"""It is sent as text, so that a worker need not import this package."""
_names: set[str] = set()
"""The variables that blocks change. It is empty until the hook is installed."""


class _Variables:
    """Sets this process's values of the variables in the process that unpickles it."""

    def __reduce__(self) -> tuple[Callable[..., object], tuple[object, ...]]:
        return exec, (_SET_VARIABLES, {"variables": {name: os.environ.get(name) for name in list(_names)}})


def update_later_workers(names: Iterable[str]) -> None:
    """Call it when a block that changes these variables begins or ends. It does nothing if there can be no fork server yet."""
    if "multiprocessing.forkserver" not in sys.modules:
        return
    if not _names:
        spawn: Any = sys.modules["multiprocessing.spawn"]
        original = spawn.get_preparation_data

        @wraps(original)
        def get_preparation_data(name: str) -> dict[str, object]:
            # A worker unpickles this before it imports the user's code, and ignores keys that it does not know.
            return {**original(name), "kvcluster": _Variables()}

        spawn.get_preparation_data = get_preparation_data
    _names.update(names)
