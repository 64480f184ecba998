"""Short commands for the objects of a test: apply, wait, get, list, delete, dump.

Objects have the same names as in kubectl: "deployment/blog", "deploy/blog", "crontabs.example.com/nightly". Custom resources work
as soon as the server serves them.
"""

from __future__ import annotations

import asyncio
import inspect
import linecache
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from apiserver.client import (
    Client,
    Discovery,
    ManifestError,
    Manifests,
    Object,
    ResourceName,
    ServedResource,
    discover,
    is_deleting,
    load_manifests,
)
from apiserver.cluster.waiting import wait_for
from apiserver.diagnosis.changes import find_alarms
from apiserver.diagnosis.conditions import explain_staleness, list_conditions, match_condition, status_of
from apiserver.diagnosis.progress import explain, find_unready
from apiserver.errors import ServerUnreachableError, StatusError, ignoring
from apiserver.objects.meta import encode_yaml
from kvcluster.terminal import clean

WAIT_S = 30.0
Until = str | Callable[[Object], object]
DERIVED = ("managedFields", "uid", "resourceVersion", "generation", "creationTimestamp")
"""Metadata that the server sets. `dump` leaves it out, so that its result can be applied again."""
PREREQUISITES = (
    "CustomResourceDefinition", "Namespace", "PriorityClass", "RuntimeClass", "ServiceAccount", "ServiceCIDR",
)  # fmt: skip
"""Kinds that must exist before the objects that name them can be created. `dump` puts them first."""


class Reference(NamedTuple):
    """One object. namespace: None for a resource without namespaces."""

    resource: ServedResource
    name: str
    namespace: str | None

    def __str__(self) -> str:
        return f"{self.resource.name.plural}/{self.name}"


class ObjectCommands:
    """The commands, which use one client. manager: the field manager for `apply`."""

    def __init__(self, client: Client, manager: str = "kvcluster") -> None:
        self._client = client
        self._manager = manager
        self._discovery = Discovery([], [])

    async def _find(self, find: Callable[[Discovery], ServedResource | None], unknown: Exception) -> ServedResource:
        """Finds a resource among the known ones, or else by a new discovery. Raises `unknown` if it does not exist."""
        found = find(self._discovery)
        if found is None:
            self._discovery = await discover(self._client)
            found = find(self._discovery)
        if found is None:
            raise unknown
        return found

    async def _resource(self, name: str) -> ServedResource:
        unknown = ValueError(f'the server has no resource "{name}"')
        return await self._find(lambda discovery: discovery.find(name), unknown)

    async def reference(self, text: str, namespace: str) -> Reference:
        """Raises ValueError for a text of another form than "resource/name", and for an unknown resource."""
        resource, slash, name = text.partition("/")
        if not slash or not name or "/" in name:
            raise ValueError(f'{text!r} names no object: write it as kubectl does, such as "deployment/blog"')
        found = await self._resource(resource)
        return Reference(found, name, namespace if found.namespaced else None)

    async def apply(self, manifests: Manifests, *, namespace: str = "default") -> list[Object]:
        """Creates or changes objects by server-side apply. Returns the stored objects.

        After a custom resource definition, waits until its resources are served.

        manifests: a file, a directory, YAML text, an object or several. namespace: for objects that name none. Raises ManifestError,
        and StatusError if the server rejects an object; the objects before it stay applied.
        """
        applied = []
        for obj in load_manifests(manifests):
            group, _, version = str(obj["apiVersion"]).rpartition("/")
            kind = str(obj["kind"])
            unknown = ManifestError(f'no matches for kind "{kind}" in version "{obj["apiVersion"]}"')
            served = await self._find(partial(Discovery.find_kind, group=group, kind=kind), unknown)
            metadata = dict(obj.get("metadata") or {})
            if served.namespaced:
                metadata.setdefault("namespace", namespace)
            else:
                metadata.pop("namespace", None)
            resource = ResourceName(group, version, served.name.plural)
            obj = {**obj, "metadata": metadata}
            if metadata.get("name"):
                result = await self._client.apply(resource, obj, field_manager=self._manager, force=True)
            else:  # with generateName
                result = await self._client.create(resource, obj, field_manager=self._manager)
            if kind == "CustomResourceDefinition":
                result = await self.wait(f"{served.name.plural}/{metadata['name']}", "Established")
            applied.append(result)
        return applied

    async def get(self, reference: str, *, namespace: str = "default") -> Object | None:
        """The object, such as "pod/web-0"; None if it does not exist."""
        resource, name, where = await self.reference(reference, namespace)
        with ignoring("NotFound"):
            return await self._client.get(resource.name, name, where)
        return None

    async def list(self, resource: str, *, namespace: str | None = None, label_selector: str = "") -> list[Object]:
        """The objects of a resource, such as "pods"; in all namespaces unless one is given.

        Raises ValueError for an unknown one.
        """
        found = await self._resource(resource)
        return (await self._client.list_all(found.name, namespace, label_selector=label_selector))[0]

    async def delete(self, reference: str, *, namespace: str = "default", timeout_s: float = WAIT_S) -> None:
        """Deletes an object and waits until it is gone. What belongs to it is deleted later, as by `kubectl delete`.

        Does nothing if the object does not exist. Raises TimeoutError.
        """
        target = await self.reference(reference, namespace)
        resource, name, where = target
        with ignoring("NotFound"):
            result = await self._client.delete(resource.name, name, where, propagation_policy="Background")
            if is_deleting(result):  # otherwise it is gone already
                await self._watch_until(reference, target, result, "deleted", timeout_s)

    async def wait(
        self, reference: str, until: Until = "exists", *, namespace: str = "default", timeout_s: float = WAIT_S
    ) -> Object:
        """Waits for an object and returns it ({} if it is deleted).

        As with `kubectl wait`, a condition does not count while its `observedGeneration`, or else that of the status, is older
        than the object's generation. An object counts as deleted also if another one has taken its name.

        until: a condition that becomes True ("Available", "Ready", "Complete"), or another value ("Ready=False"); a phase
        ("Running", "Succeeded"); both in upper or lower case; "exists"; "deleted"; or a function of the object. timeout_s: in
        real time. Raises TimeoutError, which describes the object, and TypeError for a coroutine function.
        """
        if inspect.iscoroutinefunction(until):
            raise TypeError("until must not be a coroutine function: its result would always be true")
        target = await self.reference(reference, namespace)
        found = await self.get(reference, namespace=namespace)
        if _matches(target.resource.kind, found, until):
            return found or {}
        return await self._watch_until(reference, target, found, until, timeout_s)

    async def _watch_until(
        self, reference: str, target: Reference, first: Object | None, until: Until, timeout_s: float
    ) -> Object:
        """The watch behind `wait` and `delete`. first: the object as it was before."""
        (resource, name, where), last = target, first

        def is_done(found: Collection[Object]) -> bool:
            nonlocal last
            last = next(iter(found), None)
            if until == "deleted" and first and last and last["metadata"].get("uid") != first["metadata"].get("uid"):
                last = None
            return _matches(resource.kind, last, until)

        try:
            async with asyncio.timeout(timeout_s):
                await wait_for(self._client, resource.name, is_done, where, field_selector=f"metadata.name={name}")
        except TimeoutError:
            wanted = until if isinstance(until, str) else _name_of(until)
            why = await self._explain(resource.kind, last, until) or _describe(last)
            raise TimeoutError(clean(f"{reference} is not {wanted} after {timeout_s:g} s: {why}")) from None
        return last or {}

    async def why(self, reference: str = "", *, namespace: str | None = None) -> str:
        """Says why an object is not ready, in one line; "" if it is. Without an object: a line for each that is not ready.

        Jobs that run are left out. Without an object, the alarms of the store come first.

        namespace: by default all of them; for an object, "default". Raises StatusError if the object does not exist.
        """
        if not reference:
            unready = await find_unready(self._client, namespace=namespace)
            lines = [str(each) for each in unready if not each.obstacle.is_working]
            return "\n".join(await find_alarms(self._client) + lines)
        resource, name, where = await self.reference(reference, namespace or "default")
        return str(await explain(self._client, resource.kind, await self._client.get(resource.name, name, where)) or "")

    async def _explain(self, kind: str, obj: Object | None, until: Until) -> str:
        """Why an object is not ready; "" also if that is not what somebody waits for, or if the server does not answer."""
        if obj is None or (until == "deleted" and not is_deleting(obj)) or (isinstance(until, str) and "=" in until):
            return ""
        with suppress(StatusError, ServerUnreachableError):
            return str(await explain(self._client, kind, obj) or "")
        return ""

    async def dump(self, *resources: str, namespace: str | None = None) -> str:
        """Objects as YAML for `apply`: of these resources, or of all that can be created, except nodes, events and leases."""
        if resources:
            chosen = [await self._resource(name) for name in resources]
        else:
            self._discovery = await discover(self._client)
            chosen = [
                found for found in self._discovery.resources
                if {"list", "create"} <= found.verbs and found.name.plural not in ("nodes", "events", "leases")
            ]  # fmt: skip
        objects = []
        for found in sorted(chosen, key=lambda each: each.kind not in PREREQUISITES):
            items, _ = await self._client.list_all(found.name, namespace if found.namespaced else None)
            objects += [
                {"apiVersion": found.api_version, "kind": found.kind, **_without_derived(item)} for item in items
            ]
        return b"---\n".join(map(encode_yaml, objects)).decode()


