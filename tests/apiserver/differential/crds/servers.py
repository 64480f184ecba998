"""Sends generated requests to one API server, and reduces its responses to what must be equal on all servers."""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from http import HTTPStatus
from typing import Any, NamedTuple
from urllib.parse import parse_qsl

from apiserver.client import Object, Transport
from tests.apiserver.differential.crds.scenarios import GROUP, Request
from tests.apiserver.server.parity.api import CRDS
from tests.helpers.waiting import WAIT_S

JSON, MERGE_PATCH, APPLY = "application/json", "application/merge-patch+json", "application/apply-patch+yaml"
VERBS = {
    "check CRD": ("POST", JSON),
    "create CRD": ("POST", JSON),
    "update CRD": ("PATCH", MERGE_PATCH),
    "create": ("POST", JSON),
    "get": ("GET", JSON),
    "update": ("PUT", JSON),
    "patch": ("PATCH", MERGE_PATCH),
    "apply": ("PATCH", APPLY),
    "update status": ("PUT", JSON),
    "patch status": ("PATCH", MERGE_PATCH),
    "apply status": ("PATCH", APPLY),
}
"""The method and the content type of each kind of request. "check CRD" is a dry run."""

_TABLE = "application/json;as=Table;g=meta.k8s.io;v=v1"
_POLL_S = 0.02
_LONG_AGO = "2020-01-01T00:00:00Z"


class Cause(NamedTuple):
    field: str
    reason: str
    message: str


class Response(NamedTuple):
    """A response. `content` is the custom resource or the CRD's spec, or None if the request was rejected."""

    code: int
    content: Object | None
    causes: list[Cause]
    message: str


class Session:
    """The requests of one scenario to one server. They use `group` in place of `GROUP`."""

    def __init__(self, transport: Transport, group: str) -> None:
        self._transport = transport
        self._group = group
        self._crd_path = f"{CRDS}/things.{group}"
        self._resource_versions: dict[str, str] = {}
        self._revision = 0

    async def send(self, request: Request) -> Response:
        if request.name:
            code, body = await self._send_resource(request)
            content = _without_volatile_fields(body) if code < HTTPStatus.BAD_REQUEST else None
        else:
            code, body = await self._send_crd(request)
            content = body["spec"] if code < HTTPStatus.BAD_REQUEST else None
        if content is not None:
            return Response(code, content, [], "")
        causes = (body.get("details") or {}).get("causes") or []
        found = sorted(Cause(*(cause.get(key, "") for key in Cause._fields)) for cause in causes)
        return Response(code, None, found, body.get("message", ""))

    async def close(self) -> None:
        """Deletes the CRD."""
        if self._revision:
            await self._call("DELETE", self._crd_path)

    async def _send_resource(self, request: Request) -> tuple[int, Object]:
        method, content_type = VERBS[request.verb]
        path = f"/apis/{self._group}/{request.version}/things"
        path += "" if method == "POST" else f"/{request.name}"
        path += "/status" if request.verb.endswith("status") else ""
        body = request.body
        if body is not None and content_type != MERGE_PATCH:
            metadata = {**body.get("metadata", {}), "name": request.name}
            if method == "PUT":
                metadata["resourceVersion"] = self._resource_versions.get(request.name, "1")
            body = {**body, "apiVersion": f"{GROUP}/{request.version}", "kind": "Thing", "metadata": metadata}
        code, result = await self._call(method, f"{path}?{request.query}", body, content_type)
        if code < HTTPStatus.BAD_REQUEST:
            self._resource_versions[request.name] = result["metadata"]["resourceVersion"]
        return code, result

    async def _send_crd(self, request: Request) -> tuple[int, Object]:
        """Sends a CRD and waits until it is served, which a printer column with a new name shows."""
        if request.verb == "check CRD":
            return await self._call("POST", f"{CRDS}?dryRun=All", request.body)
        column = {"name": f"revision-{self._revision}", "type": "string", "jsonPath": ".kind"}
        spec = request.body["spec"]
        versions = [version | {"additionalPrinterColumns": [column]} for version in spec["versions"]]
        method, content_type = VERBS[request.verb]
        crd = request.body | {"spec": spec | {"versions": versions}}
        code, body = await self._call(method, CRDS if method == "POST" else self._crd_path, crd, content_type)
        if code < HTTPStatus.BAD_REQUEST:
            self._revision += 1
            async with asyncio.timeout(WAIT_S):
                if method == "POST":
                    await self._backdate()
                path = f"/apis/{self._group}/{versions[0]['name']}/things?labelSelector=none"
                while column["name"] not in str(await self._call("GET", path, accept=_TABLE)):  # noqa: ASYNC110
                    await asyncio.sleep(_POLL_S)
        return code, body

    async def _backdate(self) -> None:
        """Waits until the CRD is established, and backdates that: kube-apiserver delays creates for new CRDs by 2 s."""
        while True:
            conditions = (await self._call("GET", self._crd_path))[1]["status"].get("conditions") or []
            if any(each["type"] == "Established" and each["status"] == "True" for each in conditions):
                break
            await asyncio.sleep(_POLL_S)
        status = {"conditions": [each | {"lastTransitionTime": _LONG_AGO} for each in conditions]}
        await self._call("PATCH", f"{self._crd_path}/status", {"status": status}, MERGE_PATCH)

    async def _call(
        self, method: str, url: str, body: Any = None, content_type: str = JSON, accept: str = JSON
    ) -> tuple[int, Object]:
        path, _, query = url.partition("?")
        data = b"" if body is None else json.dumps(body, ensure_ascii=False).replace(GROUP, self._group).encode()
        headers = [("Content-Type", content_type), ("Accept", accept)]
        while True:
            response = await self._transport.request(method, path, query=parse_qsl(query), headers=headers, body=data)
            if response.status != HTTPStatus.TOO_MANY_REQUESTS:
                break
            await asyncio.sleep(_POLL_S)
        text = response.body.decode(errors="replace").replace(self._group, GROUP)
        with suppress(ValueError):
            return response.status, json.loads(text, parse_int=_parse_int)
        return response.status, {"message": text}


def _parse_int(text: str) -> float:
    """Parses an integer as Kubernetes' clients do: beyond 64 bits, it is a float."""
    return int(text) if -(2**63) <= int(text) < 2**63 else float(text)


def _without_volatile_fields(resource: Object) -> Object:
    """Removes IDs and times. The entries of managedFields, which are ordered by time, get their identities as keys."""
    metadata = resource["metadata"]
    kept = {key: value for key, value in metadata.items() if key not in ("uid", "resourceVersion", "creationTimestamp")}
    identity = ("manager", "operation", "apiVersion", "subresource")
    entries = {
        " ".join(entry[key] for key in identity if key in entry): entry.get("fieldsV1")
        for entry in metadata.get("managedFields", ())
    }
    kept["managedFields"] = dict(sorted(entries.items()))
    return resource | {"metadata": kept}
