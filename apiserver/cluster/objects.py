"""kubectl-like commands for tests: apply, wait, get, list, delete, why and dump.

Objects are named as in kubectl: "deployment/blog", "deploy/blog", "crontabs.example.com/nightly". Custom resources work
as soon as their CRD is established.
"""

from __future__ import annotations

import asyncio
import inspect
import linecache
from collections.abc import Callable, Collection, Sequence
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
from kvcluster.terminal import sanitize

WAIT_S = 30.0
Until = str | Callable[[Object], object]
SERVER_SET_METADATA = ("managedFields", "uid", "resourceVersion", "generation", "creationTimestamp")
"""Server-set metadata. `dump` omits it, so that its output can be applied again."""
PREREQUISITES = (
    "CustomResourceDefinition", "Namespace", "PriorityClass", "RuntimeClass", "ServiceAccount", "ServiceCIDR",
)  # fmt: skip
"""Kinds that must exist before the objects that refer to them can be created. `dump` puts them first."""


class Reference(NamedTuple):
    """Identifies one object. `namespace` is None for a cluster-scoped resource."""

    resource: ServedResource
    name: str
    namespace: str | None

    def __str__(self) -> str:
        return f"{self.resource.name.plural}/{self.name}"


class ObjectCommands:
    """kubectl-like commands on top of a client, as returned by `AsyncLocalCluster.objects`.

    Args:
        client: The client that sends the requests.
        manager: The field manager for `apply`.

    Example:

        commands = ObjectCommands(client, manager="setup")
        await commands.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}})
        await commands.wait("namespace/shop", "Active")
    """

    def __init__(self, client: Client, manager: str = "kvcluster") -> None:
        self._client = client
        self._manager = manager
        self._discovery = Discovery([], [])

    async def _find(self, find: Callable[[Discovery], ServedResource | None], unknown: Exception) -> ServedResource:
        """Looks up a resource in the discovery cache, refreshing it on a miss. Raises `unknown` if there is none."""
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

    async def _resource_of(self, obj: Object) -> ServedResource:
        group, kind = str(obj["apiVersion"]).rpartition("/")[0], str(obj["kind"])
        unknown = ManifestError(f'no matches for kind "{kind}" in version "{obj["apiVersion"]}"')
        return await self._find(partial(Discovery.find_kind, group=group, kind=kind), unknown)

    def _all_namespaces(self) -> Sequence[str | None]:
        """Returns the namespaces to read if the caller names none. On a real cluster, they are those of the test."""
        return [None]

    async def _list(self, resource: ServedResource, namespace: str | None, label_selector: str = "") -> list[Object]:
        namespaces = [namespace] if namespace else self._all_namespaces()
        found = []
        for each in namespaces if resource.namespaced else [None]:
            found += (await self._client.list_all(resource.name, each, label_selector=label_selector))[0]
        return found

    async def reference(self, text: str, namespace: str) -> Reference:
        """Resolves a string of the form "resource/name".

        Args:
            text: The object as kubectl names it, such as "deployment/blog".
            namespace: The object's namespace. It is ignored for cluster-scoped resources.

        Returns:
            The resource, name and namespace.

        Raises:
            ValueError: The string is malformed, or the resource is unknown.
        """
        resource, slash, name = text.partition("/")
        if not slash or not name or "/" in name:
            raise ValueError(f'{text!r} is not an object reference: expected TYPE/NAME, such as "deployment/blog"')
        found = await self._resource(resource)
        return Reference(found, name, namespace if found.namespaced else None)

    async def apply(self, manifests: Manifests, *, namespace: str = "default") -> list[Object]:
        """Creates or updates objects with server-side apply, like `kubectl apply --server-side --force-conflicts`.

        Objects are applied in order. After a CRD, it waits until the CRD is established, so custom resources can follow
        in the same call.

        Args:
            manifests: A file, a directory, a YAML string, an object, or several of these.
            namespace: The namespace for objects that do not specify one.

        Returns:
            The objects as the server has stored them.

        Raises:
            ManifestError: A manifest is unreadable, or its kind is unknown.
            StatusError: The server has rejected an object. The objects before it stay applied.
        """
        applied = []
        for obj in load_manifests(manifests):
            group, _, version = str(obj["apiVersion"]).rpartition("/")
            served = await self._resource_of(obj)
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
            if served.kind == "CustomResourceDefinition":
                result = await self.wait(f"{served.name.plural}/{metadata['name']}", "Established")
            applied.append(result)
        return applied

    async def get(self, reference: str, *, namespace: str = "default") -> Object | None:
        """Reads one object, like `kubectl get`.

        Args:
            reference: The object as kubectl names it, such as "pod/web-0".
            namespace: The object's namespace.

        Returns:
            The object, or None if it does not exist.

        Raises:
            ValueError: The reference is malformed, or the resource is unknown.
        """
        resource, name, scope = await self.reference(reference, namespace)
        with ignoring("NotFound"):
            return await self._client.get(resource.name, name, scope)
        return None

    async def list(self, resource: str, *, namespace: str | None = None, label_selector: str = "") -> list[Object]:
        """Lists the objects of a resource, like `kubectl get`.

        Args:
            resource: The resource as kubectl names it, such as "pods".
            namespace: The namespace to list; None means all namespaces.
            label_selector: A label selector, such as "app=web,tier!=cache".

        Returns:
            The matching objects.

        Raises:
            ValueError: The resource is unknown.
        """
        return await self._list(await self._resource(resource), namespace, label_selector)

    async def delete(self, reference: str, *, namespace: str = "default", timeout_s: float = WAIT_S) -> None:
        """Deletes an object and waits until it is gone. Does nothing if it does not exist.

        Dependents are deleted in the background, as with `kubectl delete`.

        Args:
            reference: The object as kubectl names it, such as "deployment/blog".
            namespace: The object's namespace.
            timeout_s: How long to wait, in seconds of real time.

        Raises:
            TimeoutError: The object still exists, for example because of a finalizer.
            ValueError: The reference is malformed, or the resource is unknown.
        """
        target = await self.reference(reference, namespace)
        resource, name, scope = target
        with ignoring("NotFound"):
            result = await self._client.delete(resource.name, name, scope, propagation_policy="Background")
            if is_deleting(result):  # otherwise it is already deleted
                await self._watch_until(reference, target, result, "deleted", timeout_s)

    async def wait(
        self, reference: str, until: Until = "exists", *, namespace: str = "default", timeout_s: float = WAIT_S
    ) -> Object:
        """Waits until an object reaches a state, like `kubectl wait`. Use it instead of sleeping or polling.

        As in kubectl, a condition does not count while its `observedGeneration`, or else that of the status, is older
        than the object's generation. An object also counts as deleted if a new object has taken its name.

        Args:
            reference: The object as kubectl names it, such as "deployment/blog".
            until: The state to wait for: a condition that becomes True ("Available", "Ready", "Complete"), a condition
                with another status ("Ready=False"), a phase ("Running", "Succeeded"), "exists", "deleted", or a
                predicate that takes the object. Conditions and phases are case-insensitive.
            namespace: The object's namespace.
            timeout_s: How long to wait, in seconds of real time.

        Returns:
            The object in that state; {} if it was deleted.

        Raises:
            TimeoutError: The state was not reached. The message describes the object and what blocks it.
            TypeError: `until` is a coroutine function.
            ValueError: The reference is malformed, or the resource is unknown.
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
        """Runs the watch for `wait` and `delete`. `first` is the object's state before the watch."""
        (resource, name, scope), last = target, first

        def is_done(found: Collection[Object]) -> bool:
            nonlocal last
            last = next(iter(found), None)
            if until == "deleted" and first and last and last["metadata"].get("uid") != first["metadata"].get("uid"):
                last = None
            return _matches(resource.kind, last, until)

        try:
            async with asyncio.timeout(timeout_s):
                await wait_for(self._client, resource.name, is_done, scope, field_selector=f"metadata.name={name}")
        except TimeoutError:
            expected = until if isinstance(until, str) else _name_of(until)
            why = await self._explain(resource.kind, last, until) or _describe(last)
            raise TimeoutError(sanitize(f"{reference} is not {expected} after {timeout_s:g} s: {why}")) from None
        return last or {}

    async def why(self, reference: str = "", *, namespace: str | None = None) -> str:
        """Explains why objects are not ready. Use it in assertion messages, or to debug a stuck rollout.

        Args:
            reference: One object, such as "deployment/blog". The default is all objects except running Jobs; the
                store's alarms are then listed first.
            namespace: The namespace. None means all namespaces, or "default" if an object is named.

        Returns:
            One line for each object that is not ready; "" if all are ready.

        Raises:
            StatusError: The named object does not exist.
        """
        if not reference:
            unready = []
            for each_namespace in [namespace] if namespace else self._all_namespaces():
                unready += await find_unready(self._client, namespace=each_namespace)
            lines = [str(each) for each in unready if not each.obstacle.is_working]
            return "\n".join(await find_alarms(self._client) + lines)
        resource, name, scope = await self.reference(reference, namespace or "default")
        return str(await explain(self._client, resource.kind, await self._client.get(resource.name, name, scope)) or "")

    async def _explain(self, kind: str, obj: Object | None, until: Until) -> str:
        """Returns why an object is not ready; "" if the caller awaits another state, or the server is unreachable."""
        if obj is None or (until == "deleted" and not is_deleting(obj)) or (isinstance(until, str) and "=" in until):
            return ""
        with suppress(StatusError, ServerUnreachableError):
            return str(await explain(self._client, kind, obj) or "")
        return ""

    async def dump(self, *resources: str, namespace: str | None = None) -> str:
        """Exports objects as YAML that `apply` accepts. Server-set metadata, such as UIDs, is omitted.

        Args:
            *resources: The resources to export, such as "configmaps". The default is all that can be created, except
                nodes, events and leases.
            namespace: The namespace of namespaced objects; None means all namespaces.

        Returns:
            A multi-document YAML string.

        Raises:
            ValueError: A resource is unknown.
        """
        if resources:
            selected = [await self._resource(name) for name in resources]
        else:
            self._discovery = await discover(self._client)
            selected = [
                found for found in self._discovery.resources
                if {"list", "create"} <= found.verbs and found.name.plural not in ("nodes", "events", "leases")
            ]  # fmt: skip
        objects = []
        for found in sorted(selected, key=lambda each: each.kind not in PREREQUISITES):
            items = await self._list(found, namespace)
            objects += [
                {"apiVersion": found.api_version, "kind": found.kind, **_without_server_set_metadata(item)}
                for item in items
            ]
        return b"---\n".join(map(encode_yaml, objects)).decode()


