"""kubectl-like commands for tests: they write and read objects, wait for them, and explain their state.

Objects are named as in kubectl: "deployment/blog", "deploy/blog", "crontabs.example.com/nightly". Custom resources work
as soon as their CRD is established.

`label_selector=None` is the same as no selector. With a selector, a command that returns objects returns a list, even of one.
"""

from __future__ import annotations

import builtins
import warnings
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, overload

from apiserver.client import (
    Client,
    ManifestError,
    Manifests,
    Object,
    PatchType,
    ResourceName,
    ServedResource,
    explain_server_fields,
    is_deleting,
    load_manifests,
    split_reference,
)
from apiserver.client.resources import name_selector
from apiserver.errors import StatusError, ignoring
from apiserver.objects.kinds.core.default_container import find_default_container
from apiserver.objects.meta import encode_yaml
from apiserver.objects.meta.selectors import check_write_selector
from apiserver.testing.commands.label_selectors import reject_reference
from apiserver.testing.commands.object_waits import FindPastNamespaces, ObjectWait, outage_timeout
from apiserver.testing.commands.pod_logs import check_log_gap, find_newest_pod, read_log
from apiserver.testing.commands.served_resources import ServedResources, ignoring_absence
from apiserver.testing.manifests.crd_batches import is_crd, split_into_batches
from apiserver.testing.manifests.packages import has_chart, reject_bundles, render_charts
from apiserver.testing.manifests.webhooks import WebhookEndpoint, prepare_webhooks
from apiserver.testing.states import Until, check_wait_target
from kvcluster.harness.gaps import LogGaps, check_since
from kvcluster.support.timing.clock import Clock
from kvcluster.virtual_time.wait_limits import WAIT_S

if TYPE_CHECKING:
    from apiserver.diagnosis.report import Finding, Report
    from apiserver.testing.failures.evidence import Evidence

Patch = Object | list[Object]
MaybeNone = Any
"""In `Object | MaybeNone`, type checkers accept both `is None` and a subscript without that test. Typeshed does the same."""
SERVER_SET_METADATA = ("managedFields", "uid", "resourceVersion", "generation", "creationTimestamp")
"""Server-set metadata. `dump` omits it, so that its output can be applied again."""
PREREQUISITES = (
    "CustomResourceDefinition",
    "Namespace",
    "PriorityClass",
    "RuntimeClass",
    "ServiceAccount",
    "ServiceCIDR",
)
"""Kinds that must exist before the objects that refer to them can be created. `dump` puts them first."""


class Reference(NamedTuple):
    """Identifies one object. `namespace` is None for a cluster-scoped resource."""

    resource: ServedResource
    name: str
    namespace: str | None

    def __str__(self) -> str:
        return f"{self.resource.name.plural}/{self.name}"


def _reject_wildcard(argument: str, value: str | None) -> None:
    """Faults accept patterns. Here one would match nothing, and so every object would seem to be absent."""
    if value and "*" in value:
        raise ValueError(f"{argument} {value!r}: wildcards are not supported; use `list` or a label_selector")


def _reject_name(reference: str) -> None:
    if "/" in reference:
        raise ValueError(f'{reference!r}: with label_selector, expected a resource without a name, such as "pods"')


def _namespace_mismatch(obj: Object, namespace: str) -> ValueError:
    """The first sentence is that of kubectl."""
    metadata = obj["metadata"]
    return ValueError(
        f'the namespace from the provided object "{metadata["namespace"]}" does not match the namespace "{namespace}". '
        f"Omit namespace=, or remove the namespace from the {obj['kind']} {metadata.get('name', '')}"
    )


