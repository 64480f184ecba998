"""Parses the path of a request, so that ScopedTransport checks the same object that the API server will change.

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
        if self.subresource:
            return f"{self.object_path}/{quote(self.subresource)}"
        return self.object_path

    @property
    def object_path(self) -> str:
        return path_of(self.resource, self.namespace, self.name)

    def replace_namespace(self, old: str, new: str) -> Target:
        """Returns the target with `new` in place of `old`, both for an object in that namespace and for the Namespace."""
        if self.resource == NAMESPACES and self.name == old:
            return self._replace(name=new)
        if self.namespace == old:
            return self._replace(namespace=new)
        return self


def parse_target(path: str) -> Target | None:
    """Returns what a path without a query addresses, or None if it is no resource, such as "/version".

    Raises:
        ValueError: A client, a proxy or the server might resolve the path to another one, as with "..".
    """
    root, *segments = [unquote(segment) for segment in path.removesuffix("/").split("/")]
    is_relative = root != ""
    has_ambiguous_segment = any(segment in ("", ".", "..") or "/" in segment for segment in segments)
    if is_relative or has_ambiguous_segment or "#" in path:
        raise ValueError(f'{path!r}: on a real cluster, a path must start with "/", and have no "..", "." or "//"')
    match segments:
        case ["api", version, *rest] if rest:
            group = ""
        case ["apis", group, version, *rest] if rest:
            pass
        case _:
            return None

    # "namespaces/a/pods" addresses the pods in a namespace, but "namespaces/a/status" is a subresource of the Namespace.
    namespace = None
    if rest[0] == "namespaces" and len(rest) > 2:
        is_namespace_subresource = group == "" and rest[2] in _NAMESPACE_SUBRESOURCES
        if not is_namespace_subresource:
            namespace = rest[1]
            rest = rest[2:]

    name = rest[1] if len(rest) > 1 else None
    subresource = "/".join(rest[2:])
    if subresource.startswith("proxy") and path.endswith("/"):
        subresource += "/"  # for the server behind the proxy, "docs" and "docs/" are different paths
    return Target(ResourceName(group, version, rest[0]), namespace, name, subresource)
