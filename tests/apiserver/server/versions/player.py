"""Plays and records transcripts about the versions of a kind: python -m tests.apiserver.server.versions.player KUBECONFIG FILE…

A line that begins with "#" starts a case, which has one object of its own. Indented lines are recorded responses. Commands:

    crd None|Webhook v1*:a,b=x v2-:a   creates or updates the CRD of the file, with these versions and fields of the spec.
                                       "*" marks the storage version, "-" a version that is not served, "!" one without
                                       subresources, "?" one with selectable fields, and "=" a default
    hpa                                uses a HorizontalPodAutoscaler instead
    webhook FAULT                      makes the conversion webhook misbehave until the end of the case (webhook.py)
    VERB v1/status?query MANAGER BODY  sends a request. The verbs are in `VERBS`, and the body is YAML

A response shows the status code, the generation, whether the resourceVersion is new, the content and the managedFields.
The API server must run on this host, because it calls the webhook.
"""

from __future__ import annotations

import asyncio
import json
import re
import sys
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

import yaml

from apiserver.client import HttpTransport, Object, Transport, load_kubeconfig
from apiserver.objects.meta.apply.field_set import paths
from tests.apiserver.server.parity.api import CRDS
from tests.apiserver.server.versions.webhook import Webhook, running_webhook
from tests.helpers.waiting import WAIT_S

JSON, MERGE, APPLY = "application/json", "application/merge-patch+json", "application/apply-patch+yaml"
VERBS = {
    "create": ("POST", JSON), "get": ("GET", JSON), "list": ("GET", JSON), "table": ("GET", JSON), "delete": ("DELETE", JSON),
    "patch": ("PATCH", MERGE), "apply": ("PATCH", APPLY), "put": ("PUT", JSON),
}  # fmt: skip
"""The method and content type of each verb. The body of a put replaces top-level fields of the object as it is read."""
_TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"
_STRING, _INTEGER = {"type": "string"}, {"type": "integer"}
_PAIR = {"type": "object", "properties": {"name": _STRING, "value": _STRING}}
_SCHEMAS: dict[str, Object] = {
    "replicas": _INTEGER, "count": _INTEGER, "pair": _PAIR,
    "pairs": {
        "type": "array", "items": {**_PAIR, "required": ["name"]}, "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["name"],
    },
}  # fmt: skip
"""The fields that are not strings."""
_SHOWN_METADATA = ("labels", "annotations", "finalizers")


def _version(word: str, serial: int) -> Object:
    head, _, listed = word.partition(":")
    fields = {}
    for name, _, default in (field.partition("=") for field in listed.split(",")):
        fields[name] = {**_SCHEMAS.get(name, _STRING), **({"default": default} if default else {})}
    status = {"type": "object", "properties": {"phase": _STRING, "replicas": _INTEGER}}
    schema = {"type": "object", "properties": {"spec": {"type": "object", "properties": fields}, "status": status}}
    strings = [name for name in fields if name not in _SCHEMAS]
    subresources: Object = {"status": {}}
    for name in fields.keys() & {"replicas", "count"}:
        subresources["scale"] = {"specReplicasPath": f".spec.{name}", "statusReplicasPath": ".status.replicas"}
    return {
        "name": head.rstrip("*-!?"), "storage": "*" in head, "served": "-" not in head, "schema": {"openAPIV3Schema": schema},
        "subresources": {} if "!" in head else subresources,
        "selectableFields": [{"jsonPath": f".spec.{name}"} for name in strings if "?" in head],
        "additionalPrinterColumns": [{"name": name, "type": "string", "jsonPath": f".spec.{name}"} for name in strings],
        # The warning shows which CRD the server uses.
        "deprecated": True, "deprecationWarning": f"CRD {serial}.",
    }  # fmt: skip


def _json(value: Any) -> str:
    return json.dumps(value, sort_keys=True)