def _name_of(function: Callable[..., object]) -> str:
    """The name of a function; the source line of a lambda."""
    name = getattr(function, "__name__", "as wanted")
    if name != "<lambda>":
        return name
    code = function.__code__
    return f"as wanted by `{linecache.getline(code.co_filename, code.co_firstlineno).strip()}`"


def _without_derived(obj: Object) -> Object:
    metadata = {name: value for name, value in obj["metadata"].items() if name not in DERIVED}
    return {**obj, "metadata": metadata}


def _matches(kind: str, obj: Object | None, until: Until) -> bool:
    if until == "deleted":
        return obj is None
    if obj is None:
        return False
    if not isinstance(until, str):
        return bool(until(obj))
    if until == "exists":
        return True
    name, equals, value = until.lower().partition("=")
    condition = match_condition(obj, name)
    if condition is not None:
        return condition["status"].lower() == (value if equals else "true") and not explain_staleness(obj, condition)
    phase = status_of(obj).get("phase")
    is_current = kind == "Pod" or not explain_staleness(
        obj
    )  # the phase of a pod does not depend on changes of its spec
    return isinstance(phase, str) and phase.lower() == until.lower() and is_current


def _describe(obj: Object | None) -> str:
    """The phase and the conditions of an object; without them, the simple fields of its status."""
    if obj is None:
        return "it does not exist"
    status = status_of(obj)
    if not status:
        return "it has no status"
    parts = [f"phase {status['phase']}"] if "phase" in status else []
    for condition in list_conditions(obj):
        cause = f"{condition.get('reason', '')}: {condition.get('message', '')}"
        stale = explain_staleness(obj, condition)
        parts.append(f"{condition['type']}={condition['status']} ({cause})" + (f", but {stale}" if stale else ""))
    fields = ", ".join(f"{name}={value}" for name, value in status.items() if not isinstance(value, dict | list))
    return "; ".join(parts) or f"it has no conditions and no phase; its status: {fields or ', '.join(status)}"
