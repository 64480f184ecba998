"""The objects of the arguments `apply` and `install`. Parsing manifests and validating large CRDs takes longer than most tests.

A process therefore does both once for equal manifests, and its clusters share the results, which never change. A cluster
stores each CRD with a UID and timestamps of its own. It applies all other objects itself, because controllers act on
their age.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from apiserver.client import Manifests, Object, load_manifests, read_sources, without_server_fields
from apiserver.config import ApiServerConfig
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import encode, format_time
from apiserver.server.registry import Registry
from apiserver.server.storage import encode_value
from apiserver.testing.manifests.webhooks import CRD
from kvcluster.client import Client as KvClient
from kvcluster.support.caches import make_room
from kvcluster.support.concurrency.tasks import finish_all

MAX_SHARED = 8
"""The values of `apply` that are kept, such as those of a few markers. Beyond it, some are loaded again."""
_UID, _NOW = "\0uid", "\0now"
"""The placeholders in a StoredCrd. No valid name or timestamp has a NUL."""


class StoredCrd(NamedTuple):
    """An established CRD as the store has it, split at the placeholders: around the UID, and then around the times."""

    name: str
    pieces: Sequence[Sequence[bytes]]

    def encode(self, uid: str, now: str) -> bytes:
        before, after = self.pieces
        return now.encode().join([*before[:-1], before[-1] + uid.encode() + after[0], *after[1:]])


class AppliedObjects:
    """The objects of manifests. They are read-only.

    Attributes:
        crds: The CRDs, which are installed first. They are JSON, which the garbage collector need not traverse.
        others: The other objects, in their order.
        stored_crds: The results of `read_crds`, by the version and the features of the server.
    """

    def __init__(self, objects: Sequence[Object]) -> None:
        self.crds = [encode(obj).decode() for obj in objects if obj["kind"] == CRD]
        self.others = [obj for obj in objects if obj["kind"] != CRD]
        self.stored_crds: dict[ApiServerConfig, Sequence[StoredCrd]] = {}


_shared: dict[AppliedObjects, list[bytes]] = {}
"""The objects that the clusters of this process share, each with the contents of their files."""


def load_applied(manifests: Manifests) -> AppliedObjects:
    """Returns the objects of manifests, which are parsed unless their contents are known. Raises ManifestError."""
    sources = read_sources(manifests)
    # The clusters of other threads may add entries. Only `copy` is atomic; listing the items may run the garbage collector.
    for applied, known in _shared.copy().items():  # comparing is faster than hashing
        if known == sources:
            return applied
    applied = AppliedObjects([*map(without_server_fields, load_manifests(manifests, allow_empty=False))])
    if sources:
        make_room(_shared, MAX_SHARED)
        _shared[applied] = sources
    return applied


async def read_crds(registry: Registry, names: Sequence[str]) -> list[StoredCrd]:
    """Returns the CRDs of a server that have these names, for `store_crds`. Each is returned once, in the order of the names.

    The order of their revisions would depend on timing, because a server establishes several CRDs at once.
    """
    items = (await registry.list(_find_resource(registry))).items
    crds = {crd.name: crd for crd in (_split(stored.decode()) for stored in items)}
    return [crds[name] for name in dict.fromkeys(names)]


async def store_crds(crds: Sequence[StoredCrd], registry: Registry, kv: KvClient) -> None:
    """Writes CRDs into the empty store of a server that has not started."""
    resource, now = _find_resource(registry), format_time(registry.clock.now_s())
    key_of = registry.store(resource).key
    await finish_all(
        *(kv.put(key_of("", crd.name), crd.encode(registry.new_uid(resource, "", crd.name), now)) for crd in crds)
    )


def _find_resource(registry: Registry) -> Resource:
    return registry.catalog.builtin("apiextensions.k8s.io", "v1", "customresourcedefinitions")


def _split(crd: Object) -> StoredCrd:
    metadata = crd["metadata"]
    metadata.update(uid=_UID, creationTimestamp=_NOW)
    for entry in metadata.get("managedFields") or ():
        entry["time"] = _NOW
    for condition in crd["status"]["conditions"]:
        condition["lastTransitionTime"] = _NOW
    halves = encode_value(crd).split(rb"\u0000uid", 1)
    return StoredCrd(metadata["name"], [half.split(rb"\u0000now") for half in halves])
