"""The writer of the kube-watch workload: creates, updates and deletes objects (objects.py, watching/writer.py).

Writes to the same object are serialized. Objects left over from an earlier run are deleted before the run, and this
run's objects are deleted after it. The namespace is kept.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any

from kvcluster.bench.connections import LoadError
from kvcluster.bench.kube.api import Api, HttpStatusError
from kvcluster.bench.kube.objects import (
    SELECTOR,
    build_object,
    build_patch,
    collection_path,
    object_name,
    verb_for_write,
)
from kvcluster.bench.watching import Done, TimestampWriter, wait_for_readers
from kvcluster.bench.workloads import BenchWorkload, WorkerContext
from kvcluster.support.process.tasks import Tasks, cancel_tasks

MERGE_PATCH = "application/merge-patch+json"
DELETE_POLL_S = 0.05
"""A shorter interval adds load on the server; a longer one adds idle time to the run."""


class ObjectWriter(BenchWorkload):
    def __init__(self, context: WorkerContext, readers: int) -> None:
        plan = context.plan
        self._context = context
        self._readers = readers
        self._writer = TimestampWriter(context, self._write)
        self._path = collection_path(plan.resource, plan.namespace)
        self._locks = [asyncio.Lock() for _ in range(plan.objects)]
        self._tasks = Tasks()
        self._api: Api | None = None

    async def prepare(self) -> None:
        """Creates the namespace and deletes leftover objects. Raises LoadError."""
        plan = self._context.plan
        self._api = Api(plan)
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": plan.namespace}}
        try:
            await self._api.request("POST", "/api/v1/namespaces", namespace)
        except HttpStatusError as rejected:
            if rejected.status != 409:  # creating it may be forbidden although it exists
                await self._api.request("GET", f"/api/v1/namespaces/{plan.namespace}")
        if plan.resource == "pods":
            await self._create_service_account(self._api)
        await self._clear(self._api)

    async def _create_service_account(self, api: Api) -> None:
        """Creates the `default` ServiceAccount, which pods need. A controller would create it only later, if at all."""
        account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}}
        try:
            await api.request("POST", f"/api/v1/namespaces/{self._context.plan.namespace}/serviceaccounts", account)
        except HttpStatusError as rejected:
            if rejected.status != 409:
                raise

    async def _clear(self, api: Api) -> None:
        """Deletes all objects. Returns when they are gone, which may take time (finalizers, running pods)."""
        await api.request("DELETE", f"{self._path}?{SELECTOR}&gracePeriodSeconds=0")
        deadline = self._context.now() + self._context.plan.timeout_s
        while (await api.request("GET", f"{self._path}?{SELECTOR}")).get("items"):  # noqa: ASYNC110 - polls the server
            if self._context.now() > deadline:
                raise LoadError(f"{self._path}: objects of an earlier run could not be deleted")
            await asyncio.sleep(DELETE_POLL_S)

    async def run(self) -> None:
        await self._writer.run(self._readers)
        await wait_for_readers(
            self._context, self._readers
        )  # the readers must finish before `close` deletes the objects

    def _write(self, number: int, written_ns: int, done: Done) -> None:
        self._tasks.start(self._send(number, written_ns, done))

    async def _send(self, number: int, written_ns: int, done: Done) -> None:
        api, plan = self._api, self._context.plan
        assert api is not None
        index = number % plan.objects
        name = object_name(index)
        try:
            async with self._locks[index]:
                verb = verb_for_write(number, plan.objects)
                if verb == "create":
                    body = build_object(plan.resource, name, written_ns, number, plan.val_size)
                    await api.request("POST", self._path, body, server=number)
                elif verb == "update":
                    body, path = build_patch(written_ns, number), f"{self._path}/{name}"
                    await api.request("PATCH", path, body, content_type=MERGE_PATCH, server=number)
                else:
                    await api.request("DELETE", f"{self._path}/{name}?gracePeriodSeconds=0", server=number)
        except HttpStatusError as rejected:
            done(f"{verb}: {rejected}")
        except LoadError as error:
            self._context.interrupt(str(error))
            done(str(error))
        else:
            done(None)

    def extra(self) -> dict[str, Any]:
        return self._writer.partial_result()

    async def close(self) -> None:
        await cancel_tasks(self._tasks)
        if self._api is not None:
            with contextlib.suppress(LoadError):
                await self._clear(self._api)
            await self._api.close()
