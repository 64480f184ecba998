"""Checks that neither the server nor clients in its process have modified the objects that its caches share."""

from __future__ import annotations

from apiserver.server import ApiServer
from apiserver.server.storage import Stored


def _is_intact(stored: Stored) -> bool:
    if stored._obj is None and stored._shared is None:
        return True  # nobody has got a decoded object, as is true of most objects that a new server creates
    obj = Stored(stored.key, stored.value, stored.revision).obj
    if stored.obj != obj:
        return False
    obj["metadata"].pop("managedFields", None)
    return stored.shared == obj


def assert_unchanged(server: ApiServer) -> None:
    """Compares the shared objects with the stored ones."""
    items = [stored for _, cache in server.registry.caches() for stored in cache.page().items]
    changed = [stored.key for stored in items if not _is_intact(stored)]
    assert not changed, f"the server or a client in its process has modified shared objects: {changed}"
