"""Probes the API server's support for a resource, with its verbs, formats and subresources.

The resources and verbs come from Kubernetes 1.37 (apiserver/objects/kinds/resources.json), not from our own catalog. Each
result is YES, NO or a message about what is missing.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, NamedTuple

from apiserver.config import ApiServerConfig
from apiserver.server import ApiServer, InProcessTransport
from kvcluster import AsyncCluster
from tests.helpers.waiting import WAIT_S

YES, NO = "yes", "no"
Object = dict[str, Any]

_OBJECTS = [json.loads(line) for line in (Path(__file__).parent / "objects.jsonl").read_text().splitlines()]
BODIES = {(obj["apiVersion"], obj["kind"]): obj for obj in _OBJECTS}
"""A valid object of each kind, by apiVersion and kind."""

JSON = "application/json"
PROTOBUF = "application/vnd.kubernetes.protobuf"
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"
PARTIAL = "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io"
LABEL = {"probe": "yes"}


class Response(NamedTuple):
    status: int
    type: str
    body: Object

    @property
    def is_ok(self) -> bool:
        return 200 <= self.status < 300


class Resource:
    """A resource of Kubernetes. name: such as "apps/v1 deployments". entry: its entry in resources.json."""

    def __init__(self, name: str, entry: Object) -> None:
        self.api_version, _, self.plural = name.partition(" ")
        self.kind: str = entry["kind"]
        self.verbs: tuple[str, ...] = tuple(entry["verbs"])
        self.namespaced: bool = entry.get("namespaced", False)
        root = f"/apis/{self.api_version}" if "/" in self.api_version else f"/api/{self.api_version}"
        self.collection = f"{root}/namespaces/default/{self.plural}" if self.namespaced else f"{root}/{self.plural}"

    def body(self) -> Object | None:
        """A valid object, if one can be created."""
        found = BODIES.get((self.api_version, self.kind))
        if found is None:
            return None
        return {**found, "metadata": {**found.get("metadata", {}), "labels": LABEL}}


class Prober:
    """Sends the requests to one API server."""

    def __init__(self, transport: InProcessTransport) -> None:
        self._transport = transport

    async def request(
        self, method: str, path: str, body: Any = None, accept: str = JSON, type: str = JSON, **query: str
    ) -> Response:
        # Without spaces, like Go: Kubernetes cannot patch a ControllerRevision whose data has any.
        payload = b"" if body is None else json.dumps(body, separators=(",", ":")).encode()
        headers = [("Accept", accept), ("User-Agent", "probe/1")]
        if body is not None:
            headers.append(("Content-Type", type))
        response = await self._transport.request(method, path, query=query.items(), headers=headers, body=payload)
        try:
            decoded = json.loads(response.body)
        except ValueError:
            decoded = {}
        content_type = response.headers.get("Content-Type", "")
        return Response(response.status, content_type, decoded if isinstance(decoded, dict) else {"value": decoded})

    async def events(self, path: str, count: int, **query: str) -> list[Object]:
        """The first `count` events of a watch; fewer if it ends before."""
        stream = await self._transport.stream(
            "GET", path, query={"watch": "1", **query}.items(), headers=[("Accept", JSON)]
        )
        seen: list[Object] = []
        if stream.status != 200:
            return seen
        try:
            async with asyncio.timeout(WAIT_S):
                async for line in stream:
                    seen.append(json.loads(line))
                    if len(seen) == count:
                        break
        finally:
            await stream.close()
        return seen

    async def verbs(self, resource: Resource) -> dict[str, str]:
        """The result for each verb that Kubernetes has. Deletes what it creates."""
        body = resource.body()
        if set(resource.verbs) == {"create"}:
            return {"create": await self._create_only(resource)}
        found = {}
        item = f"{resource.collection}/{body['metadata']['name'] if body else 'nobody'}"
        if "create" in resource.verbs:
            made = await self.request("POST", resource.collection, body)
            found["create"] = yes_or_no(made.status == 201) if made.status != 409 else YES
        if "get" in resource.verbs:
            found["get"] = yes_or_no((await self.request("GET", item)).is_ok or body is None)
        if "list" in resource.verbs:
            listed = await self.request("GET", resource.collection)
            found["list"] = yes_or_no(listed.body.get("kind") == f"{resource.kind}List")
        if "watch" in resource.verbs:
            events = await self.events(resource.collection, 1, resourceVersion="0", labelSelector="probe=yes")
            found["watch"] = yes_or_no(bool(events) and events[0]["type"] == "ADDED")
        if "update" in resource.verbs:
            current = (await self.request("GET", item)).body
            current.setdefault("metadata", {})["annotations"] = {"updated": "yes"}
            found["update"] = yes_or_no((await self.request("PUT", item, current)).is_ok)
        if "patch" in resource.verbs:
            found["patch"] = await self._patches(resource, item)
        if "delete" in resource.verbs:
            dry = await self.request("DELETE", item, dryRun="All")
            found["delete"] = yes_or_no(dry.is_ok and (await self.request("DELETE", item)).is_ok)
        if "deletecollection" in resource.verbs:
            gone = await self.request("DELETE", resource.collection, labelSelector="probe=yes")
            found["deletecollection"] = yes_or_no(gone.is_ok)
        # The server removes a deleted CRD only after its custom resources.
        while resource.kind == "CustomResourceDefinition" and (left := await self.request("GET", item)).is_ok:
            await self.events(resource.collection, 1, resourceVersion=left.body["metadata"]["resourceVersion"])
        return found

    async def _create_only(self, resource: Resource) -> str:
        """For objects that are never stored: reviews, and the binding of a pod, which must exist."""
        pods = "/api/v1/namespaces/default/pods"
        await self.request("POST", pods, BODIES["v1", "Pod"])
        found = BODIES[resource.api_version, resource.kind]
        metadata = found.get("metadata", {}) if resource.kind == "Binding" else {}
        created = await self.request("POST", resource.collection, {**found, "metadata": metadata})
        await self.request("DELETE", f"{pods}/x", gracePeriodSeconds="0")
        return yes_or_no(created.is_ok)

    async def _patches(self, resource: Resource, item: str) -> str:
        patch = {"metadata": {"annotations": {"patched": "yes"}}}
        apply = {"apiVersion": resource.api_version, "kind": resource.kind, **patch}
        operations = [{"op": "add", "path": "/metadata/annotations/json", "value": "yes"}]
        attempts = {
            "merge": ("application/merge-patch+json", patch, {}),
            "strategic": ("application/strategic-merge-patch+json", patch, {}),
            "json": ("application/json-patch+json", operations, {}),
            "apply": ("application/apply-patch+yaml", apply, {"fieldManager": "probe"}),
        }
        failed = []
        for name, (type, body, query) in attempts.items():
            if not (await self.request("PATCH", item, body, type=type, **query)).is_ok:
                failed.append(name)
        return YES if not failed else NO if len(failed) == len(attempts) else f"not {', '.join(failed)}"

    async def formats(self, resource: Resource) -> dict[str, str]:
        """The result for a list as a table, with metadata only, and as protobuf."""
        if "list" not in resource.verbs:
            return {}
        found = {}
        table = await self.request("GET", resource.collection, accept=TABLE)
        found["table"] = yes_or_no(table.body.get("kind") == "Table")
        partial = await self.request(
            "GET", resource.collection, accept=f"{PARTIAL.replace('Metadata;', 'MetadataList;')}"
        )
        found["metadata"] = yes_or_no(partial.body.get("kind") == "PartialObjectMetadataList")
        protobuf = await self.request("GET", resource.collection, accept=f"{PROTOBUF},{JSON}")
        found["protobuf"] = yes_or_no(protobuf.type.startswith(PROTOBUF))
        return found

    async def subresource(self, resource: Resource, name: str, verbs: tuple[str, ...]) -> dict[str, str]:
        """The result for each verb of a subresource."""
        body = resource.body() or {}
        item = f"{resource.collection}/{body['metadata']['name']}"
        await self.request("POST", resource.collection, body)
        path, found = f"{item}/{name}", {}
        for verb in verbs:
            found[verb] = yes_or_no(await _SUBRESOURCE_PROBES.get(name, _as_object)(self, item, path, verb))
        await self.request("DELETE", item, gracePeriodSeconds="0")
        return found


def yes_or_no(is_supported: bool) -> str:
    return YES if is_supported else NO


_SubresourceProbe = Callable[[Prober, str, str, str], Awaitable[bool]]


async def _as_object(prober: Prober, item: str, path: str, verb: str) -> bool:
    """For subresources that are read and written like objects: status, scale, approval, resize."""
    current = await prober.request("GET", path)
    if not current.is_ok:
        current = await prober.request("GET", item)
    if verb == "get":
        return (await prober.request("GET", path)).is_ok
    if verb == "update":
        updated = await prober.request("PUT", path, current.body)
        # The server itself writes the status of a new CRD, maybe between the read and the update.
        if updated.status == 409 and (await prober.request("GET", path)).body != current.body:
            return await _as_object(prober, item, path, verb)
        return updated.is_ok
    patch = {"metadata": {"annotations": {"sub": "yes"}}}
    return (await prober.request("PATCH", path, patch, type="application/merge-patch+json")).is_ok


async def _binding(prober: Prober, item: str, path: str, verb: str) -> bool:
    body = {"apiVersion": "v1", "kind": "Binding", "metadata": {"name": "x"}, "target": {"kind": "Node", "name": "n"}}
    return (await prober.request("POST", path, body)).is_ok


async def _eviction(prober: Prober, item: str, path: str, verb: str) -> bool:
    body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "x", "namespace": "default"}}
    return (await prober.request("POST", path, body, dryRun="All")).is_ok


async def _token(prober: Prober, item: str, path: str, verb: str) -> bool:
    body = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}}
    return (await prober.request("POST", path, body)).is_ok


async def _log(prober: Prober, item: str, path: str, verb: str) -> bool:
    """The pod has no node, so it is enough that the server tries to find one. Other tests read real logs."""
    response = await prober.request("GET", path)
    return response.is_ok or response.body.get("reason") == "BadRequest"


async def _stream(prober: Prober, item: str, path: str, verb: str) -> bool:
    return (await prober.request("GET", path)).is_ok


async def _proxy(prober: Prober, item: str, path: str, verb: str) -> bool:
    """Nothing listens, so it is enough that the server tries to find an address."""
    response = await prober.request("GET", f"{path}/")
    return response.body.get("reason") in ("BadRequest", "InternalError", "ServiceUnavailable")


_SUBRESOURCE_PROBES: dict[str, _SubresourceProbe] = {
    "binding": _binding,
    "eviction": _eviction,
    "token": _token,
    "log": _log,
    "exec": _stream,
    "attach": _stream,
    "portforward": _stream,
    "proxy": _proxy,
}


@asynccontextmanager
async def run_server() -> AsyncIterator[Prober]:
    """A new API server without controllers, which would change the objects of the probes."""
    async with AsyncCluster(members=1) as store:
        server = ApiServer(ApiServerConfig(seed=1), store.client())
        await server.start()
        try:
            yield Prober(server.in_process_transport())
        finally:
            await server.stop()
