"""The driver: checks that a run is harmless, opens its clients, and removes its objects afterward."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from collections.abc import Sequence
from http import HTTPStatus

from apiserver.client import Object, ResourceName, path_of
from apiserver.load.driver.encodings import ENCODINGS, JSON, DecodeError
from apiserver.load.driver.failover import PING_PATH
from apiserver.load.driver.isolation import RUN_LABEL, check_isolation
from apiserver.load.driver.objects import RunObjects
from apiserver.load.driver.pods import find_way_to_node, may_create_pods
from apiserver.load.driver.reflector import Reflectors
from apiserver.load.driver.requests import (
    DELETE_AT_ONCE,
    DELETE_POLL_S,
    Collection,
    ObjectReader,
    ObjectWriter,
    collection_of,
)
from apiserver.load.driver.servers import MAX_RETRIES, RequestError, Servers
from kvcluster.bench import LoadError, Readers, Watchers, Writers
from kvcluster.bench.driver import Deliveries, DriverContext, Read, ReadDone, Watcher, Write, WriteDone, make_tasks
from kvcluster.support.shell import format_command
from kvcluster.support.terminal import echo

METADATA_ONLY = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json"
PRIORITY_LEVELS = "/apis/flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations"
PRIORITY_LEVEL_HEADER = b"x-kubernetes-pf-prioritylevel-uid"
"""A server with API Priority and Fairness names the priority level of each request in this header of the response."""
SLOW_CLEANUP_S = 0.5
"""A cleanup that takes longer says what it is doing, and how to finish it by hand if it is aborted."""
PROBE_SHARE = 1 / 3
"""The share of the timeout within which a server must respond before the cleanup.

