"""Discovery documents, legacy and aggregated: the served API groups, versions and resources.

The legacy format has one document for each path (`/api`, `/apis`, `/apis/GROUP`, `/api/v1`, `/apis/GROUP/VERSION`). The
aggregated format has all groups below `/api` or `/apis` in one APIGroupDiscoveryList, and is requested by the header `Accept:
…;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList`. Clients use it only if both `/api` and `/apis` support it.

Irregularities, such as a missing apiVersion and empty groups, are the same as in kube-apiserver.

Upstream: apiserver/pkg/endpoints/discovery.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from apiserver.objects.kinds.catalogs import Catalog
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import join_api_version, storage_version_hash

Document = dict[str, Any]

AGGREGATED_MEDIA_TYPE = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"


def api_versions(catalog: Catalog, server_address: str) -> Document:
    """Returns the APIVersions at `/api`. `server_address` is this server's "host:port" for clients of all networks."""
    versions = dict(catalog.groups()).get("", ())
    return {
        "kind": "APIVersions",
        "versions": list(versions),
        "serverAddressByClientCIDRs": [{"clientCIDR": "0.0.0.0/0", "serverAddress": server_address}],
    }


def api_group_list(catalog: Catalog) -> Document:
    """Returns the APIGroupList at `/apis`."""
    groups = [_group(group, versions) for group, versions in catalog.groups() if group]
    return {"kind": "APIGroupList", "apiVersion": "v1", "groups": groups}


def find_api_group(catalog: Catalog, group: str) -> Document | None:
    """Returns the APIGroup at `/apis/GROUP`, or None if the group is not served."""
    versions = dict(catalog.groups()).get(group)
    if not group or versions is None:
        return None
    return {"kind": "APIGroup", "apiVersion": "v1", **_group(group, versions)}


def find_api_resource_list(catalog: Catalog, group: str, version: str) -> Document | None:
    """Returns the APIResourceList at `/api/v1` or `/apis/GROUP/VERSION`, or None if it is not served."""
    listed = _entries(catalog, group, version)
    if not listed:
        return None
    head: Document = {"kind": "APIResourceList"} if not group else {"kind": "APIResourceList", "apiVersion": "v1"}
    return {**head, "groupVersion": join_api_version(group, version), "resources": listed}


def aggregated_discovery(catalog: Catalog, *, core: bool) -> Document:
    """Returns the APIGroupDiscoveryList at `/api` if `core` is true, or else the one at `/apis`."""
    groups = [(group, versions) for group, versions in catalog.groups() if (group == "") is core]
    return {
        "kind": "APIGroupDiscoveryList",
        "apiVersion": "apidiscovery.k8s.io/v2",
        "metadata": {},
        "items": [_aggregated_group(catalog, group, versions) for group, versions in groups],
    }


def _group(group: str, versions: tuple[str, ...]) -> Document:
    listed = [{"groupVersion": join_api_version(group, version), "version": version} for version in versions]
    return {"name": group, "versions": listed, "preferredVersion": listed[0]}


def _verbs(resource: Resource) -> list[str]:
    """Returns the verbs to advertise.

    Resources of a terminating CRD do not list patch and update, but still allow them, to remove finalizers.
    """
    return [verb for verb in resource.verbs if not (resource.is_terminating and verb in ("create", "patch", "update"))]


def _entries(catalog: Catalog, group: str, version: str) -> list[Document]:
    return [entry for resource in catalog.resources(group, version) for entry in _entries_of(resource)]


def _entries_of(resource: Resource) -> list[Document]:
    entry: Document = {
        "name": resource.plural,
        "singularName": resource.singular,
        "namespaced": resource.namespaced,
        "kind": resource.kind,
        "verbs": _verbs(resource),
    }
    names = {"shortNames": list(resource.short_names), "categories": list(resource.categories)}
    entry |= {field: listed for field, listed in names.items() if listed}
    if not resource.is_virtual:
        stored = resource.stored
        entry["storageVersionHash"] = storage_version_hash(stored.group, stored.version, stored.kind)
    entries = [entry]
    for sub in sorted(resource.subresources):
        listed: Document = {
            "name": f"{resource.plural}/{sub.name}",
            "singularName": "",
            "namespaced": resource.namespaced,
            "kind": sub.kind,
            "verbs": list(sub.verbs),
        }
        if sub.version:
            listed["group"], listed["version"] = sub.group, sub.version
        entries.append(listed)
    return entries


def _aggregated_group(catalog: Catalog, group: str, versions: tuple[str, ...]) -> Document:
    listed = [
        {
            "version": version,
            "resources": to_aggregated_resources(_entries(catalog, group, version)),
            "freshness": "Current",
        }
        for version in versions
    ]
    return {"metadata": {"name": group} if group else {}, "versions": listed}


def to_aggregated_resources(entries: Iterable[Document], group: str = "", version: str = "") -> list[Document]:
    """Converts the entries of an APIResourceList to the aggregated form, which nests subresources in their resources.

    `group` and `version` are the defaults for kinds that do not name their own. This server's kinds do not need them.
    """
    by_name: dict[str, Document] = {}
    for entry in entries:
        name, _, subresource = entry["name"].partition("/")
        kind = {"group": entry.get("group") or group, "version": entry.get("version") or version, "kind": entry["kind"]}
        scope = "Namespaced" if entry.get("namespaced") else "Cluster"
        if subresource:
            parent = by_name.setdefault(name, {"resource": name, "responseKind": {}, "scope": scope, "verbs": []})
            below = {"subresource": subresource, "responseKind": kind, "verbs": entry.get("verbs") or []}
            parent.setdefault("subresources", []).append(below)
            continue
        by_name[name] = {
            "resource": name,
            "responseKind": kind,
            "scope": scope,
            "singularResource": entry.get("singularName", ""),
            "verbs": entry.get("verbs") or [],
        }
        by_name[name] |= {field: entry[field] for field in ("shortNames", "categories") if entry.get(field)}
    return list(by_name.values())
