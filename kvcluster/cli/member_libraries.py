"""Importing this module loads protobuf and hpack without the modules that they import and a member never uses.

That saves 2 MB of memory, and a twentieth of the start-up time. The libraries get lazy imports of those modules, so a module
that is used after all is loaded then. The mode of lazy imports belongs to the process, so only a command may import this module,
and only before it starts a thread.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib import import_module

_LIBRARIES = ("google.protobuf.descriptor_pool", "google.protobuf.descriptor_pb2", "hpack")
_UNUSED = (
    "calendar",  # for protobuf's Timestamp, which etcd's messages do not have
    "google.protobuf.internal.python_message",  # for hosts without protobuf's extension module
    "hpack.huffman_table",  # wire/huffman.py decodes the strings
)


def _is_unused(importer: str | None, module: str, names: Sequence[str] | None) -> bool:
    """Returns whether an import is to be lazy. `names` are those of `from module import names`."""
    return module in _UNUSED or any(f"{module}.{name}" in _UNUSED for name in names or ())


def _load() -> None:
    # The filter also makes every `lazy` statement eager. So the standard library, which has some, is loaded without it.
    import_module("asyncio")
    mode, previous_filter = sys.get_lazy_imports(), sys.get_lazy_imports_filter()
    sys.set_lazy_imports_filter(_is_unused)
    sys.set_lazy_imports("all")
    try:
        for library in _LIBRARIES:
            import_module(library)
    finally:
        sys.set_lazy_imports(mode)
        sys.set_lazy_imports_filter(previous_filter)


_load()
