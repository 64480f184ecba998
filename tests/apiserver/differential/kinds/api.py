"""The resources and types of a server, from its discovery and OpenAPI documents.

They come from the reference server, so a field that our own tables lack is generated, too.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import NamedTuple

from apiserver.client import Object, Transport
from tests.apiserver.server.parity.api import group_path

_STREAMS = ("attach", "exec", "log", "portforward", "proxy")
"""The subresources that connect to a kubelet or a pod. They have no object to generate."""


class Resource(NamedTuple):
    """A resource or a subresource.

    Attributes:
        group_version: The API version in its URL.
        name: The plural, or the name of the subresource.
        api_version: The API version of its objects.
        schema: A reference to the type of its objects.
    """

    group_version: str
    name: str
    api_version: str
    kind: str
    is_namespaced: bool
    verbs: list[str]
    schema: Object
    subresources: list[Resource]

    @property
    def id(self) -> str:
        """The name by which a run selects the resource, such as "apps/v1/deployments"."""
        return f"{self.group_version}/{self.name}"

    def collection(self, namespace: str) -> str:
        scope = f"/namespaces/{namespace}" if self.is_namespaced and namespace else ""
        return f"{group_path(self.group_version)}{scope}/{self.name}"


class Api:
    """Attributes:
    resources: All resources, ordered by their IDs.
    types: The OpenAPI definitions by name.
    """

    def __init__(self, resource_lists: list[Object], types: dict[str, Object]) -> None:
        self.types = types
        self._kinds = {
            (f"{gvk['group']}/{gvk['version']}".lstrip("/"), gvk["kind"]): name
            for name, schema in types.items()
            for gvk in schema.get("x-kubernetes-group-version-kind", ())
        }
        resources = [resource for listed in resource_lists for resource in self._resources(listed, "")]
        self.resources = sorted(resources, key=lambda resource: resource.id)

    def schema_of(self, api_version: str, kind: str) -> Object:
        return {"$ref": self._kinds[api_version, kind]}

    def resolve(self, schema: Object) -> tuple[str, Object]:
        """Follows a reference. Returns the name of the type without its package, or "", and the schema."""
        if "$ref" not in schema:
            return "", schema
        name = schema["$ref"].rpartition("/")[2]
        return name.rpartition(".")[2], self.types[name]

    def _resources(self, listed: Object, parent: str) -> Iterator[Resource]:
        group_version = listed["groupVersion"]
        for entry in listed["resources"]:
            prefix, _, name = entry["name"].rpartition("/")
            if prefix != parent or name in _STREAMS:
                continue
            api_version = f"{entry.get('group', '')}/{entry['version']}" if "version" in entry else group_version
            subresources = [] if parent else list(self._resources(listed, name))
            kind, is_namespaced, verbs = entry["kind"], entry["namespaced"], entry["verbs"]
            schema = self.schema_of(api_version, kind)
            yield Resource(group_version, name, api_version, kind, is_namespaced, verbs, schema, subresources)


async def discover(transport: Transport) -> Api:
    async def get(path: str) -> Object:
        return json.loads((await transport.request("GET", path, headers=[("Accept", "application/json")])).body)

    groups = (await get("/apis"))["groups"]
    versions = ["v1", *(version["groupVersion"] for group in groups for version in group["versions"])]
    return Api([await get(group_path(version)) for version in versions], (await get("/openapi/v2"))["definitions"])