class Player:
    """A client for one transcript. `label` makes its names unique. It pauses for `pause_s` before it retries a request."""

    def __init__(self, transport: Transport, webhook: Webhook, label: str, pause_s: float = 0) -> None:
        self._transport, self._webhook, self._label, self._pause_s = transport, webhook, label, pause_s
        self._group, self._plural, self._kind = f"{label}.versions.example", "parts", "Part"
        self._crd_path = f"{CRDS}/parts.{self._group}"
        self._cases = self._crds = 0
        self._name = self._revision = ""

    async def play(self, transcript: str) -> str:
        """Returns the transcript with the responses of this server."""
        lines = []
        for line in transcript.splitlines():
            if not line.startswith(" "):
                lines += [line, *(f"    {each}" for each in await self._run(line))]
        return "\n".join([*lines, ""])

    async def clean_up(self) -> None:
        self._webhook.fault = ""
        while (await self._send("DELETE", self._crd_path))[0] != 404:  # noqa: ASYNC110
            await asyncio.sleep(self._pause_s)
        for number in range(self._cases if self._group == "autoscaling" else 0):
            await self._send("DELETE", f"{self._collection('v2')}/{self._label}-{number + 1}")

    async def _run(self, line: str) -> list[str]:
        command, _, rest = line.partition(" ")
        if command == "#":
            self._cases += 1
            self._name, self._revision, self._webhook.fault = f"{self._label}-{self._cases}", "", ""
        elif command == "crd":
            await self._install(*rest.split())
        elif command == "hpa":
            self._group, self._plural, self._kind = "autoscaling", "horizontalpodautoscalers", "HorizontalPodAutoscaler"
        elif command == "webhook":
            self._webhook.fault = rest
        elif command:
            return self._show(*await self._request(command, *rest.split(" ", 2)))
        return []

    def _collection(self, version: str) -> str:
        return f"/apis/{self._group}/{version}/namespaces/default/{self._plural}"

    async def _install(self, strategy: str, *words: str) -> None:
        self._crds += 1
        versions = [_version(word, self._crds) for word in words]
        conversion: Object = {"strategy": strategy.partition("/")[0], "webhook": None}
        if strategy != "None":
            review = strategy.partition("/")[2] or "v1"
            conversion["webhook"] = {"clientConfig": self._webhook.config, "conversionReviewVersions": [review]}
        spec = {"group": self._group, "scope": "Namespaced", "names": {"plural": "parts", "kind": "Part"}}
        crd = {
            "metadata": {"name": f"parts.{self._group}"},
            "spec": {**spec, "versions": versions, "conversion": conversion},
        }
        if self._crds == 1:
            code, body = await self._send(
                "POST", CRDS, {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", **crd}
            )
        else:
            # Old versions can only be removed from the spec after they are removed from the status.
            stored = [
                each["name"]
                for each in (await self._send("GET", self._crd_path))[1]["spec"]["versions"]
                if each["storage"]
            ]
            await self._send("PATCH", f"{self._crd_path}/status", {"status": {"storedVersions": stored}}, MERGE)
            code, body = await self._send("PATCH", self._crd_path, crd, MERGE)
        assert code < 300, body
        path = self._collection(next(each["name"] for each in versions if each["served"]))
        async with asyncio.timeout(WAIT_S):
            while f"CRD {self._crds}." not in str((await self._transport.request("GET", f"{path}/none")).headers):  # noqa: ASYNC110
                await asyncio.sleep(self._pause_s)

    async def _request(self, verb: str, target: str, manager: str = "", text: str = "{}") -> tuple[int, Any]:
        target, _, query = target.partition("?")
        version, _, subresource = target.partition("/")
        method, content_type = VERBS[verb]
        path = self._collection(version)
        if verb == "list":
            query = re.sub("fieldSelector=|^$", f"fieldSelector=metadata.name={self._name},", query).rstrip(",")
        elif verb != "create":
            path = f"{path}/{self._name}/{subresource}".rstrip("/")
        body = yaml.safe_load(text)
        if verb in ("create", "apply"):
            kind = ("autoscaling/v1", "Scale") if subresource == "scale" else (f"{self._group}/{version}", self._kind)
            body = {
                "apiVersion": kind[0],
                "kind": kind[1],
                **body,
                "metadata": {"name": self._name, **body.get("metadata", {})},
            }
        elif verb == "put":
            body = {**(await self._send("GET", path))[1], **body}
        query += f"&fieldManager={manager}" if manager else ""
        accept = _TABLE if verb == "table" else JSON
        return await self._send(method, f"{path}?{query}", body if manager else None, content_type, accept)

    async def _send(
        self, method: str, path: str, body: Any = None, content_type: str = JSON, accept: str = JSON
    ) -> tuple[int, Any]:
        path, _, query = path.partition("?")
        headers = [("Content-Type", content_type), ("Accept", accept)]
        sent = b"" if body is None else json.dumps(body).encode()
        async with asyncio.timeout(WAIT_S):
            while True:
                response = await self._transport.request(
                    method, path, query=parse_qsl(query), headers=headers, body=sent
                )
                if response.status != 429:
                    return response.status, json.loads(response.body)
                await asyncio.sleep(self._pause_s)

    def _show(self, code: int, body: Object) -> list[str]:
        if body["kind"] == "Status":
            message = re.sub(r"\b[0-9a-f]{8}-[0-9a-f-]{27}", "UID", body.get("message", "")).replace(self._name, "NAME")
            message = message.replace(f"{self._group}/", "")
            message = re.sub(r"for v\d, Kind=Part failed", "failed", message)  # either direction may fail first
            return " ".join(filter(None, (str(code), body.get("reason"), message))).splitlines()
        if body["kind"] == "Table":
            return [f"{code} {_json(body['rows'][0]['cells'][1:])}"]
        if "items" in body:
            return [f"{code} {_json([each.get('spec') for each in body['items']])}"]
        metadata = body["metadata"]
        content = {key: body[key] for key in ("spec", "status") if key in body}
        content |= {key: metadata[key] for key in _SHOWN_METADATA if key in metadata}
        revision = metadata.get("resourceVersion", self._revision)
        is_new, self._revision = revision != self._revision, revision
        generation = (
            f" generation {metadata['generation']}" if "generation" in metadata and self._kind == "Part" else ""
        )
        entries = [
            f"  {each['manager']} {each['operation']} {each['apiVersion'].removeprefix(self._group + '/')}"
            f"{'/' + each['subresource'] if 'subresource' in each else ''} {' '.join(paths(each['fieldsV1']))}"
            for each in metadata.get("managedFields") or ()
        ]
        return [f"{code}{generation} {'new' if is_new else 'same'} {_json(content)}", *sorted(entries)]


async def record(kubeconfig: str, *files: str) -> None:
    transport = HttpTransport.from_kubeconfig(load_kubeconfig(kubeconfig))

    async def record_file(file: Path) -> None:
        async with running_webhook() as webhook:
            player = Player(transport, webhook, file.stem.replace("_", "-"), pause_s=0.3)
            try:
                file.write_text(await player.play(file.read_text()))  # noqa: ASYNC240
            finally:
                await player.clean_up()

    try:
        async with asyncio.TaskGroup() as tasks:
            for file in files:
                tasks.create_task(record_file(Path(file)))
    finally:
        await transport.close()


if __name__ == "__main__":
    asyncio.run(record(*sys.argv[1:]))