def _name_of(function: Callable[..., object]) -> str:
    """Returns the name of a function, or the source line of a lambda."""
    name = getattr(function, "__name__", "as wanted")
    if name != "<lambda>":
        return name
    code = function.__code__
    return f"as wanted by `{linecache.getline(code.co_filename, code.co_firstlineno).strip()}`"


def _without_server_set_metadata(obj: Object) -> Object:
    metadata = {name: value for name, value in obj["metadata"].items() if name not in SERVER_SET_METADATA}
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
    is_current = kind == "Pod" or not explain_staleness(obj)  # a pod's phase does not depend on spec changes
    return isinstance(phase, str) and phase.lower() == until.lower() and is_current


def _describe(obj: Object | None) -> str:
    """Describes an object's phase and conditions; if it has neither, the scalar fields of its status."""
    if obj is None:
        return "it does not exist"
    status = status_of(obj)
    if not status:
        return "it has no status"
    details = [f"phase {status['phase']}"] if "phase" in status else []
    for condition in list_conditions(obj):
        cause = f"{condition.get('reason', '')}: {condition.get('message', '')}"
        stale = explain_staleness(obj, condition)
        details.append(f"{condition['type']}={condition['status']} ({cause})" + (f", but {stale}" if stale else ""))
    fields = ", ".join(f"{name}={value}" for name, value in status.items() if not isinstance(value, dict | list))
    return "; ".join(details) or f"it has no conditions and no phase; its status: {fields or ', '.join(status)}"
