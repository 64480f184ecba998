"""The driver: checks that a run is harmless, opens its clients, and removes its objects afterwards."""

from __future__ import annotations

import asyncio
import os
import shlex
import sys
import time
from collections.abc import Sequence
from http import HTTPStatus

from apiserver.client import Object, ResourceName, path_of
from apiserver.load.driver.encodings import ENCODINGS, JSON, DecodeError
from apiserver.load.driver.isolation import RUN_LABEL, check_isolation
from apiserver.load.driver.objects import RunObjects
from apiserver.load.driver.pods import find_way_to_node, may_create_pods
from apiserver.load.driver.reflector import Reflectors
from apiserver.load.driver.requests import DELETE_AT_ONCE, DELETE_POLL_S, Collection, ObjectReader, ObjectWriter
from apiserver.load.driver.servers import MAX_RETRIES, RequestError, Servers
from kvcluster.bench import LoadError, Readers, Watchers, Writers
from kvcluster.bench.driver import Deliveries, DriverContext, Read, ReadDone, Watcher, Write, WriteDone
from kvcluster.support.process.tasks import Tasks, cancel_tasks
from kvcluster.support.terminal import echo

METADATA_ONLY = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json"
PRIORITY_LEVELS = "/apis/flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations"
PRIORITY_LEVEL_HEADER = b"x-kubernetes-pf-prioritylevel-uid"
"""A server with API Priority and Fairness names the priority level of each request in this header of the response."""
SLOW_CLEANUP_S = 0.5
"""A cleanup that takes longer says what it is doing, and how to finish it by hand if it is aborted."""


