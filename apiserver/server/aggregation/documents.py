"""Pure functions that merge the resources of aggregated API servers into discovery and OpenAPI documents.

A group version whose server is unavailable stays in the documents, so that clients can report it as missing.

Upstream: kube-aggregator/pkg/apiserver (handler_apis.go, handler_discovery.go).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from apiserver.objects.kinds.documents.discovery import to_aggregated_resources
from apiserver.objects.meta import Object
from apiserver.objects.protobuf import encode_openapi_v2


class Extension(NamedTuple):
    """A group version of an extension API server."""

    group: str
    version: str
    priority: int
    # The entries of its APIResourceList; None if it cannot be read.
    resources: list[Object] | None = None
    # The URL of its OpenAPI v3 document; "" if there is none.
    openapi_url: str = ""
    # Its OpenAPI v2 document.
    openapi: Object | None = None


def add_groups(document: Object, extensions: Sequence[Extension], priorities: Mapping[str, int]) -> Object:
    """Adds the groups of extension servers to an APIGroupList, sorted by descending group priority."""
    groups = {group["name"]: group for group in document["groups"]}
    for group in dict.fromkeys(extension.group for extension in extensions):
        versions = _local_versions(groups.get(group), _versions(extensions, group))
        versions += [
            {"groupVersion": f"{group}/{version}", "version": version} for version in _versions(extensions, group)
        ]
        groups[group] = {"name": group, "versions": versions, "preferredVersion": versions[0]}
    return {**document, "groups": _sorted(groups, priorities)}


def _local_versions(group: Object | None, delegated: list[str]) -> list[Object]:
    """Returns the versions of a group in the local document, without those of CRDs that an extension server serves instead."""
    return [entry for entry in (group or {}).get("versions") or () if entry["version"] not in delegated]


def _versions(extensions: Sequence[Extension], group: str) -> list[str]:
    of_group = [extension for extension in extensions if extension.group == group]
    return [
        extension.version
        for extension in sorted(of_group, key=lambda extension: (-extension.priority, extension.version))
    ]


def _sorted(groups: Mapping[str, Object], priorities: Mapping[str, int]) -> list[Object]:
    return [groups[name] for name in sorted(groups, key=lambda name: -priorities.get(name, 0))]


def add_discovery(document: Object, extensions: Sequence[Extension], priorities: Mapping[str, int]) -> Object:
    """Adds the resources of extension servers to the APIGroupDiscoveryList of all named groups."""
    groups = {group["metadata"]["name"]: group for group in document["items"]}
    known = {(extension.group, extension.version): extension.resources for extension in extensions}
    for group in dict.fromkeys(extension.group for extension in extensions):
        versions = _local_versions(groups.get(group), _versions(extensions, group))
        for version in _versions(extensions, group):
            resources = known[group, version]
            entry: Object = {"version": version, "freshness": "Stale" if resources is None else "Current"}
            if resources is not None:
                entry["resources"] = to_aggregated_resources(resources, group, version)
            versions.append(entry)
        groups[group] = {"metadata": {"name": group}, "versions": versions}
    return {**document, "items": _sorted(groups, priorities)}


def add_openapi_index(document: Object, extensions: Iterable[Extension]) -> Object:
    """Adds the documents of extension servers to the index of /openapi/v3."""
    paths = {
        f"apis/{extension.group}/{extension.version}": {"serverRelativeURL": extension.openapi_url}
        for extension in extensions
        if extension.openapi_url
    }
    return {**document, "paths": {**document["paths"], **paths}}


def add_openapi(document: Object, extensions: Iterable[Extension]) -> Object:
    """Merges extension servers into an OpenAPI v2 document. If two schemas have the same name, the local one wins."""
    paths, definitions = dict(document["paths"]), dict(document["definitions"])
    for extension in extensions:
        own = f"/apis/{extension.group}/{extension.version}/"
        if extension.openapi is not None:
            paths |= {path: item for path, item in extension.openapi["paths"].items() if f"{path}/".startswith(own)}
            definitions = {**extension.openapi["definitions"], **definitions}
    return {**document, "paths": paths, "definitions": definitions}


# Documents of extension servers -------------------------------------------------------------------------------------------


def read_resources(document: Any) -> list[Object] | None:
    """Returns the entries of an APIResourceList, or None if it is invalid.

    One faulty server must not break discovery for all API groups.
    """
    entries = document.get("resources") if isinstance(document, dict) else None
    if not isinstance(entries, list):
        return None
    is_valid = all(
        isinstance(entry, dict) and isinstance(entry.get("name"), str) and isinstance(entry.get("kind"), str)
        for entry in entries
    )
    return entries if is_valid else None


def find_openapi_url(index: Any, path: str) -> str:
    """Returns the URL of a document in the index of /openapi/v3; "" if there is none."""
    for key in ("paths", path, "serverRelativeURL"):
        index = index.get(key) if isinstance(index, dict) else None
    return index if isinstance(index, str) else ""


def read_openapi(document: Any) -> Object | None:
    """Returns `document` if it is an OpenAPI v2 document, otherwise None.

    The document must be encodable in protobuf, which some clients request.
    """
    if not isinstance(document, dict) or not all(
        isinstance(document.get(key), dict) for key in ("paths", "definitions")
    ):
        return None
    try:
        encode_openapi_v2(document)
    except Exception:  # a value has the wrong type
        return None
    return document