The report waits for the cleanup, which would take two timeouts for each kind on a frozen server. With the default timeout,
the share is 10 s. That is twice the limit for reading /metrics, so that a server that is only busy is still cleaned up.
"""


class KubernetesDriver:
    """The engine's `Driver` for API servers. Raises LoadError if the manifest or the credentials cannot be used."""

    keeps_stamps = True

    def __init__(self, context: DriverContext) -> None:
        self._context = context
        model, plan = context.model, context.plan
        self._kinds = [
            RunObjects(model, context.run_id, plan.val_size, kind, plan.namespace)
            for kind in range(model.data.kind_count)
        ]
        self._run_selector = self._kinds[0].run_selector
        self._servers = Servers(plan)
        self._collections: list[Collection] = []
        self._may_have_written = False
        self._uids: dict[int, str] = {}
        self._lineages: list[tuple[int, int, int]] = []
        self._tasks = make_tasks(context.interrupt)
        self._groups: list[Reflectors] = []

    @property
    def transport(self) -> str:
        protocols = " and ".join(sorted(self._servers.protocols))
        sizes = [min(group.per_connection, group.count) for group in self._context.model.watchers]
        if not protocols or not sizes:
            return protocols
        if "HTTP/2" in self._servers.protocols and max(sizes) > 1:
            return f"{protocols}, with up to {max(sizes):,} watches on a connection"
        return f"{protocols}, with a connection for each watch"

    async def _find_collections(self) -> list[Collection]:
        """Asks the server, once, for the resource of each kind."""
        if not self._collections:
            self._collections = [await self._discover(objects) for objects in self._kinds]
            # Not earlier, so that a wrong address is an error at once.
            self._servers.start_failover(self._context)
        return self._collections

    async def _discover(self, objects: RunObjects) -> Collection:
        api_version, kind = objects.template["apiVersion"], objects.template["kind"]
        group, _, version = api_version.rpartition("/")
        try:
            document = await self._get(f"/apis/{api_version}" if group else f"/api/{version}")
        except RequestError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            document = {}
        for entry in document.get("resources") or ():
            if entry["kind"] == kind and "/" not in entry["name"]:
                resource = ResourceName(group, version, entry["name"])
                collection = Collection(self._servers, resource, entry["namespaced"], None, objects)
                # A request covers either one namespace or all of the cluster's.
                return collection.narrow_to(0) if len(objects.namespaces) == 1 else collection
        raise LoadError(f"{self._servers.urls[0]} does not serve the kind {kind} of {api_version}")

    async def _get(self, path: str) -> Object:
        body = await self._servers.request("GET", path)
        try:
            return JSON.decode_object(body)
        except DecodeError:
            raise LoadError(f"{self._servers.urls[0]}{path} did not respond with JSON: is it an API server?") from None

    # -- before the run ------------------------------------------------------------------------------------------------

    async def set_up(self) -> None:
        if any(incident.action == "compaction" for incident in self._context.model.incidents):
            raise LoadError(
                "an API server has no request for a compaction; the incident relist has the effect of a 410"
            )
        for index in range(1, len(self._servers.urls)):  # a failover would hide a wrong address
            await self._servers.probe(index, PING_PATH)
        collections = await self._find_collections()
        self._check_kinds(collections)
        for objects in self._kinds:
            await self._require_consent(objects)

        namespaces = self._namespaces
        place = ""
        if len(namespaces) == 1:
            place = f" in the namespace {namespaces[0]}"
        elif namespaces:
            place = f" in the namespaces {namespaces[0]} to {namespaces[-1]}"
        servers = ", ".join(self._servers.urls)
        if not self._context.plan.is_announced:
            echo(f"Writing {self._plural}{place} of {servers}, with the label {self._run_selector}", file=sys.stderr)
        for namespace in namespaces:
            await self._ensure("namespaces", None, namespace)
            if any(objects.template["kind"] == "Pod" for objects in self._kinds):
                # A controller would create the account only later, if the cluster has one.
                await self._ensure("serviceaccounts", namespace, "default")
        for collection in collections:
            for part in collection.split():  # admission may differ between the namespaces
                await self._check_manifest(part)
        self._may_have_written = True

    def _check_kinds(self, collections: Sequence[Collection]) -> None:
        """Rejects a test in which a correct server would send a watcher more than the model expects."""
        # The two groups that have Events serve the same objects.
        plurals = [collection.plural.removesuffix(".events.k8s.io") for collection in collections]
        has_namespace_watchers = any(group.watched == "namespace" for group in self._context.model.watchers)
        for plural, collection in zip(plurals, collections, strict=True):
            if plurals.count(plural) > 1:
                raise LoadError(f"the kinds of a test must differ, but it has {plural} twice")
            if has_namespace_watchers and not collection.is_namespaced:
                raise LoadError(f"{plural} have no namespace, so a watcher cannot select them by one")

    async def _require_consent(self, objects: RunObjects) -> None:
        template = objects.template
        if self._context.plan.yes or not may_create_pods(template):
            return
        if objects.is_built_in:
            # The pods of --resource are our own, and a cluster of ours is a test cluster.
            version = await self._get("/version")
            if str(version.get("gitVersion")).endswith("+kvcluster"):
                return
        raise LoadError(
            f"objects of the kind {template['kind']} may create pods in the cluster at {self._servers.urls[0]}: "
            "add --yes if that is a test cluster"
        )

    async def _ensure(self, resource: str, namespace: str | None, name: str) -> None:
        """Creates an object that the run needs, unless it exists. The object stays after the run, for the next one."""
        obj = {"metadata": {"name": name, "labels": {RUN_LABEL: "shared"}}}
        try:
            await self._servers.request("POST", path_of(resource, namespace), body=obj)
        except RequestError as error:
            # A user who may not create it may still use it. If it is missing, the dry run says so.
            if error.status not in (HTTPStatus.CONFLICT, HTTPStatus.FORBIDDEN):
                raise LoadError(f"cannot create {resource}/{name}: {error}") from error

    async def _check_manifest(self, collection: Collection) -> None:
        """Finds out with dry runs whether the server accepts our objects, and what it makes of them."""
        model = self._context.model
        kind = collection.objects.template["kind"]
        try:
            admitted = await collection.try_create(JSON)
        except (RequestError, DecodeError) as error:
            raise LoadError(f"the server rejects the {kind} of this test: {error}") from error
        # A default or a webhook may have added a selector.
        check_isolation({**collection.objects.template, **admitted})
        if (way := find_way_to_node(admitted)) is not None:
            raise LoadError(f"a pod of this test could run on a real node: after admission, {way}")
        if collection.objects.field_path:
            field = admitted
            for name in collection.objects.field_path:
                field = field.get(name) or {}
            if not field:
                raise LoadError(f"a {kind} has no field {model.data.field_path}: set field_path")
        clients: list[Watchers | Readers] = [*model.watchers, *model.readers]
        if any(group.encoding == "protobuf" for group in clients):
            try:
                await collection.try_create(ENCODINGS["protobuf"])
            except (RequestError, DecodeError) as error:
                raise LoadError(
                    f"the server has no protobuf for the kind {kind}; custom resources never have"
                ) from error

    # -- the run -------------------------------------------------------------------------------------------------------

    async def open_writer(self, writers: Writers, done: WriteDone, *, is_preload: bool = False) -> Write:
        collections = await self._find_collections()
        retries = MAX_RETRIES if is_preload else 0
        return ObjectWriter(
            self._context, collections, writers, done, self._tasks, self._uids, self._lineages, retries
        ).write

    def take_lineages(self) -> list[tuple[int, int, int]]:
        lineages = self._lineages.copy()
        self._lineages.clear()
        return lineages

    async def open_reader(self, readers: Readers, done: ReadDone) -> Read:
        collections = await self._find_collections()
        parsers = []
        if readers.request == "list":
            parsers = [await collection.make_parser(ENCODINGS[readers.encoding]) for collection in collections]
        return ObjectReader(collections, readers, done, self._tasks, parsers).read

    def open_watchers(self, group: Watchers, watchers: Sequence[Watcher], deliveries: Deliveries) -> Reflectors:
        if not group.connected:  # their first request may already meet an outage
            self._servers.start_failover(self._context)
        self._groups.append(Reflectors(self._context, group, watchers, deliveries, self._find_collections))
        return self._groups[-1]

    async def revision(self) -> int:
        """Returns the highest revision of a consistent list of each kind, which selects no object that exists."""
        revisions = []
        try:
            for collection in await self._find_collections():
                body = await self._servers.request("GET", collection.narrow_to(0).path, self._select_nothing())
                revisions.append(JSON.decode_page(body).revision)
        except DecodeError as error:
            raise LoadError(str(error)) from error
        return max(revisions)

    def _select_nothing(self) -> dict[str, str]:
        return {"fieldSelector": f"metadata.name={self._kinds[0].name(0)}-none"}

    async def has_key(self, key: int) -> bool:
        collection = collection_of(await self._find_collections(), key)
        try:
            await self._servers.request("GET", collection.object_path(key))
        except RequestError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            return False
        return True

    async def describe_flow_control(self) -> str:
        collection = (await self._find_collections())[0].narrow_to(0)
        headers = await self._servers.read_headers(collection.path, self._select_nothing())
        if PRIORITY_LEVEL_HEADER not in headers:
            return "the server's responses name no priority level, so it does not limit this test"
        uid = headers[PRIORITY_LEVEL_HEADER].decode(errors="replace").strip()
        try:
            levels = (await self._get(PRIORITY_LEVELS)).get("items") or ()
        except LoadError as error:
            return f"it is unknown whether this user is exempt, because the priority levels cannot be read: {error}"
        for level in levels:
            if level["metadata"].get("uid") != uid:
                continue
            name = level["metadata"]["name"]
            if level["spec"]["type"] == "Exempt":
                return f"this user is exempt (priority level {name}), so other clients may be queued or rejected at a lower load"
            return f"this user is not exempt (priority level {name})"
        return f"it is unknown whether this user is exempt, because no priority level has the UID {uid}"

    async def prepare_compaction(self) -> int:
        raise NotImplementedError("set_up rejects this incident")

    async def compact(self, revision: int) -> None:
        raise NotImplementedError("set_up rejects this incident")

    async def change_leader(self) -> None:
        raise NotImplementedError("the model rejects this incident")

    # -- after the run -------------------------------------------------------------------------------------------------

    async def clean_up(self) -> None:
        """Deletes the objects with the run's label. If some stay, it prints the command that removes them."""
        if not self._may_have_written:
            return
        command = self._build_delete_command()
        notice = (
            f"Deleting the {self._plural} of this run. If that is aborted, this command removes the rest:\n  {command}"
        )
        timer = asyncio.get_running_loop().call_later(SLOW_CLEANUP_S, lambda: echo(notice, file=sys.stderr))
        errors = []
        try:
            await self._require_response()
            for collection in self._collections:
                # After a failure, only the other kinds are tried. Each further namespace might take a whole timeout.
                try:
                    for part in collection.split():
                        await self._delete_all(part)
                except LoadError as error:
                    errors.append(error)
        except LoadError as error:
            errors.append(error)
        finally:
            timer.cancel()
        if errors:
            echo(
                f"Some {self._plural} of this run are left ({errors[0]}). This removes them:\n  {command}",
                file=sys.stderr,
            )

    async def _require_response(self) -> None:
        """Raises LoadError if the server is silent. By default, API Priority and Fairness does not queue /livez."""
        timeout_s = PROBE_SHARE * self._context.plan.timeout_s
        try:
            async with asyncio.timeout(timeout_s):
                await self._servers.request("GET", "/livez", accept="*/*", retries=1)
        except RequestError:
            pass  # a server that is unhealthy, or forbids this path, may still delete objects
        except TimeoutError:
            raise LoadError(f"{self._servers.urls[0]} did not respond within {timeout_s:.3g} s") from None

    async def _delete_all(self, collection: Collection) -> None:
        """Repeats the deletion as long as it makes progress: a server gives up on a large collection after a minute."""
        selector = {"labelSelector": self._run_selector}
        fewest = None
        progressed_s = time.monotonic()
        while True:
            reason = "they wait for their finalizers"
            try:
                await self._servers.request("DELETE", collection.path, {**selector, **DELETE_AT_ONCE})
            except RequestError as error:
                reason = str(error)
                if error.status in (HTTPStatus.METHOD_NOT_ALLOWED, HTTPStatus.FORBIDDEN):
                    # Not every resource has the verb deletecollection, and not every role permits it.
                    for name in await self._list_names(collection):
                        await self._delete(f"{collection.path}/{name}")
            remaining = len(await self._list_names(collection))
            if not remaining:
                return
            if fewest is None or remaining < fewest:
                fewest = remaining
                progressed_s = time.monotonic()
            elif time.monotonic() - progressed_s > self._context.plan.timeout_s:
                raise LoadError(f"{remaining:,} objects: {reason}")
            await asyncio.sleep(DELETE_POLL_S)

    async def _list_names(self, collection: Collection) -> list[str]:
        query = {"labelSelector": self._run_selector}
        try:
            return JSON.decode_page(
                await self._servers.request("GET", collection.path, query, accept=METADATA_ONLY)
            ).names
        except DecodeError as error:
            raise LoadError(str(error)) from error

    async def _delete(self, path: str) -> None:
        try:
            await self._servers.request("DELETE", path, DELETE_AT_ONCE)
        except RequestError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise

    @property
    def _plural(self) -> str:
        """The resources as kubectl takes them, such as "secrets,deployments.apps"."""
        return ",".join(collection.plural for collection in self._collections)

    @property
    def _namespaces(self) -> list[str]:
        """The namespaces in which the run has objects."""
        if any(collection.is_namespaced for collection in self._collections):
            return self._kinds[0].namespaces
        return []

    def _build_delete_command(self) -> str:
        """Returns a kubectl command for the server of this run, whatever the user's current context is."""
        plan = self._context.plan
        words = ["kubectl", "--kubeconfig", plan.kubeconfig or os.devnull]
        if plan.endpoints:
            words += ["--server", self._servers.urls[0]]
        if plan.ca_file:
            words += ["--certificate-authority", plan.ca_file]
        words += ["delete", self._plural]
        if len(self._namespaces) == 1:
            words += ["--namespace", self._namespaces[0]]
        elif self._namespaces:
            words.append("--all-namespaces")
        words += ["--selector", self._run_selector]
        command = format_command(*words)
        if plan.token_file:
            command += f' --token "$(cat {format_command(plan.token_file)})"'
        return command

    async def close(self) -> None:
        for group in self._groups:
            group.throttle(0)
            group.disconnect()
            await group.tasks.stop()
        await self._tasks.stop()
        await self._servers.stop_failover()
        self._servers.close()
