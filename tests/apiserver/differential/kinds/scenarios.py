"""Generates the life of one object: attempts to create it, updates of all kinds by several managers, and its deletion.

Each request is derived from the reference server's last response, never from ours.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from functools import cache
from pathlib import Path
from typing import Any

import yaml

from apiserver.client import Object
from apiserver.objects.meta import deep_copy
from tests.apiserver.differential.choices import Choices
from tests.apiserver.differential.fields import differing_fields, merge_patch
from tests.apiserver.differential.kinds import options
from tests.apiserver.differential.kinds.api import Api, Resource
from tests.apiserver.differential.kinds.patches import json_patch, strategic_patch
from tests.apiserver.differential.kinds.session import (
    GENERATED_PREFIX,
    JSON,
    MERGE_PATCH,
    Request,
    Response,
    has_controller,
)
from tests.apiserver.differential.kinds.values import TESTDATA, Values

Send = Callable[[list[Request]], Awaitable[list[Response]]]

NAMESPACE = "differential"
LIMITS_NAMESPACE = "limits"
"""The namespace of LimitRanges and ResourceQuotas, which would otherwise affect the pods of the next scenario."""
APPLY = "application/apply-patch+yaml"
JSON_PATCH = "application/json-patch+json"
STRATEGIC_PATCH = "application/strategic-merge-patch+json"

_COMPATIBILITY_OBJECTS = Path(__file__).parents[3] / "compatibility" / "objects.jsonl"
_PARTS = {
    "status": ["status"],
    "approval": ["status.conditions"],
    "scale": ["spec.replicas"],
    "finalize": ["spec.finalizers"],
    "ephemeralcontainers": ["spec.ephemeralContainers"],
    "resize": ["spec.containers.resources", "spec.containers.resizePolicy", "spec.initContainers.resources", "spec.resources"],
    "pods": [
        "metadata", "spec.containers.image", "spec.tolerations", "spec.activeDeadlineSeconds", "spec.schedulingGates",
        "spec.nodeSelector", "spec.affinity.nodeAffinity", "spec.terminationGracePeriodSeconds",
    ],
}  # fmt: skip
"""What most updates of a resource or a subresource change. The others change any field."""
_ODD_NAMES = [
    "",
    "A",
    "a.b",
    "a_b",
    "a:b",
    "a%b",
    "a/b",
    "..",
    "1a",
    "-a",
    "system-a",
    "system:a",
    "exempt",
    "catch-all",
]
_ODD_NAMES += ["a" * length for length in (52, 53, 63, 64, 253, 254)]


class Scenario:
    """The requests about one object. `number` makes its name unique."""

    def __init__(self, api: Api, resource: Resource, choices: Choices, number: int, send: Send) -> None:
        self._api = api
        self._resource = resource
        self._choices = choices
        self._send_all = send
        self._manifest = manifest(choices, resource, number)
        self._status = self._manifest.pop("status", None)
        self._name = self._manifest["metadata"].get("name", "")
        self._collection = resource.collection(namespace_of(resource))
        self._path = f"{self._collection}/{self._name}"
        self._other_versions = [
            other for other in api.resources if other.kind == resource.kind and other is not resource
        ]
        self._stored: Object | None = None
        self._versions: list[str] = []
        self._applied: dict[tuple[str, str], Object] = {}

    async def play(self) -> None:
        choices = self._choices
        for _ in range(choices.choice([12, 20, 30] if self._resource.kind == "Pod" else [1, 4, 8])):
            await self._try_create()
        if "get" not in self._resource.verbs:
            return
        await self._create()
        if self._status and self._stored and choices.chance(0.7):
            await self._write(Request("PATCH", f"{self._path}/status", {"status": self._status}, MERGE_PATCH))
        for _ in range(choices.randint(8, 20)):
            if self._stored is None:
                await self._create()
            elif choices.chance(0.05):
                await self._delete()
            elif choices.chance(0.04):
                await self._get()
            else:
                await self._update()
        await self._delete()

    async def _try_create(self) -> None:
        """Creates a changed manifest in a dry run, and keeps the change if it is accepted."""
        choices, changed = self._choices, self._changed(self._manifest, self._resource)
        if choices.chance(0.05):
            names = (
                {"name": choices.choice(_ODD_NAMES)}
                if choices.chance(0.7)
                else {"name": "", "generateName": GENERATED_PREFIX}
            )
            changed = self._manifest | {"metadata": self._manifest["metadata"] | names}
        request = self._request("POST", self._collection, changed, JSON, is_dry_run=True)
        response = await self._send(request._replace(note=_note(self._manifest, changed)))
        is_same_object = isinstance(changed.get("metadata"), dict) and changed["metadata"].get("name", "") == self._name
        if response.is_accepted and is_same_object and not any("unknown field" in text for text in response.warnings):
            self._manifest = changed

    async def _create(self) -> None:
        verb = self._choices.weighted({"POST": 6, "apply": 4, "PUT": 0.5})
        if verb == "apply":
            self._applied["one", self._resource.id] = self._manifest
            await self._write(self._request("PATCH", self._path, self._manifest, APPLY, manager="one"))
        else:
            await self._write(
                self._request(verb, self._path if verb == "PUT" else self._collection, self._manifest, JSON)
            )

    async def _get(self) -> None:
        choices = self._choices
        readable = [f"/{sub.name}" for sub in self._resource.subresources if "get" in sub.verbs]
        query = options.some(
            choices, {"resourceVersion": ["", "x", "-1"], "includeObject": ["None", "Object", "x"]}, 0, 1
        )
        url = options.url(self._path + choices.choice(["", *readable]), query)
        await self._send(Request("GET", url, accept=options.accept(choices, 0.7)))

    async def _update(self) -> None:
        choices, target, path, old = self._choices, self._resource, self._path, self._stored
        assert old is not None
        if target.subresources and choices.chance(0.6 if target.kind == "Pod" else 0.35):
            weights = [4 if sub.name == "status" else 2 if "get" in sub.verbs else 1 for sub in target.subresources]
            target = choices.choices(target.subresources, weights)[0]
            path = f"{path}/{target.name}"
        elif self._other_versions and choices.chance(0.3):
            target = choices.choice(self._other_versions)
            path = f"{target.collection(NAMESPACE)}/{self._name}"
        if "get" not in target.verbs:
            body = manifest(choices, target, 0) | {"metadata": {"name": self._name}}
            await self._write(self._request("POST", path, self._changed(body, target), JSON))
            return
        if target.schema != self._resource.schema:
            response = await self._send(Request("GET", path))
            if not response.is_accepted:
                return
            old = response.body
        verb = choices.weighted({"PUT": 3, MERGE_PATCH: 2, STRATEGIC_PATCH: 2, JSON_PATCH: 2, APPLY: 4})
        if verb == APPLY:
            await self._apply(target, path, old)
        elif verb == "PUT":
            await self._put(target, path, old)
        else:
            new = self._changed(old, target)
            patch = {
                MERGE_PATCH: lambda: merge_patch(old, new),
                JSON_PATCH: lambda: json_patch(choices, old, new),
                STRATEGIC_PATCH: lambda: strategic_patch(self._api, choices, old, new, target.schema),
            }[verb]()
            await self._write(self._request("PATCH", path, patch, verb))

    async def _put(self, target: Resource, path: str, old: Object) -> None:
        """Replaces the object by a changed copy, by its manifest, or by a part of it, as a client with older types would."""
        choices = self._choices
        source = choices.weighted({"stored": 6, "manifest": 2 * (target.schema == self._resource.schema), "part": 1})
        if source == "stored":
            base = deep_copy(old)
            if choices.chance(0.7):
                base["metadata"].pop("managedFields", None)
        else:
            base = deep_copy(self._manifest) if source == "manifest" else self._part_of(target, old, 0.93)
        base["metadata"].pop("resourceVersion", None)
        if self._versions and choices.chance(0.85):
            base["metadata"]["resourceVersion"] = (
                choices.choice(self._versions) if choices.chance(0.04) else self._versions[-1]
            )
        new = self._changed(base, target)
        await self._write(self._request("PUT", path, new, JSON)._replace(note=f"{source} object; {_note(base, new)}"))

    async def _apply(self, target: Resource, path: str, old: Object) -> None:
        choices, manager = self._choices, self._choices.choice(options.MANAGERS)
        base = self._applied.get((manager, target.id))
        if base is None or choices.chance(0.15):
            is_whole = target is self._resource and choices.chance(0.4)
            base = self._manifest if is_whole else self._part_of(target, old, choices.choice([0, 0.5, 0.9]))
        elif choices.chance(0.25):
            base = self._part_of(target, base, 0.8)
        new = self._changed(base, target)
        request = self._request("PATCH", path, new, APPLY, manager=manager)
        if (await self._write(request._replace(note=_note(base, new)))).is_accepted and isinstance(
            new.get("metadata"), dict
        ):
            self._applied[manager, target.id] = new

    async def _delete(self) -> None:
        choices, body = self._choices, None
        if choices.chance(0.4):
            body = Values(self._api, choices, 0.2).edit({}, self._api.schema_of("v1", "DeleteOptions"))
            if self._stored and choices.chance(0.3):
                key = choices.choice(["uid", "resourceVersion"])
                body["preconditions"] = {key: self._stored["metadata"][key]}
        url = options.url(self._path, options.delete_options(choices))
        await self._write(Request("DELETE", url, body, accept=options.accept(choices, 0.03)))

    def _part_of(self, target: Resource, obj: Object, share: float) -> Object:
        metadata = {
            key: obj["metadata"][key] for key in ("labels", "annotations", "finalizers") if key in obj["metadata"]
        }
        values = Values(self._api, self._choices, 0)
        identity = {"apiVersion": target.api_version, "kind": target.kind}
        return (
            values.subset(obj, share) | identity | {"metadata": values.subset(metadata, share) | {"name": self._name}}
        )

    def _changed(self, obj: Object, target: Resource) -> Object:
        choices = self._choices
        values = Values(self._api, choices, choices.choice([0, 0, 0, 0.3, 0.9]))
        parts = _PARTS.get(target.name) if self._stored else None
        for _ in range(choices.weighted({0: 1, 1: 12, 2: 4, 3: 1})):
            obj = values.edit(obj, target.schema, choices.choice(parts) if parts and choices.chance(0.8) else "")
        return obj

    def _request(
        self, method: str, path: str, body: Any, content_type: str, *, manager: str = "", is_dry_run: bool = False
    ) -> Request:
        choices = self._choices
        query = options.write_options(
            choices,
            manager or choices.choice(options.MANAGERS),
            is_apply=content_type == APPLY,
            is_dry_run=is_dry_run or choices.chance(0.03),
        )
        return Request(method, options.url(path, query), body, content_type, options.accept(choices, 0.015))

    async def _write(self, request: Request) -> Response:
        """Sends a request, and reads the object unless the response shows it. Some other writes are read back, too."""
        if self._stored and has_controller(self._path):  # a second write would race with the controller
            body = (
                request.body | {"dryRun": ["All"]}
                if request.method == "DELETE" and request.body is not None
                else request.body
            )
            request = request._replace(url=f"{request.url}{'&' if '?' in request.url else '?'}dryRun=All", body=body)
        response = await self._send(request)
        is_shown = (
            (response.body.get("apiVersion"), response.body.get("kind"))
            == (self._resource.api_version, self._resource.kind)
            and request.method != "DELETE"
            and "dryRun" not in request.url
            and not has_controller(self._path)
        )
        if (
            response.is_accepted
            and is_shown
            and not response.body["metadata"].get("deletionTimestamp")
            and self._choices.chance(0.95)
        ):
            self._keep(response.body)
        elif response.is_accepted or request.accept != JSON or self._choices.chance(0.03):
            stored = await self._send(Request("GET", self._path))
            self._keep(stored.body if stored.is_accepted else None)
        return response

    def _keep(self, stored: Object | None) -> None:
        self._stored = stored
        if stored:
            self._versions.append(stored["metadata"]["resourceVersion"])

    async def _send(self, request: Request) -> Response:
        return (await self._send_all([request]))[0]


def namespace_of(resource: Resource) -> str:
    return LIMITS_NAMESPACE if resource.kind in ("LimitRange", "ResourceQuota") else NAMESPACE


def manifest(choices: Choices, resource: Resource, number: int) -> Object:
    """Returns a valid object of a resource, with a name that contains the number."""
    candidates = [
        obj
        for obj in _manifests().get(resource.kind, ())
        if obj.get("apiVersion", resource.api_version) == resource.api_version
    ]
    obj = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": {}} | deep_copy(
        choices.choice(candidates or [{}])
    )
    name = f"x{number}"
    if resource.kind == "IPAddress":
        name = f"10.{200 + number // 65536}.{number // 256 % 256}.{number % 256}"
    elif resource.kind == "APIService":
        obj["spec"]["group"] = f"{name}.example.com"
        name = f"v1.{name}.example.com"
    elif resource.kind == "CustomResourceDefinition":
        obj["spec"]["group"] = f"{name}.example.com"
        name = f"{obj['spec']['names']['plural']}.{name}.example.com"
    if not resource.kind.endswith("Review"):
        obj["metadata"]["name"] = name
    return obj


@cache
def _manifests() -> dict[str, list[Object]]:
    manifests = json.loads(
        json.dumps(yaml.safe_load((TESTDATA / "manifests.yaml").read_text()))
    )  # without shared parts
    for line in _COMPATIBILITY_OBJECTS.read_text().splitlines():
        obj = json.loads(line.replace('"default"', f'"{NAMESPACE}"').replace(f'"{NAMESPACE}":', '"default":'))
        manifests.setdefault(obj["kind"], []).append(obj | {"metadata": {}})
    return manifests


def _note(old: Object, new: Object) -> str:
    changes = [
        f"{field.path[1:]} = {json.dumps(field.ours, ensure_ascii=False)}" for field in differing_fields(old, new)
    ]
    return "; ".join(changes) or "unchanged"
