"""Parses the path of a request, so that the guard and the API server agree on what it addresses.

Upstream: apiserver/pkg/endpoints/request/requestinfo.go.
"""

from __future__ import annotations

from typing import NamedTuple
from urllib.parse import quote, unquote

from apiserver.client import ResourceName, path_of
from apiserver.testing.real.run import NAMESPACES

_NAMESPACE_SUBRESOURCES = ("status", "finalize")


class Target(NamedTuple):
    """A collection, an object or a subresource. `subresource` includes the path behind it, as in "proxy/healthz"."""

    resource: ResourceName
    namespace: str | None
    name: str | None
    subresource: str

    @property
    def path(self) -> str:
        return path_of(self.resource, self.namespace, self.name, quote(self.subresource))

    @property
    def object_path(self) -> str:
        return path_of(self.resource, self.namespace, self.name)

    def replace_namespace(self, old: str, new: str) -> Target:
        if (self.resource, self.name) == (NAMESPACES, old):
            return self._replace(name=new)
        return self._replace(namespace=new) if self.namespace == old else self


def parse_target(path: str) -> Target | None:
    """Returns what a path without a query addresses, or None if it is no resource, such as "/version".

    Raises:
        ValueError: A client, a proxy or the server might resolve the path to another one, as with "..".
    """
    root, *segments = (unquote(segment) for segment in path.removesuffix("/").split("/"))
    if root or "#" in path or any(segment in ("", ".", "..") or "/" in segment for segment in segments):
        raise ValueError(f'{path!r}: on a real cluster, a path must start with "/", and have no "..", "." or "//"')
    match segments:
        case ["api", version, *rest] if rest:
            group = ""
        case ["apis", group, version, *rest] if rest:
            pass
        case _:
            return None
    namespace = None
    if rest[0] == "namespaces" and len(rest) > 2 and (group or rest[2] not in _NAMESPACE_SUBRESOURCES):
        _, namespace, *rest = rest
    name = rest[1] if len(rest) > 1 else None
    subresource = "/".join(rest[2:])
    is_directory = subresource.startswith("proxy") and path.endswith("/")  # the proxied server sees the difference
    return Target(ResourceName(group, version, rest[0]), namespace, name, subresource + "/" * is_directory)
