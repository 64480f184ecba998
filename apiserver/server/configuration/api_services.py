"""Auto-registers a local APIService for each group version that this server serves, as kube-apiserver does.

    kubectl get apiservices        v1.apps   Local   True

The `aggregation` package handles the APIServices of extension servers.

Upstream: kube-aggregator/pkg/controllers/autoregister.
"""

from __future__ import annotations

import asyncio

from apiserver.errors import ignoring
from apiserver.objects.kinds import GROUPS, Catalog, Resource
from apiserver.objects.meta import Object, join_api_version
from apiserver.server.registry import DeleteOptions, Registry

GROUP = "apiregistration.k8s.io"
MANAGED = "kube-aggregator.kubernetes.io/automanaged"
ON_START, ALWAYS = "onstart", "true"

_CUSTOM_PRIORITY, _CUSTOM_VERSION_PRIORITY = 1000, 100
_VERSION_PRIORITIES = {
    ("", "v1"): 1,
    ("autoscaling", "v2"): 30,
    ("flowcontrol.apiserver.k8s.io", "v1"): 21,
    ("resource.k8s.io", "v1"): 21,
}
_VERSION_PRIORITY = 15
"""These priorities are those that kube-apiserver registers. They determine the order of discovery."""


async def sync_api_services(registry: Registry, catalog: Catalog, *, is_starting: bool = False) -> None:
    """Creates missing APIServices, and deletes those of custom resources that are no longer served.

    A server that `is_starting` also deletes those of built-in groups, left behind by another Kubernetes version.
    """
    managed = (ALWAYS, ON_START) if is_starting else (ALWAYS,)
    resource = registry.catalog.builtin(GROUP, "v1", "apiservices")
    wanted = {api_service["metadata"]["name"]: api_service for api_service in local_api_services(catalog)}
    known = {stored.obj["metadata"]["name"]: stored.obj for stored in (await registry.list(resource)).items}
    missing = [service for name, service in wanted.items() if name not in known]
    await asyncio.gather(*(_create(registry, resource, service) for service in missing))
    for name, service in known.items():
        if name not in wanted and (service["metadata"].get("labels") or {}).get(MANAGED) in managed:
            with ignoring("NotFound"):
                await registry.delete(resource, "", name, DeleteOptions())


def local_api_services(catalog: Catalog) -> list[Object]:
    """Returns the APIService of each group version in the catalog."""
    services = []
    for group, versions in catalog.groups():
        if group == GROUP:
            continue
        for version in versions:
            is_custom = group not in GROUPS
            metadata = {"name": f"{version}.{group}", "labels": {MANAGED: ALWAYS if is_custom else ON_START}}
            spec = {
                "group": group,
                "version": version,
                "groupPriorityMinimum": GROUPS.get(group, _CUSTOM_PRIORITY),
                "versionPriority": _CUSTOM_VERSION_PRIORITY
                if is_custom
                else _VERSION_PRIORITIES.get((group, version), _VERSION_PRIORITY),
            }
            services.append({
                "apiVersion": join_api_version(GROUP, "v1"), "kind": "APIService", "metadata": metadata,
                "spec": {key: value for key, value in spec.items() if value != ""},
            })  # fmt: skip
    return services


async def _create(registry: Registry, resource: Resource, service: Object) -> None:
    with ignoring("AlreadyExists"):  # another server may have created it
        await registry.create(resource, "", service)
