"""Auto-registers a local APIService for each group version that this server serves, as kube-apiserver does.

    kubectl get apiservices        v1.apps   Local   True

The `aggregation` package handles the APIServices of extension servers.

Upstream: kube-aggregator/pkg/controllers/autoregister.
"""

from __future__ import annotations

from functools import partial
from typing import NamedTuple

from apiserver.errors import StatusError, ignoring
from apiserver.objects.kinds.catalogs import GROUPS, Catalog
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import Object, format_time, join_api_version, set_condition
from apiserver.server.registry import DeleteOptions, Registry, Write, as_change
from kvcluster.support.concurrency.tasks import run_all

GROUP = "apiregistration.k8s.io"
MANAGED = "kube-aggregator.kubernetes.io/automanaged"
ON_START, ALWAYS = "onstart", "true"

_CUSTOM_PRIORITY, _CUSTOM_VERSION_PRIORITY = 1000, 100
_VERSION_PRIORITIES = {
    ("", "v1"): 1,
    ("admissionregistration.k8s.io", "v1beta1"): 12,
    ("autoscaling", "v2"): 30,
    ("certificates.k8s.io", "v1beta1"): 9,
    ("flowcontrol.apiserver.k8s.io", "v1"): 21,
    ("networking.k8s.io", "v1beta1"): 9,
    ("resource.k8s.io", "v1"): 21,
    ("storage.k8s.io", "v1beta1"): 9,
    ("storagemigration.k8s.io", "v1beta1"): 9,
}
_VERSION_PRIORITY = 15
"""These priorities are those that kube-apiserver registers. They determine the order of discovery."""


async def sync_api_services(registry: Registry, catalog: Catalog, *, is_starting: bool = False) -> None:
    """Creates, corrects and deletes the APIServices of custom resources.

    A server that `is_starting` does the same for built-in groups, which another Kubernetes version may have left behind.
    """
    resource = registry.catalog.builtin(GROUP, "v1", "apiservices")
    existing = [stored.obj for stored in (await registry.list(resource)).items]
    repairs = find_repairs(existing, catalog, is_starting=is_starting)
    await run_all(*(_create(registry, resource, service) for service in repairs.missing), expected=(StatusError,))
    for service in repairs.changed:
        restore = as_change(partial(_restore_spec, service))
        with ignoring("NotFound"):
            await registry.update(Write(resource, "", service["metadata"]["name"], restore))
            report = as_change(partial(_report_local, format_time(registry.clock.now_s())))
            await registry.update(Write(resource, "", service["metadata"]["name"], report, "status"))
    for name in repairs.obsolete:
        with ignoring("NotFound"):
            await registry.delete(resource, "", name, DeleteOptions())


class Repairs(NamedTuple):
    """How the stored APIServices differ from the automatic ones: those to create, to correct, and the names to delete."""

    missing: list[Object]
    changed: list[Object]
    obsolete: list[str]


def find_repairs(existing: list[Object], catalog: Catalog, *, is_starting: bool = False) -> Repairs:
    """Compares the stored APIServices with the catalog. One without the label MANAGED is a user's, and stays as it is."""
    managed = (ALWAYS, ON_START) if is_starting else (ALWAYS,)
    wanted = {service["metadata"]["name"]: service for service in local_api_services(catalog)}
    names = {service["metadata"]["name"] for service in existing}
    missing = [service for name, service in wanted.items() if name not in names and _mode_of(service) in managed]
    repairs = Repairs(missing, [], [])
    for service in existing:
        name = service["metadata"]["name"]
        if _mode_of(service) not in managed:
            continue
        if name not in wanted:
            repairs.obsolete.append(name)
        elif service["spec"] != wanted[name]["spec"]:
            repairs.changed.append(wanted[name])
    return repairs


def _mode_of(service: Object) -> str:
    return str((service["metadata"].get("labels") or {}).get(MANAGED, ""))


def _restore_spec(wanted: Object, service: Object) -> None:
    if _mode_of(service):  # otherwise a user has taken it over meanwhile
        service["spec"] = dict(wanted["spec"])


def _report_local(time: str, service: Object) -> None:
    """Replaces the result of the last check of an extension server that the APIService no longer names."""
    if not service["spec"].get("service"):
        message = "Local APIServices are always available"
        condition = {"type": "Available", "status": "True", "reason": "Local", "message": message}
        set_condition(service.setdefault("status", {}), condition, time)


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
            services.append(
                {
                    "apiVersion": join_api_version(GROUP, "v1"),
                    "kind": "APIService",
                    "metadata": metadata,
                    "spec": {key: value for key, value in spec.items() if value != ""},
                }
            )
    return services


async def _create(registry: Registry, resource: Resource, service: Object) -> None:
    with ignoring("AlreadyExists"):  # another server may have created it
        await registry.create(resource, "", service)
