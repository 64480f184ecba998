"""Resource names (group, version, resource) and their URL paths.

A resource is given as an object with `group`, `version` and `plural` (such as `kinds.Resource`), or as a string:

    "pods"  "v1/pods"            the core group
    "apps/v1/deployments"        any other group, built-in or custom

Paths are computed without a list of known resources, so custom resources work too. With a namespace the path is namespaced;
the server checks that the resource is namespaced too.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import NamedTuple, Protocol
from urllib.parse import quote

from apiserver.errors import InvalidNameError
from apiserver.objects.meta import check_path_segment
from apiserver.objects.meta.codec import go_quote

_PATH = re.compile(
    r"/(?:api|apis/(?P<group>[^/]+))/(?P<version>[^/]+)(?P<namespace>/namespaces/[^/]+)?/(?P<plural>[^/]+)(?P<name>/[^/]+)?"
)


class ResourceLike(Protocol):
    """Any object with the group, version and plural name of a resource."""

    @property
    def group(self) -> str:
        """The API group, such as "apps"; "" for the core group."""
        ...

    @property
    def version(self) -> str:
        """The version in the group, such as "v1"."""
        ...

    @property
    def plural(self) -> str:
        """The name in URLs, such as "deployments"."""
        ...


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
        raise InvalidNameError(f'{resource!r} is not a resource: write "pods" or "apps/v1/deployments"')
    if len(segments) == 3:
        return ResourceName(segments[0], segments[1], segments[2])
    if len(segments) == 2:
        return ResourceName("", segments[0], segments[1])
    return ResourceName("", "v1", segments[0])


@lru_cache(maxsize=4096)  # each object is requested several times
def _escape(role: str, segment: str) -> str:
    """Percent-encodes one segment of a path. The message of its InvalidNameError is that of client-go."""
    problems = check_path_segment(segment) if segment else ["may not be empty"]
    if problems:
        raise InvalidNameError(f"invalid {role} {go_quote(segment)}: [{' '.join(problems)}]")
    return quote(segment, safe="")


def path_of(
    resource: ResourceLike | str, namespace: str | None = None, name: str | None = None, subresource: str = ""
) -> str:
    """Returns the URL path of a collection, an object or a subresource, percent-encoded.

    Raises:
        InvalidNameError: An argument is not one path segment, so that the path could address something else.
    """
    names = resource_name(resource)
    path = f"/apis/{_escape('group', names.group)}" if names.group else "/api"
    path += f"/{_escape('version', names.version)}"
    if namespace:
        path += f"/namespaces/{_escape('namespace', namespace)}"
    path += f"/{_escape('resource', names.plural)}"
    if name is None:
        return path
    if not name:
        raise InvalidNameError(f"{names}: a name is required; an empty name would mean the whole collection")
    path += f"/{_escape('resource name', name)}"
    if not subresource:
        return path
    # A proxy passes a trailing slash on, and "proxy/" is the root of its backend.
    trailing_slash = "/" if subresource.startswith("proxy/") and subresource.endswith("/") else ""
    for segment in subresource.removesuffix(trailing_slash).split("/"):
        path += f"/{_escape('subresource', segment)}"
    return path + trailing_slash


def name_selector(name: str, field: str = "metadata.name") -> str:
    """Returns the field selector for one name. A name may contain the selector's own syntax, as the Role "a,b" does."""
    escaped = re.sub(r"[\\,=]", r"\\\g<0>", name)
    return f"{field}={escaped}"


def suggest_remedy(method: str, path: str, code: int) -> str:
    """Returns how to correct a call whose path the server has rejected with this status; "" if nothing is known.

    The client reads no discovery documents, so it knows only the names of the built-in resources.
    """
    from apiserver.objects.kinds.index import KINDS  # noqa: PLC0415 - only an error needs it

    parts = _PATH.fullmatch(path)
    if parts is None:
        return ""
    asked = ResourceName(parts["group"] or "", parts["version"], parts["plural"])
    built_in = [_parse(name.replace(" ", "/")) for name in KINDS]

    if asked not in built_in and code == 404:
        plurals = (asked.plural.lower(), f"{asked.plural.lower()}s")
        for known in built_in:
            if known.plural in plurals and asked.group in ("", known.group):
                return f'The server has no resource "{asked}". Did you mean "{known}"?'
        if not asked.group:
            return f'The core group has no resource "{asked.plural}". Write "GROUP/VERSION/PLURAL", as in "apps/v1/deployments".'

    remedies = []
    if not parts["namespace"] and (parts["name"] or method != "GET"):
        remedies.append(f"If {asked.plural} are namespaced, pass the namespace.")
    elif parts["namespace"] and code == 404:
        remedies.append(f"If {asked.plural} are cluster-scoped, pass no namespace.")
    if asked not in built_in and code == 404:
        remedies.append(f'Check that the CRD of "{asked}" is installed, and serves this version.')
    return " ".join(remedies)
