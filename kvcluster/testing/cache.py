"""Keeps clusters running between tests. Tests with equal arguments share one, which is reset between them."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

MAX_CLUSTERS = 4
"""The maximum number of running clusters. Starting another evicts the least recently used cluster.

Each one holds a thread, ports and memory. Four are enough for the defaults of both fixtures, and a marker for each.
"""


class CachedCluster(NamedTuple):
    """A cluster, the key of its class and arguments, and the versions of the files that the arguments name."""

    cluster: Any
    key: object
    files: list[object]


class ClusterCache:
    """An LRU cache of running clusters; the most recently used is last."""

    def __init__(self) -> None:
        self._running: list[CachedCluster] = []

    def get(self, factory: Callable[..., Any], arguments: dict[str, Any]) -> Any:
        """Resets and returns the cluster with equal arguments, or starts a new one. `factory` is the cluster class."""
        files: list[object] = []
        key = _build_key((factory, sorted(arguments.items())), files)
        cluster = self._reuse(key, files)
        if cluster is None:
            while len(self._running) >= MAX_CLUSTERS:
                self._running.pop(0).cluster.stop()
            cluster = factory(**arguments)
            cluster.start()
        self._running.append(CachedCluster(cluster, key, files))
        return cluster

    def _reuse(self, key: object, files: list[object]) -> Any:
        """Removes the cluster with this key from the cache and resets it. Returns None if none is usable."""
        cached = next((cached for cached in self._running if cached.key == key), None)
        if cached is None:
            return None
        self._running.remove(cached)
        if cached.files == files:
            with suppress(Exception):  # the previous test may have stopped or broken the cluster
                cached.cluster.reset()
                return cached.cluster
        cached.cluster.stop()
        return None

    def stop(self) -> None:
        while self._running:
            self._running.pop().cluster.stop()


def _build_key(value: Any, files: list[object]) -> object:
    """Copies an argument for later comparison, and appends the version of each file that it names to `files`.

    A repr would not do: two classes from one factory have the same repr. Containers are copied, because a test may change them.
    """
    if isinstance(value, Mapping):
        return type(value), _build_key(list(value.items()), files)
    if isinstance(value, list | tuple | set):
        return type(value), [_build_key(member, files) for member in value]
    if isinstance(value, str | os.PathLike):
        files += [(stat.st_ino, stat.st_size, stat.st_mtime_ns) for stat in _stat_files(value)]
    return type(value), value


def _stat_files(path: str | os.PathLike[str]) -> list[os.stat_result]:
    """Returns the status of a file, or of the files directly in a directory; nothing if the path names neither."""
    if os.path.isdir(path):
        return [entry.stat() for entry in os.scandir(path) if entry.is_file()]
    return [os.stat(path)] if os.path.isfile(path) else []