class KubernetesDriver:
    """The engine's `Driver` for API servers. Raises LoadError if the manifest or the credentials cannot be used."""

    keeps_stamps = True
    transport = "HTTP/1.1, with a connection for each watch (client-go multiplexes its watches over HTTP/2)"

    def __init__(self, context: DriverContext) -> None:
        self._context = context
        self._objects = RunObjects(context.model, context.run_id, context.plan.val_size)
        self._servers = Servers(context.plan)
        self._resource: ResourceName | None = None
        self._namespace: str | None = None
        self._may_have_written = False
        self._uids: dict[int, str] = {}
        self._lineages: list[tuple[int, int, int]] = []
        self._tasks = Tasks()
        self._groups: list[Reflectors] = []

    async def _find_collection(self) -> Collection:
        """Asks the server, once, for the resource of the manifest's kind."""
        if self._resource is None:
            api_version, kind = self._objects.template["apiVersion"], self._objects.template["kind"]
            group, _, version = api_version.rpartition("/")
            try:
                document = await self._get(f"/apis/{api_version}" if group else f"/api/{version}")
            except RequestError as error:
                if error.status != HTTPStatus.NOT_FOUND:
                    raise
                document = {}
            for entry in document.get("resources") or ():
                if entry["kind"] == kind and "/" not in entry["name"]:
                    self._resource = ResourceName(group, version, entry["name"])
                    self._namespace = self._context.plan.namespace if entry["namespaced"] else None
                    break
            else:
                raise LoadError(f"{self._servers.urls[0]} does not serve the kind {kind} of {api_version}")
        return Collection(self._servers, path_of(self._resource, self._namespace), self._objects)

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
        collection = await self._find_collection()
        await self._require_consent()
        place = f" in the namespace {self._namespace}" if self._namespace else ""
        servers = ", ".join(self._servers.urls)
        echo(
            f"Writing {self._plural}{place} of {servers}, with the label {self._objects.run_selector}", file=sys.stderr
        )
        if self._namespace:
            await self._ensure("namespaces", None, self._namespace)
        if self._namespace and self._objects.template["kind"] == "Pod":
            # A controller would create the account only later, if the cluster has one.
            await self._ensure("serviceaccounts", self._namespace, "default")
        await self._check_manifest(collection)
        self._may_have_written = True

    async def _require_consent(self) -> None:
        template = self._objects.template
        if self._context.plan.yes or not may_create_pods(template):
            return
        if self._context.model.data.manifest is None:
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
        kind = self._objects.template["kind"]
        try:
            admitted = await collection.try_create(JSON)
        except (RequestError, DecodeError) as error:
            raise LoadError(f"the server rejects the {kind} of this test: {error}") from error
        # A default or a webhook may have added a selector.
        check_isolation({**self._objects.template, **admitted})
        if (way := find_way_to_node(admitted)) is not None:
            raise LoadError(f"a pod of this test could run on a real node: after admission, {way}")
        if self._objects.field_path:
            field = admitted
            for name in self._objects.field_path:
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
        collection = await self._find_collection()
        retries = MAX_RETRIES if is_preload else 0
        return ObjectWriter(
            self._context, collection, writers, done, self._tasks, self._uids, self._lineages, retries
        ).write

    def take_lineages(self) -> list[tuple[int, int, int]]:
        lineages = self._lineages.copy()
        self._lineages.clear()
        return lineages

    async def open_reader(self, readers: Readers, done: ReadDone) -> Read:
        collection = await self._find_collection()
        parser = None
        if readers.request == "list":
            parser = await collection.make_parser(ENCODINGS[readers.encoding])
        return ObjectReader(self._context, collection, readers, done, self._tasks, parser).read

    def open_watchers(self, group: Watchers, watchers: Sequence[Watcher], deliveries: Deliveries) -> Reflectors:
        self._groups.append(Reflectors(self._context, group, watchers, deliveries, self._find_collection))
        return self._groups[-1]

    async def revision(self) -> int:
        """Returns the revision of a consistent list, which selects no object that exists."""
        collection = await self._find_collection()
        try:
            return JSON.decode_page(
                await self._servers.request("GET", collection.path, self._select_nothing())
            ).revision
        except DecodeError as error:
            raise LoadError(str(error)) from error

    def _select_nothing(self) -> dict[str, str]:
        return {"fieldSelector": f"metadata.name={self._objects.name(0)}-none"}

    async def has_key(self, key: int) -> bool:
        collection = await self._find_collection()
        try:
            await self._servers.request("GET", f"{collection.path}/{self._objects.name(key)}")
        except RequestError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            return False
        return True

    async def describe_flow_control(self) -> str:
        collection = await self._find_collection()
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
        try:
            await self._delete_all(await self._find_collection())
        except LoadError as error:
            echo(
                f"Some {self._plural} of this run are left ({error}). This removes them:\n  {command}", file=sys.stderr
            )
        finally:
            timer.cancel()

    async def _delete_all(self, collection: Collection) -> None:
        """Repeats the deletion as long as it makes progress: a server gives up on a large collection after a minute."""
        selector = {"labelSelector": self._objects.run_selector}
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
        query = {"labelSelector": self._objects.run_selector}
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
        """The resource as kubectl names it, such as "deployments.apps"."""
        assert self._resource is not None
        return f"{self._resource.plural}.{self._resource.group}".rstrip(".")

    def _build_delete_command(self) -> str:
        """Returns a kubectl command for the server of this run, whatever the user's current context is."""
        plan = self._context.plan
        words = ["kubectl", "--kubeconfig", plan.kubeconfig or os.devnull]
        if plan.endpoints:
            words += ["--server", self._servers.urls[0]]
        if plan.ca_file:
            words += ["--certificate-authority", plan.ca_file]
        words += ["delete", self._plural]
        if self._namespace:
            words += ["--namespace", self._namespace]
        words += ["--selector", self._objects.run_selector]
        command = shlex.join(words)
        if plan.token_file:
            command += f' --token "$(cat {shlex.quote(plan.token_file)})"'
        return command

    async def close(self) -> None:
        for group in self._groups:
            group.throttle(0)
            group.disconnect()
            await cancel_tasks(group.tasks)
        await cancel_tasks(self._tasks)
        self._servers.close()
