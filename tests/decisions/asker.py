"""Runs the probes in questions/*.txt against a control plane. Their commands are the methods of `Asker`.

    NAME    may contain `*`: the first object is meant, and `show` shows all
    {ns}    the namespace                     {uid}       the uid of the first object that was created
    {-5h}   the time five hours ago           {-5h %H}    its hour
    {a*60}  60 times the letter a, also in responses

Objects get what each of their kind needs, such as a container. Generated names, times and addresses do not count.
"""

from __future__ import annotations

import json
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import datetime, timedelta
from fnmatch import fnmatchcase
from functools import partial
from typing import Any

import yaml

from apiserver.client import Object, Objects, ServedResource, discover
from apiserver.errors import StatusError
from apiserver.objects.kinds.pod_template.volume_sources import PERSISTENT_SOURCES
from apiserver.objects.meta import merge_patch
from tests.decisions.player import LIMIT_S, STEP_S, Player, event_lines
from tests.decisions.questions import Question

WITH_PODS = ("Pod", "Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "Job", "CronJob")
ALLOCATABLE = {"cpu": "8", "memory": "32Gi", "pods": "110"}
GROUP = "example.com"
DEFINED_S = 3.0
"""Until a real API server serves a changed custom resource."""
VARYING = re.compile(r".*(Time|Timestamp|IPs?)|uid|resourceVersion|time")
"""Fields that differ in each run."""
_GENERATED = "[bcdfghjklmnpqrstvwxz2456789]"
PLACEHOLDERS = tuple(
    (re.compile(pattern), placeholder)
    for pattern, placeholder in (
        (r"\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b", "UUID"),
        (r"\.[0-9a-f]{16}\b", ".NANOSECONDS"),
        (rf"(\d\}}\.?){_GENERATED}{{5}}\b", r"\1*"),
        (r"-\d{8}\b", "-MINUTE"),
        (rf"-{_GENERATED}{{8,10}}-{_GENERATED}{{5}}\b", "-HASH-*"),
        (rf"-{_GENERATED}{{5}}\b", "-*"),
        (rf"-{_GENERATED}{{8,10}}\b", "-HASH"),
        (r"\b\d+(\.\d+){3}\b", "IP"),
        (r"\bnode-\d\b", "NODE"),
        (r"\d{4}-\d\d-\d\dT[\d:]+", "TIME"),
    )
)
_REPETITION = re.compile(r"\{a\*(\d+)\}")
_LONG_RUN = re.compile("a{20,}")
_TIME = re.compile(r"\{-(\d+)h ?(%\w)?\}")


class Asker:
    """Asks one question in the namespace of a player."""

    def __init__(self, player: Player) -> None:
        self._client, self._namespace, self._wait = player.client, player.namespace, player.wait
        self._others: list[tuple[ServedResource, str]] = []  # objects without a namespace
        self._first_uid = ""
        self._response: list[str] = []

    async def ask(self, question: Question) -> list[list[str]]:
        """Returns the response to each step, as sorted lines."""
        self._client.on_warning = lambda text: self._say(f"Warning: {text}")
        self._served = await discover(self._client)
        namespace = await self._client.get("namespaces", self._namespace)
        self._started = datetime.fromisoformat(namespace["metadata"]["creationTimestamp"])
        responses = []
        try:
            for step in question.steps:
                self._response = []
                await self._do(self._fill_in(step.command))
                responses.append(self._response)
        finally:
            self._client.on_warning = None
            for served, name in self._others:
                with suppress(StatusError):
                    await self._client.delete(served.name, name)
        return responses

    async def _do(self, command: str) -> None:
        words, brace, content = command.partition(" {")
        verb, *arguments = words.split()
        if brace:
            arguments.append(yaml.safe_load(f"{{{content}"))
        try:
            await getattr(self, verb)(*arguments)
        except StatusError as error:
            self._say(f"{error.reason}: {error}")

    def _fill_in(self, command: str) -> str:
        def time(found: re.Match[str]) -> str:
            return (self._started - timedelta(hours=int(found[1]))).strftime(found[2] or "%Y-%m-%dT%H:00:00Z")

        command = _REPETITION.sub(lambda found: "a" * int(found[1]), command)
        return _TIME.sub(time, command).replace("{ns}", self._namespace).replace("{uid}", self._first_uid)

    def _say(self, text: str) -> None:
        text = text.partition("\n")[0].replace(self._namespace, "NAMESPACE")
        text = _LONG_RUN.sub(lambda found: f"{{a*{len(found[0])}}}", text)
        for pattern, placeholder in PLACEHOLDERS:
            text = pattern.sub(placeholder, text)
        self._response = sorted([*self._response, text])

    # ------------------------------------------------------------------------------------------------ finding

    def _find(self, resource: str) -> tuple[ServedResource, str | None]:
        """Also returns the namespace, if it has one. resource: a name as for kubectl, and perhaps a version: "shells@v2"."""
        resource, _, version = resource.partition("@")
        served = self._served.find(resource)
        assert served is not None, f"{resource} is not served"
        if version:
            served = served._replace(name=served.name._replace(version=version))
        return served, self._namespace if served.namespaced else None

    async def _list(self, resource: str, which: str) -> Objects:
        """which: a name, perhaps with `*`, or a field selector."""
        served, namespace = self._find(resource)
        if "=" in which:
            return (await self._client.list_all(served.name, namespace, field_selector=which))[0]
        found, _ = await self._client.list_all(served.name, namespace)
        return [obj for obj in found if fnmatchcase(obj["metadata"]["name"], which)]

    async def _first(self, resource: str, name: str) -> str:
        if "*" not in name:
            return name
        return min(obj["metadata"]["name"] for obj in await self._until(lambda: self._list(resource, name)))

    async def _until(self, find: Callable[[], Awaitable[Any]]) -> Any:
        """Lets time pass until something is found."""
        for _ in range(int(LIMIT_S / STEP_S)):
            if found := await find():
                return found
            await self._wait(STEP_S)
        raise AssertionError("nothing was found")

    # ------------------------------------------------------------------------------------------------ commands

    async def create(self, resource: str, name: str, content: Object | None = None) -> None:
        served, namespace = self._find(resource)
        created = await self._client.create(served.name, _complete(served, name, content or {}), namespace)
        self._first_uid = self._first_uid or created["metadata"]["uid"]
        if namespace is None:
            self._others.append((served, name))

    async def apply(self, manager: str, resource: str, name: str, content: Object) -> None:
        """Runs a server-side apply."""
        served, namespace = self._find(resource)
        obj = _complete(served, name, content)
        await self._client.patch(served.name, name, obj, namespace, patch_type="apply", field_manager=manager)

    async def patch(self, resource: str, name: str, patch: Object) -> None:
        """resource: may have a subresource, such as "pods/status"."""
        resource, _, subresource = resource.partition("/")
        served, namespace = self._find(resource)
        kind_of_patch = "merge" if served.name.group == GROUP else "strategic"
        name = await self._first(resource, name)
        await self._client.patch(
            served.name,
            name,
            patch,
            namespace,
            patch_type=kind_of_patch,
            subresource=subresource,
            field_manager="patch",
        )

    async def delete(self, resource: str, name: str, how: str = "Background") -> None:
        """how: Orphan, Background, or "now", which does not wait for a node."""
        served, namespace = self._find(resource)
        options: dict[str, Any] = {"grace_period_s": 0} if how == "now" else {"propagation_policy": how}
        await self._client.delete(served.name, await self._first(resource, name), namespace, **options)

    async def evict(self, name: str) -> None:
        await self._client.evict(await self._first("pods", name), self._namespace)

    async def node(self, name: str, labels: Object | None = None) -> None:
        """Adds a node that is ready. Nothing runs there, so that pods do only what the question says."""
        labels = {"kubernetes.io/hostname": name, **(labels or {})}
        await self.create("nodes", name, {"metadata": {"labels": labels}})
        now = (await self._client.get("nodes", name))["metadata"]["creationTimestamp"]
        ready = {"type": "Ready", "status": "True", "reason": "x", "message": "x", "lastHeartbeatTime": now}
        status = {"allocatable": ALLOCATABLE, "capacity": ALLOCATABLE, "conditions": [ready]}
        await self._client.patch_status("nodes", name, {"status": status})

    async def backends(self, prefix: str, count: str, labels: Object) -> None:
        """Creates pods that have an address, but no node."""
        for number in range(1, int(count) + 1):
            name = f"{prefix}-{number}"
            gates = [{"name": "example.com/wait"}]
            await self.create("pods", name, {"metadata": {"labels": labels}, "spec": {"schedulingGates": gates}})
            await self.patch("pods/status", name, {"status": {"podIPs": [{"ip": f"10.1.1.{number}"}]}})

    async def volume(self, name: str, content: Object | None = None) -> None:
        """Creates a PersistentVolume that fits the PVCs of `claim`. It is a CSI volume unless it has another source."""
        spec = (content or {}).get("spec", {})
        source = {} if spec.keys() & PERSISTENT_SOURCES else {"csi": {"driver": "disk.example", "volumeHandle": name}}
        await self._create_storage("persistentvolumes", name, content, {"capacity": {"storage": "1Gi"}, **source})

    async def claim(self, name: str, content: Object | None = None) -> None:
        """Creates a PVC. Its default class has the name of the namespace."""
        await self._create_storage(
            "persistentvolumeclaims", name, content, {"resources": {"requests": {"storage": "1Gi"}}}
        )

    async def _create_storage(self, resource: str, name: str, content: Object | None, defaults: Object) -> None:
        spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": self._namespace, **defaults}
        await self.create(resource, name, merge_patch({"spec": spec}, content or {}))

    async def define(self, plural: str, versions: Object) -> None:
        """Creates or updates a CRD.

        versions: the schema of `spec`, and other fields of each version. The first version is stored.
        """
        listed = [_version(name, content, name == next(iter(versions))) for name, content in versions.items()]
        crd, name = "customresourcedefinitions", f"{plural}.{GROUP}"
        if self._served.find(plural):
            await self.patch(crd, name, {"spec": {"versions": listed}})
        else:
            names = {"plural": plural, "singular": plural[:-1], "kind": plural[:-1].title()}
            spec = {"group": GROUP, "scope": "Namespaced", "names": names, "versions": listed}
            await self.create(crd, name, {"spec": spec})
        await self._wait(DEFINED_S)
        await self._until(self._discover(plural))

    def _discover(self, plural: str) -> Callable[[], Awaitable[Any]]:
        async def find() -> ServedResource | None:
            self._served = await discover(self._client)
            return self._served.find(plural)

        return find

    async def wait(self, seconds: str) -> None:
        await self._wait(float(seconds))

    async def show(self, resource: str, which: str, *paths: str) -> None:
        """Shows these fields of objects, or only their names. which: see _list."""
        for obj in await self._list(resource, which):
            name = [obj["metadata"]["name"]] if "*" in which or not paths else []
            self._say(" ".join([*name, *(_text(obj, path.split(".")[1:]) for path in paths)]))

    async def events(self, text: str = "") -> None:
        """Shows the events with this text."""
        found, _ = await self._client.list_all("events", self._namespace)
        for line in {line for line in event_lines(found) if text in line}:
            self._say(line)


# ---------------------------------------------------------------------------------------------------- objects


def _complete(served: ServedResource, name: str, content: Object) -> Object:
    """Adds what every object of this kind needs, and no question is about."""
    obj = {"apiVersion": served.api_version, "kind": served.kind, **content}
    obj["metadata"] = {"name": name, **(content.get("metadata") or {})}
    if served.kind in WITH_PODS:
        _complete_pods(served.kind, name, obj)
    return obj


def _complete_pods(kind: str, name: str, obj: Object) -> None:
    spec = obj.setdefault("spec", {})
    if kind == "Pod":
        spec.setdefault("containers", [{"name": "c", "image": "i"}])
        return
    if kind == "CronJob":
        _complete_pods("Job", name, spec.setdefault("jobTemplate", {}))
        return
    template = spec.setdefault("template", {})
    _complete_pods("Pod", name, template)
    if kind == "Job":
        template["spec"].setdefault("restartPolicy", "Never")
    else:
        labels = template.setdefault("metadata", {}).setdefault("labels", {"app": name})
        spec.setdefault("selector", {"matchLabels": labels})


def _version(name: str, content: Object, is_stored: bool) -> Object:
    rest = {key: value for key, value in content.items() if key != "spec"}
    status = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    fields = {"spec": {"type": "object", **(content.get("spec") or {})}, "status": status}
    schema = {"openAPIV3Schema": {"type": "object", "properties": fields}}
    return {"name": name, "served": True, "storage": is_stored, "schema": schema, **rest}


def _pick(value: Any, path: list[str]) -> Any:
    """The field at the path; of a list, that of each item. The path "#" stands for the length of a list."""
    if path == ["#"]:
        return len(value or ())
    if isinstance(value, list):
        return [_pick(item, path) for item in value]
    if not path or value is None:
        return value
    return _pick(value.get(path[0]), path[1:])


def _text(obj: Object, path: list[str]) -> str:
    value = _pick(obj, path)
    return value if isinstance(value, str) else json.dumps(_steady(value, "conditions" in path), sort_keys=True)


def _steady(value: Any, is_ordered: bool = False) -> Any:
    """Without fields and orders that differ in each run. Conditions keep their order, because programs read the first."""
    if isinstance(value, list):
        items = [_steady(item) for item in value]
        return items if is_ordered else sorted(items, key=partial(json.dumps, sort_keys=True))
    if isinstance(value, dict):
        return {key: _steady(item, key == "conditions") for key, item in value.items() if not VARYING.fullmatch(key)}
    return value
