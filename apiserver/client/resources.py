"""Resource names (group, version, resource) and their URL paths.

A resource is given as an object with `group`, `version` and `plural` (such as `kinds.Resource`), or as a string:

    "pods"  "v1/pods"            the core group
    "apps/v1/deployments"        any other group, built-in or custom

Paths are computed without a list of known resources, so custom resources work too. With a namespace the path is namespaced;
the server checks that the resource is namespaced too.
"""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple, Protocol
from urllib.parse import quote

from apiserver.errors import not_found

_RELATIVE = (".", "..")


class ResourceLike(Protocol):
    """Any object with the group, version and plural name of a resource."""

    @property
    def group(self) -> str: ...

    @property
    def version(self) -> str: ...

    @property
    def plural(self) -> str: ...


class ResourceName(NamedTuple):
    """The group, version and plural name of a resource (upstream: GroupVersionResource). The core group is "".

    Example:

        deployments = ResourceName("apps", "v1", "deployments")
        assert deployments == resource_name("apps/v1/deployments")
    """

    group: str
    version: str
    plural: str

    def __str__(self) -> str:
        return f"{self.group}/{self.version}/{self.plural}" if self.group else f"{self.version}/{self.plural}"


def resource_name(resource: ResourceLike | str) -> ResourceName:
    """Returns the group, version and plural of a resource. Raises ValueError for a malformed string."""
    if isinstance(resource, ResourceName):
        return resource
    if isinstance(resource, str):
        return _parse(resource)
    return ResourceName(resource.group, resource.version, resource.plural)


@lru_cache(maxsize=1024)  # many times the number of built-in resources
def _parse(resource: str) -> ResourceName:
    segments = resource.split("/")
    if not all(segments) or len(segments) > 3:
        raise ValueError(f'{resource!r} is not a resource: write "pods" or "apps/v1/deployments"')
    if len(segments) == 3:
        return ResourceName(segments[0], segments[1], segments[2])
    if len(segments) == 2:
        return ResourceName("", segments[0], segments[1])
    return ResourceName("", "v1", segments[0])


@lru_cache(maxsize=4096)  # each object is requested several times
def _escape(name: str) -> str:
    return quote(name, safe="")


def path_of(
    resource: ResourceLike | str, namespace: str | None = None, name: str | None = None, subresource: str = ""
) -> str:
    """Returns the URL path of a collection, an object or a subresource, percent-encoded.

    Raises ValueError for an empty name, which would address the whole collection; and StatusError NotFound for "." and "..":
    no object has these names, and HTTP clients would resolve them to another path.
    """
    names = resource_name(resource)
    if namespace in _RELATIVE or name in _RELATIVE:
        raise not_found(names.group, names.plural, name or "")
    path = f"/apis/{names.group}/{names.version}" if names.group else f"/api/{names.version}"
    if namespace:
        path += f"/namespaces/{_escape(namespace)}"
    path += f"/{names.plural}"
    if name is None:
        return path
    if not name:
        raise ValueError(f"{names}: a name is required; an empty name would mean the whole collection")
    path += f"/{_escape(name)}"
    return f"{path}/{subresource}" if subresource else path
