"""`Catalog`: the set of served resources, with lookup by plural name or by kind, like a RESTMapper.

`builtin.catalog` has the built-in resources. When custom resources are added, the server creates a new Catalog. A
catalog is immutable, so it also caches the discovery and OpenAPI documents.

Upstream: apimachinery/pkg/api/meta/restmapper.go.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

from apiserver.objects.kinds.resource import Resource

_KUBE_LIKE = re.compile(r"v([1-9]\d*)(?:(alpha|beta)([1-9]\d*))?")
_STABILITY = {"": 3, "beta": 2, "alpha": 1}


def version_order(name: str) -> tuple[Any, ...]:
    """Returns the sort key of a version. The preferred version sorts first."""
    match = _KUBE_LIKE.fullmatch(name)
    if match is None:
        return (1, name)
    return (0, -_STABILITY[match.group(2) or ""], -int(match.group(1)), -int(match.group(3) or 0))


GROUPS = {
    "": 18000,
    "apiregistration.k8s.io": 0,  # has no APIService
    "apps": 17800,
    "events.k8s.io": 17750,
    "authentication.k8s.io": 17700,
    "authorization.k8s.io": 17600,
    "autoscaling": 17500,
    "batch": 17400,
    "certificates.k8s.io": 17300,
    "networking.k8s.io": 17200,
    "policy": 17100,
    "rbac.authorization.k8s.io": 17000,
    "storage.k8s.io": 16800,
    "admissionregistration.k8s.io": 16700,
    "apiextensions.k8s.io": 16700,
    "scheduling.k8s.io": 16600,
    "coordination.k8s.io": 16500,
    "node.k8s.io": 16300,
    "discovery.k8s.io": 16200,
    "resource.k8s.io": 16200,
    "flowcontrol.apiserver.k8s.io": 16100,
    "storagemigration.k8s.io": 15800,
}
"""The built-in API groups in kube-apiserver's discovery order, with the groupPriorityMinimum of their APIServices.

If several groups have the same short name, kubectl uses the first.
"""


class Catalog:
    """An immutable set of resources. Raises ValueError if two resources have the same name.

    `disabled` has the built-in resources that are not served. The server can still read and write them itself.
    `stored` has the storage version of each resource, by storage prefix.
    """

    __slots__ = (
        "_by_group_version",
        "_by_kind",
        "_by_plural",
        "_groups",
        "_resources",
        "disabled",
        "documents",
        "stored",
    )

    def __init__(self, resources: Iterable[Resource], disabled: Iterable[Resource] = ()) -> None:
        self.disabled = {(r.group, r.version, r.plural): r for r in disabled}
        self._resources = tuple(resources)
        self._by_plural = {(r.group, r.version, r.plural): r for r in self._resources}
        self._by_kind = {(r.group, r.version, r.kind): r for r in self._resources}
        if len(self._by_plural) != len(self._resources) or len(self._by_kind) != len(self._resources):
            raise ValueError("a catalog has two resources of the same name")
        self._groups = _order_groups(self._resources)
        self._by_group_version: dict[tuple[str, str], list[Resource]] = {
            (group, version): [] for group, versions in self._groups for version in sorted(versions)
        }
        for resource in sorted(self._resources, key=lambda r: r.plural):
            self._by_group_version[resource.group, resource.version].append(resource)
        known = (*self.resources(), *self.disabled.values())
        self.stored: Mapping[str, Resource] = {r.storage_prefix: r.stored for r in known if not r.is_virtual}
        self.documents: dict[str, object] = {}  # the cache of discovery and OpenAPI documents

    def with_custom_resources(self, custom_resources: Iterable[Resource]) -> Catalog:
        """Returns a catalog that also has these custom resources, except those in a group version of this catalog.

        If two have the same name, the first wins: two API servers can accept conflicting CRDs concurrently.
        """
        by_kind: dict[tuple[str, str, str], Resource] = {}
        for resource in custom_resources:
            if not self.serves(resource.group, resource.version):
                by_kind.setdefault((resource.group, resource.version, resource.kind), resource)
        by_path = {
            (resource.group, resource.version, resource.plural): resource for resource in reversed(by_kind.values())
        }
        custom = sorted(
            by_path.values(), key=lambda resource: (resource.group, version_order(resource.version), resource.plural)
        )
        return Catalog((*self._resources, *custom), self.disabled.values())

    def with_views(self, views: Iterable[Resource], hidden_hubs: Iterable[Resource]) -> Catalog:
        """Returns a catalog that also serves these views, as the least preferred versions. `hidden_hubs` are not served."""
        return Catalog((*self._resources, *views), (*self.disabled.values(), *hidden_hubs))

    def without(self, resources: Collection[Resource]) -> Catalog:
        """Returns a catalog in which these resources are disabled."""
        served = (resource for resource in self._resources if resource not in resources)
        return Catalog(served, (*self.disabled.values(), *resources))

    def find(self, group: str, version: str, plural: str) -> Resource | None:
        return self._by_plural.get((group, version, plural))

    def builtin(self, group: str, version: str, plural: str) -> Resource:
        """Looks up a built-in resource, even if it is disabled."""
        return self._by_plural.get((group, version, plural)) or self.disabled[group, version, plural]

    def find_kind(self, group: str, version: str, kind: str) -> Resource | None:
        return self._by_kind.get((group, version, kind))

    def serves(self, group: str, version: str) -> bool:
        """Returns whether the group version has any resource. Called for every request."""
        return (group, version) in self._by_group_version

    def resources(self, group: str | None = None, version: str | None = None) -> Sequence[Resource]:
        """Returns all resources, or those of a group or group version, ordered by group, version and name."""
        if version is not None:
            return self._by_group_version.get((group or "", version), ())
        return [
            resources
            for (name, _), resource in self._by_group_version.items()
            if group in (None, name)
            for resources in resource
        ]

    def groups(self) -> Sequence[tuple[str, tuple[str, ...]]]:
        """Returns (group, versions) for each group, in Kubernetes' order. The first version is the preferred one."""
        return self._groups


def _order_groups(resources: Sequence[Resource]) -> list[tuple[str, tuple[str, ...]]]:
    versions: dict[str, dict[str, None]] = {}
    for resource in resources:
        versions.setdefault(resource.group, {})[resource.version] = None
    builtin_groups = [group for group in GROUPS if group in versions]
    custom = sorted(group for group in versions if group not in GROUPS)
    return [(group, tuple(versions[group])) for group in (*builtin_groups, *custom)]
