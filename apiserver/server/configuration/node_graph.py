"""The graph of the Node authorizer, read from the watch caches.

A decision examines only the objects of one node. It finds the pods in the index that also serves the kubelet's list and watch.
A decision cannot wait, so a missing index is built in the background, and the stored bytes are searched meanwhile. If a cache
has lost its watch on the store, it relists, and its last objects decide until then.

Upstream: plugin/pkg/auth/authorizer/node/graph_populator.go, which uses informers.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from functools import partial
from weakref import WeakKeyDictionary

from apiserver.objects.semantics.references import ObjectKey
from apiserver.server import auth  # loads the Node authorizer on first use
from apiserver.server.http import field_indexer
from apiserver.server.registry import Registry
from apiserver.server.storage import Indexer, Stored, Term, WatchCache
from kvcluster.support.concurrency.tasks import Tasks

RESOURCES = [
    ("", "pods"),
    ("", "persistentvolumes"),
    ("storage.k8s.io", "volumeattachments"),
    ("resource.k8s.io", "resourceslices"),
    ("certificates.k8s.io", "podcertificaterequests"),
]
BY_CLAIM = Indexer("claim", lambda stored: [auth.claim_of_volume(stored.obj)])
"""Indexes PVs by their PVC. It does not read `content`, which a client in this process may have modified."""


class CachedNodeGraph:
    """Implements `NodeGraph` of auth/node_authorizer.py. Await `start` before the first decision."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        self._caches: dict[str, WatchCache] = {}
        self._by_node: Indexer | None = None
        # A kubelet asks about each Secret of each of its pods, and finding the references of one pod takes about 0.3 ms.
        self._vertices: WeakKeyDictionary[Stored, auth.Vertex] = WeakKeyDictionary()
        self._tasks = Tasks(on_failure=registry.mark_failed)
        self._indexing: dict[WatchCache, asyncio.Task[None]] = {}

    async def start(self) -> None:
        """Starts the watch caches of the served resources. Propagates store errors."""
        for group, plural in RESOURCES:
            resource = self._registry.catalog.find(group, "v1", plural)
            if resource is None:
                continue
            cache = self._caches[plural] = await self._registry.cache(resource)
            cache.keep_listed(self._registry.mark_failed)
            if plural == "pods":
                self._by_node = field_indexer(resource, "spec.nodeName")

    async def stop(self) -> None:
        await self._tasks.stop()

    def find(self, key: ObjectKey) -> auth.Vertex | None:
        plural, namespace, name = key
        cache = self._caches.get(plural)
        if cache is None:
            return None
        stored = cache.find_last(namespace, name)
        if stored is None:
            return None
        vertex = self._read_vertex(plural, stored)
        # The name "default/web" without a namespace has the same store key as "web" in "default".
        return vertex if vertex.key == key else None

    def find_pods(self, node: str) -> Iterator[auth.Vertex]:
        if self._by_node is not None:
            yield from self._find_needed_by(("nodes", "", node), "pods", Term(self._by_node, (node,)))

    def find_volumes(self, claim: ObjectKey) -> Iterator[auth.Vertex]:
        return self._find_needed_by(claim, "persistentvolumes", Term(BY_CLAIM, (claim,)))

    def _find_needed_by(self, needed_by: ObjectKey, plural: str, term: Term) -> Iterator[auth.Vertex]:
        cache = self._caches.get(plural)
        if cache is None:
            return
        candidates = cache.find_candidates(term)
        if candidates is None:
            self._index_soon(cache, term)
            _, _, name = needed_by
            quoted_name = json.dumps(name, ensure_ascii=False).encode(errors="replace")
            candidates = [stored for stored in cache.last_objects.values() if quoted_name in stored.value]
        for stored in candidates:
            vertex = self._read_vertex(plural, stored)
            if vertex.needed_by == needed_by:
                yield vertex

    def _read_vertex(self, plural: str, stored: Stored) -> auth.Vertex:
        vertex = self._vertices.get(stored)
        if vertex is None:
            # Not `content`, which a client in this process may have modified.
            vertex = self._vertices[stored] = auth.read_vertex(plural, stored.obj)
        return vertex

    def _index_soon(self, cache: WatchCache, term: Term) -> None:
        """Builds an index of a listed cache in the background, unless that is under way."""
        task = self._indexing.get(cache)
        if cache.is_listed and (task is None or task.done()):
            build = partial(cache.build_indexes, [term])
            self._indexing[cache] = self._tasks.keep_trying(build, "indexing the objects of nodes")