class ObjectCommands:
    """kubectl-like commands on top of a client. The methods of a cluster, such as `kube.apply`, call them.

    Args:
        client: The client that sends the requests.
        manager: The field manager of the writes.
        timeout_hint: A sentence to append to the message of a wait that has timed out.

    Example:

        commands = ObjectCommands(client, manager="setup")
        await commands.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}})
        await commands.wait("namespace/shop", "Active")
    """

    _default_namespace = "default"
    """The namespace that "default" stands for."""

    def __init__(self, client: Client, manager: str = "kvcluster", *, timeout_hint: str = "") -> None:
        self._client = client
        self._manager = manager
        self._timeout_hint = f"; {timeout_hint}" if timeout_hint else ""
        self._resources = ServedResources(client)
        self._cluster_clock: Clock | None = None  # The Kubernetes API does not reveal it.
        self._collect_evidence: Callable[[], Awaitable[Evidence]] | None = None  # Only a fake cluster has any.
        self._find_past_namespaces: FindPastNamespaces | None = None  # Only a fake cluster has a history.
        self._await_reactions: Callable[[], Awaitable[bool]] | None = None  # Only a fake cluster runs processes.
        self._seen: set[tuple[str, str]] | None = None  # On a real cluster, it takes the place of the history.

    @property
    def client(self) -> Client:
        """The client that sends the requests."""
        return self._client

    def _all_namespaces(self) -> Sequence[str | None]:
        """Returns the namespaces to read if the caller names none. On a real cluster, these are the test's namespaces."""
        return [None]

    async def _list(
        self, resource: ServedResource, namespace: str | None, label_selector: str | None = None
    ) -> list[Object]:
        _reject_wildcard("namespace", namespace)
        await reject_reference(self._client, label_selector, namespace or "", resource)
        namespaces = [namespace] if namespace else self._all_namespaces()
        objects = []
        for scope in namespaces if resource.namespaced else [None]:
            objects += (await self._client.list_all(resource.name, scope, label_selector=label_selector))[0]
        return objects

    async def reference(self, text: str, namespace: str) -> Reference:
        """Resolves a string of the form "resource/name".

        Args:
            text: The object as kubectl names it, such as "deployment/blog".
            namespace: The object's namespace; "" is the default one, as in kubectl. It is ignored for cluster-scoped resources.

        Returns:
            The resource, name and namespace.

        Raises:
            ValueError: The string is malformed, or the resource is unknown.
        """
        resource, name = split_reference(text)
        served = await self._resources.resolve(resource)
        _reject_wildcard("namespace", namespace)
        if served.name.group != "rbac.authorization.k8s.io":  # the names of roles and bindings may contain "*"
            _reject_wildcard("name", name)
        if not served.namespaced:
            return Reference(served, name, None)
        return Reference(served, name, namespace or "default")

    async def _run_on[Result](
        self, reference: str, namespace: str, command: Callable[[Reference], Awaitable[Result]]
    ) -> Result:
        async def run() -> Result:
            return await command(await self.reference(reference, namespace))

        return await self._resources.retry_if_stale(run)

    async def _read(self, target: Reference) -> Object:
        return await self._client.get(target.resource.name, target.name, target.namespace)

    async def apply(self, manifests: Manifests, *, namespace: str | None = None) -> list[Object]:
        """Creates or updates objects with server-side apply, like `kubectl apply --server-side --force-conflicts`.

        See `KubeCluster.apply`.
        """
        return await self._write_all(manifests, namespace, may_update=True)

    async def install(self, manifests: Manifests, *, namespace: str | None = None) -> list[Object]:
        """Applies the manifests of an operator, and provides what they expect of a cluster. See `KubeCluster.install`."""
        objects = load_manifests(await self._render_packages(manifests, namespace), allow_empty=False)
        await self._check_namespace_is_used(objects, namespace)
        return await self._write_objects(objects, namespace or "default", may_update=True)

    async def _render_packages(self, manifests: Manifests, namespace: str | None) -> Manifests:
        """Replaces the Helm charts among the manifests by the objects that they have in this cluster."""
        reject_bundles(manifests)
        if not has_chart(manifests):
            return manifests
        version = await self._client.raw("/version")
        discovery = await self._resources.refresh()
        return render_charts(manifests, namespace or "default", version["gitVersion"], discovery.kinds)

    async def create(self, manifests: Manifests, *, namespace: str | None = None) -> list[Object]:
        """Creates objects, like `kubectl create`. Unlike `apply`, it fails if an object exists. See `KubeCluster.create`."""
        return await self._write_all(manifests, namespace, may_update=False)

    async def _write_all(self, manifests: Manifests, namespace: str | None, *, may_update: bool) -> list[Object]:
        objects = load_manifests(manifests, allow_empty=False)
        if not namespace:
            return await self._write_objects(objects, "default", may_update=may_update)
        for obj in await self._find_namespaced(objects):
            if not self._is_in_namespace(obj, namespace):
                raise _namespace_mismatch(obj, namespace)
        return await self._write_objects(objects, namespace, may_update=may_update)

    async def _check_namespace_is_used(self, objects: Sequence[Object], namespace: str | None) -> None:
        """Raises ValueError if all namespaced objects name another namespace.

        As with Helm, some of them may. An operator often has a RoleBinding in kube-system.
        """
        if not namespace:
            return
        namespaced = await self._find_namespaced(objects)
        if namespaced and not any(self._is_in_namespace(obj, namespace) for obj in namespaced):
            raise _namespace_mismatch(namespaced[0], namespace)

    async def _find_namespaced(self, objects: Sequence[Object]) -> list[Object]:
        """Returns the objects whose kinds are namespaced. The CRD of a kind may be among the objects."""
        is_namespaced: dict[tuple[str, str], bool] = {}  # by group and kind
        namespaced = []
        for obj in objects:
            if obj["kind"] == "CustomResourceDefinition":
                spec = obj.get("spec") or {}
                defined_kind = spec.get("group", ""), (spec.get("names") or {}).get("kind", "")
                is_namespaced[defined_kind] = spec.get("scope") == "Namespaced"
            kind = str(obj["apiVersion"]).rpartition("/")[0], str(obj["kind"])
            if kind not in is_namespaced:
                served = await self._resources.find_kind(*kind)
                is_namespaced[kind] = served is not None and served.namespaced  # the write reports an unknown kind
            if is_namespaced[kind]:
                namespaced.append(obj)
        return namespaced

    def _is_in_namespace(self, obj: Object, namespace: str) -> bool:
        """Returns whether an object names this namespace, or none."""
        named = (obj.get("metadata") or {}).get("namespace") or namespace
        return named == namespace or {named, namespace} == {"default", self._default_namespace}

    async def _write_objects(self, objects: Sequence[Object], namespace: str, *, may_update: bool) -> list[Object]:
        """Writes objects in order, and returns them as stored. CRDs are established before another kind is written."""
        results: list[Object] = []
        for batch in split_into_batches(objects):
            written: list[Object] = []
            try:
                for obj in batch:
                    write = partial(self._write, obj, namespace, may_update=may_update)
                    written.append(await self._resources.retry_if_stale(write))
            except ManifestError, StatusError:
                # The CRDs before a rejected one stay applied, so the caller may use them. If one of them is not
                # established, that is the first failure, and the one to report.
                await self._wait_for_crds(written)
                raise
            results += await self._wait_for_crds(written)
        return results

    async def _wait_for_crds(self, objects: Sequence[Object]) -> list[Object]:
        """Waits until the CRDs among the objects are established. Returns all objects, the CRDs with their new status."""
        results = []
        for obj in objects:
            if is_crd(obj):
                results.append(await self.wait(f"customresourcedefinitions/{obj['metadata']['name']}", "Established"))
            else:
                results.append(obj)
        return results

    async def _write(self, obj: Object, namespace: str, *, may_update: bool) -> Object:
        group, _, version = str(obj["apiVersion"]).rpartition("/")
        served = await self._resources.resolve_kind(obj)
        metadata = dict(obj.get("metadata") or {})
        if served.namespaced:
            if metadata.get("namespace") in (None, ""):  # a template with an unset value renders `namespace:`
                metadata["namespace"] = namespace
        else:
            metadata.pop("namespace", None)
        resource = ResourceName(group, version, served.name.plural)
        obj = {**obj, "metadata": metadata}
        if may_update and metadata.get("name"):  # apply does not support generateName
            try:
                return await self._client.apply(resource, obj, field_manager=self._manager, force=True)
            except StatusError as error:
                explain_server_fields(error, obj)
                raise
        return await self._client.create(resource, obj, field_manager=self._manager, strict=True)

    @overload
    async def patch(
        self,
        reference: str,
        patch: Patch,
        *,
        namespace: str = ...,
        patch_type: PatchType | None = ...,
        label_selector: None = ...,
    ) -> Object: ...
    @overload
    async def patch(
        self,
        reference: str,
        patch: Patch,
        *,
        namespace: str = ...,
        patch_type: PatchType | None = ...,
        label_selector: str,
    ) -> builtins.list[Object]: ...
    @overload
    async def patch(
        self,
        reference: str,
        patch: Patch,
        *,
        namespace: str = ...,
        patch_type: PatchType | None = ...,
        label_selector: str | None,
    ) -> Object | builtins.list[Object]: ...
    async def patch(
        self,
        reference: str,
        patch: Patch,
        *,
        namespace: str = "default",
        patch_type: PatchType | None = None,
        label_selector: str | None = None,
    ) -> Object | builtins.list[Object]:
        """Changes fields of an object, like `kubectl patch`. See `KubeCluster.patch`."""
        return await self._patch_selected(reference, namespace, label_selector, patch, patch_type)

    @overload
    async def set_status(
        self, reference: str, status: Object, *, namespace: str = ..., label_selector: None = ...
    ) -> Object: ...
    @overload
    async def set_status(
        self, reference: str, status: Object, *, namespace: str = ..., label_selector: str
    ) -> builtins.list[Object]: ...
    @overload
    async def set_status(
        self, reference: str, status: Object, *, namespace: str = ..., label_selector: str | None
    ) -> Object | builtins.list[Object]: ...
    async def set_status(
        self, reference: str, status: Object, *, namespace: str = "default", label_selector: str | None = None
    ) -> Object | builtins.list[Object]:
        """Changes fields of an object's status. Use it in place of a controller that does not run in the test.

        See `KubeCluster.set_status`.
        """
        return await self._patch_selected(reference, namespace, label_selector, {"status": status}, None, "status")

    async def scale(
        self, reference: str, replicas: int, *, namespace: str = "default", label_selector: str | None = None
    ) -> None:
        """Sets the desired number of replicas, like `kubectl scale`. It does not wait for the pods.

        See `KubeCluster.scale`.
        """
        patch = {"spec": {"replicas": replicas}}
        await self._patch_selected(reference, namespace, label_selector, patch, "merge", "scale")

    async def _select(self, reference: str, namespace: str, label_selector: str | None) -> Sequence[str]:
        """Returns the references of the objects that a command names."""
        if label_selector is None:
            return [reference]
        _reject_name(reference)
        check_write_selector(label_selector)
        objects = await self.list(reference, namespace=namespace or "default", label_selector=label_selector)
        return [f"{reference}/{obj['metadata']['name']}" for obj in objects]

    async def _warn_if_selected_elsewhere(self, resource: str, namespace: str, label_selector: str) -> None:
        """Warns if a deletion may have done nothing only because it has the wrong namespace. Cleanup code must not fail."""
        search = self._begin_wait(resource, namespace, "deleted", WAIT_S)
        if elsewhere := await search.find_elsewhere(await self._resources.resolve(resource), label_selector):
            warnings.warn(
                f"delete did nothing, because no {resource} match {label_selector} in the namespace {search.namespace}; "
                f"but they exist in {elsewhere}. Is namespace= missing or wrong?",
                stacklevel=1,
            )

    async def _patch_selected(
        self, reference: str, namespace: str, label_selector: str | None, *how: Any
    ) -> Object | builtins.list[Object]:
        selected = await self._select(reference, namespace, label_selector)
        if not selected:
            raise ValueError(f"no {reference} match the label selector {label_selector!r}")
        items = [await self._patch(name, namespace, *how) for name in selected]
        return items[0] if label_selector is None else items

    async def _patch(
        self, reference: str, namespace: str, patch: Patch, patch_type: PatchType | None, subresource: str = ""
    ) -> Object:
        if not isinstance(patch, dict | list):
            raise ValueError(f"patch {patch!r}: expected a dict, or a list of JSON Patch operations")

        async def send(target: Reference) -> Object:
            send_as = partial(
                self._client.patch,
                target.resource.name,
                target.name,
                patch,
                target.namespace,
                subresource=subresource,
                field_manager=self._manager,
                strict=True,
            )
            if patch_type or isinstance(patch, list):
                return await send_as(patch_type=patch_type or "json")
            with ignoring("UnsupportedMediaType"):  # custom resources have no strategic merge patch
                return await send_as(patch_type="strategic")
            return await send_as(patch_type="merge")

        try:
            return await self._run_on(reference, namespace, send)
        except StatusError as error:
            if subresource and error.code == 404 and await self.get(reference, namespace=namespace):
                resource = (await self.reference(reference, namespace)).resource
                raise ValueError(f"{resource.name.plural} have no {subresource} subresource") from None
            raise

    async def get(self, reference: str, *, namespace: str = "default") -> Object | MaybeNone:
        """Reads one object, like `kubectl get`. See `KubeCluster.get`."""
        with ignoring_absence():
            return await self._run_on(reference, namespace, self._read)
        return None

    async def list(
        self, resource: str, *, namespace: str | None = None, label_selector: str | None = None
    ) -> list[Object]:
        """Lists the objects of a resource, like `kubectl get`. See `KubeCluster.list`."""

        async def read() -> builtins.list[Object]:
            return await self._list(await self._resources.resolve(resource), namespace, label_selector)

        return await self._resources.retry_if_stale(read)

    async def logs(
        self,
        reference: str,
        *,
        container: str = "",
        previous: bool = False,
        namespace: str = "default",
        since: float | None = None,
    ) -> str:
        """Reads the log of a container, like `kubectl logs`. For simulated pods, `kube.pods(…).on_logs` supplies it.

        See `KubeCluster.logs`.
        """
        check_since(since, self._cluster_clock)
        obj = await self._run_on(reference if "/" in reference else f"pod/{reference}", namespace, self._read)
        pod = obj if obj["kind"] == "Pod" else await find_newest_pod(self._client, obj)
        container = container or find_default_container(pod)
        log = await read_log(self._client, pod, container, previous=previous, since=since)
        check_log_gap(self._find_log_gap(pod, container, previous), pod, container, since)
        return log

    async def find_running_pod(self, reference: str, namespace: str) -> tuple[Object, Object]:
        """Returns an object, and the pod that an exec or a port-forward to that object reaches."""
        obj = await self._run_on(reference if "/" in reference else f"pod/{reference}", namespace, self._read)
        return obj, obj if obj["kind"] == "Pod" else await find_newest_pod(self._client, obj, must_run=True)

    def _find_log_gap(self, pod: Object, container: str, previous: bool) -> LogGaps:
        """Returns what a container's log lacks. The Kubernetes API does not reveal it."""
        return LogGaps()

    async def events(self, reference: str = "", *, namespace: str | None = None) -> builtins.list[Object]:
        """Lists Events, like `kubectl events`. Controllers record an Event a moment after the change that it reports.

        See `KubeCluster.events`.
        """
        if reference:
            resource, name, scope = await self.reference(reference, namespace or "default")
            selector = f"involvedObject.kind={resource.kind},{name_selector(name, 'involvedObject.name')}"
            events, _ = await self._client.list_all("events", scope, field_selector=selector)
        else:
            events = await self.list("events", namespace=namespace)
        from apiserver.diagnosis.known_objects import time_of_event  # noqa: PLC0415 - few tests need the diagnosis

        return sorted(events, key=lambda event: (time_of_event(event), int(event["metadata"]["resourceVersion"])))

    async def delete(
        self,
        reference: str,
        *,
        namespace: str = "default",
        wait: bool = True,
        timeout_s: float = WAIT_S,
        label_selector: str | None = None,
        missing_ok: bool = False,
    ) -> None:
        """Deletes an object and waits until it is gone. See `KubeCluster.delete`."""

        async def send(target: Reference) -> Object:
            resource, name, scope = target
            return await self._client.delete(resource.name, name, scope, propagation_policy="Background")

        references = await self._select(reference, namespace, label_selector)
        if label_selector is not None and not references and not missing_ok:
            await self._warn_if_selected_elsewhere(reference, namespace or "default", label_selector)
        results = {}
        for selected in references:
            with ignoring_absence():
                results[selected] = await self._run_on(selected, namespace, send)
        if label_selector is None and not results and not missing_ok:
            resource, name = split_reference(reference)
            search = self._begin_wait(resource, namespace or "default", "deleted", timeout_s)
            await search.check_absence(await self._resources.resolve(resource), name=name, is_deletion=True)
        for selected, result in results.items():
            if wait and is_deleting(result):  # otherwise it is already deleted
                resource, name = split_reference(selected)
                with ignoring_absence():
                    await self._begin_wait(resource, namespace or "default", "deleted", timeout_s).for_name(
                        name, result
                    )

    @overload
    async def wait(
        self,
        reference: str,
        until: Until = ...,
        *,
        label_selector: None = ...,
        namespace: str = ...,
        timeout_s: float = ...,
    ) -> Object: ...
    @overload
    async def wait(
        self,
        reference: str,
        until: Until = ...,
        *,
        label_selector: str,
        count: int = ...,
        namespace: str = ...,
        timeout_s: float = ...,
    ) -> builtins.list[Object]: ...
    @overload
    async def wait(
        self,
        reference: str,
        until: Until = ...,
        *,
        label_selector: str | None,
        count: int = ...,
        namespace: str = ...,
        timeout_s: float = ...,
    ) -> Object | builtins.list[Object]: ...
    async def wait(
        self,
        reference: str,
        until: Until = "exists",
        *,
        label_selector: str | None = None,
        count: int = 1,
        namespace: str = "default",
        timeout_s: float = WAIT_S,
    ) -> Object | builtins.list[Object]:
        """Waits until an object reaches a state, like `kubectl wait`. Use it instead of sleeping or polling.

        See `KubeCluster.wait`.
        """
        check_wait_target(until)
        if count < 1 or (count > 1 and (label_selector is None or until == "deleted")):
            raise ValueError(
                f"count {count}: it must be at least 1, and a count above 1 needs label_selector "
                'and a state other than "deleted"'
            )
        _reject_wildcard("namespace", namespace)
        async with outage_timeout(self._client, reference, timeout_s), self._hastening_polls():
            if label_selector is None:
                resource, name = split_reference(reference)
                if "*" in name:
                    await self.reference(reference, namespace)  # it knows which resources allow such a name
                return await self._begin_wait(resource, namespace or "default", until, timeout_s).for_name(name)
            _reject_name(reference)
            return await self._begin_wait(reference, namespace, until, timeout_s).for_labels(label_selector, count)

    def _hastening_polls(self) -> AbstractAsyncContextManager[None]:
        """Returns the context of a wait, in which a virtual clock may skip to the next poll of a controller."""
        return nullcontext()

    def _begin_wait(self, resource: str, namespace: str, until: Until, timeout_s: float) -> ObjectWait:
        is_default = namespace == "default"
        return ObjectWait(
            self._client,
            self._resources,
            resource,
            self._default_namespace if is_default else namespace,
            is_default,
            self._all_namespaces(),
            until,
            timeout_s,
            self._timeout_hint,
            self._collect_evidence,
            self._find_past_namespaces,
            self._seen,
            self._await_reactions,
        )

    async def install_webhooks(
        self, manifests: Manifests, cert_dir: str | Path, *, host: str = "127.0.0.1", port: int = 0
    ) -> WebhookEndpoint:
        """Registers a webhook server that runs beside the test, from the operator's own manifests.

        See `KubeCluster.install_webhooks`.
        """
        objects, endpoint = prepare_webhooks(load_manifests(manifests), cert_dir, host, port)
        await self.apply(objects)
        return endpoint

    async def why(self, reference: str = "", *, namespace: str | None = None) -> str:
        """Explains why objects are not ready. Use it in assertion messages, or to debug a stuck rollout.

        See `KubeCluster.why`.
        """
        return "\n".join(map(str, await self.list_findings(reference, namespace=namespace)))

    async def list_findings(self, reference: str = "", *, namespace: str | None = None) -> Sequence[Finding]:
        """Returns the lines of `why` as values."""
        from apiserver.diagnosis.health import Health, read_unless_down  # noqa: PLC0415 - few tests need the diagnosis
        from apiserver.diagnosis.report import report_cluster, report_object  # noqa: PLC0415 - few tests need the diagnosis

        async def diagnose(health: Health) -> Report:
            if not reference:
                namespaces = [namespace] if namespace else self._all_namespaces()
                return await report_cluster(self._client, namespaces, health.problems)
            obj = await self._run_on(reference, namespace or "default", self._read)
            return await report_object(self._client, obj["kind"], obj)

        outcome = await read_unless_down(self._client, diagnose)
        return outcome.problems if isinstance(outcome, Health) else outcome.findings

    async def dump(self, *resources: str, namespace: str | None = None) -> str:
        """Exports objects as YAML that `apply` accepts. Server-set metadata, such as UIDs, is omitted.

        See `KubeCluster.dump`.
        """
        discovery = await self._resources.refresh()
        if resources:
            selected = [await self._resources.resolve(name) for name in resources]
        else:
            selected = [
                resource
                for resource in discovery.resources
                if {"list", "create"} <= resource.verbs and resource.name.plural not in ("nodes", "events", "leases")
            ]
        objects = []
        for resource in sorted(selected, key=lambda served: served.kind not in PREREQUISITES):
            items = await self._list(resource, namespace)
            objects += [
                {"apiVersion": resource.api_version, "kind": resource.kind, **_without_server_set_metadata(item)}
                for item in items
            ]
        return b"---\n".join(map(encode_yaml, objects)).decode()


def _without_server_set_metadata(obj: Object) -> Object:
    metadata = {name: value for name, value in obj["metadata"].items() if name not in SERVER_SET_METADATA}
    return {**obj, "metadata": metadata}
