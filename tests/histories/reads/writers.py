"""The clients that change what informers read. Their requests may fail, because only the store says what happened."""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from random import Random

from apiserver.client import ServerUnreachableError, Transport
from apiserver.errors import StatusError
from kvcluster.support.errors import KvClusterError
from tests.helpers import builders
from tests.histories.history import Object, Verb
from tests.histories.in_process import Server
from tests.histories.reads.history import COLORS, CONFIG_MAPS, EVENTS, LABEL, LEASES, QUOTAS, THINGS, Resource
from tests.histories.workload import USER_AGENT, send

CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
CRD_NAME = "things.example.com"
SERVICES = "/api/v1/namespaces/default/services"
NAMES = ("a", "b", "c")
DELETE_SHARE = 0.25
"""The share of deletions among the writes of an object. It leaves most objects in existence, for lists of several pages."""


async def prepare(transport: Transport, verb: Verb, path: str, body: Object) -> None:
    """Sends a request that must succeed."""
    status, response = await send(transport, verb, path, body)
    assert status in (HTTPStatus.OK, HTTPStatus.CREATED), response


def _crd(description: str) -> Object:
    spec = {"type": "object", "description": description, "properties": {"color": {"type": "string"}}}
    version = {
        "name": "v1",
        "served": True,
        "storage": True,
        "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}},
        "selectableFields": [{"jsonPath": f".{THINGS.field}"}],
    }
    names = {"plural": THINGS.plural, "kind": "Thing"}
    return {
        "metadata": {"name": CRD_NAME},
        "spec": {"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version]},
    }


class Writers:
    """One writer for each API server, which pauses for `beat_s` on average between two writes.

    Attributes:
        revision: The newest resourceVersion that a write returned.
        acknowledged: The number of successful requests to each server.
        crd_changes: How often the schema of the custom resource was changed.
        batches: How often several Leases were renewed in one call.
    """

    def __init__(self, servers: Sequence[Server], random: Random, beat_s: float) -> None:
        self.revision = 0
        self.acknowledged: Counter[Server] = Counter()
        self.crd_changes = 0
        self.batches = 0
        self._servers = servers
        self._random = random
        self.beat_s = beat_s
        self._notes = map(str, itertools.count())
        self._is_stopped = False

    async def set_up(self) -> None:
        """Creates the CRD, the Leases, and the quotas that each new ConfigMap of their namespace is charged to."""
        server = self._servers[0]
        await prepare(server, Verb.CREATE, CRDS, _crd("new"))
        for name in NAMES:
            quotas, hard = QUOTAS.path(*QUOTAS.namespaces), {"configmaps": "1G"}
            await prepare(server, Verb.CREATE, quotas, {"metadata": {"name": name}, "spec": {"hard": hard}})
            status = {"hard": hard, "used": {"configmaps": "0"}}
            await prepare(server, Verb.PATCH, f"{quotas}/{name}/status", {"status": status})

            lease = {"metadata": {"name": name}, "spec": {"renewTime": "2020-01-01T00:00:00.000000Z"}}
            await prepare(server, Verb.CREATE, LEASES.path(*LEASES.namespaces), lease)

    async def run(self) -> None:
        """Writes until `stop`."""
        async with asyncio.TaskGroup() as tasks:
            for server in self._servers:
                tasks.create_task(self._keep_writing(server))

    def stop(self) -> None:
        self._is_stopped = True

    async def _keep_writing(self, server: Server) -> None:
        # A change of the CRD is rare, because it ends all watches of the custom resource.
        writes: list[Callable[[Server], Awaitable[None]]] = [
            *[partial(self._write_object, CONFIG_MAPS)] * 12,
            *[partial(self._write_object, EVENTS)] * 7,
            *[partial(self._write_object, THINGS)] * 10,
            *[self._write_service] * 7,
            *[self._renew_leases] * 3,
            self._change_crd,
        ]
        while not self._is_stopped:
            await self._random.choice(writes)(server)
            await asyncio.sleep(self._random.expovariate(1 / self.beat_s))

    async def _send(self, server: Server, verb: Verb, path: str, body: Object | None = None) -> int:
        status, response = await send(server, verb, path, body)
        if status in (HTTPStatus.OK, HTTPStatus.CREATED):
            self.acknowledged[server] += 1
            self.revision = max(self.revision, int(response["metadata"].get("resourceVersion", 0)))
        return status

    async def _write_object(self, resource: Resource, server: Server) -> None:
        choose = self._random.choice
        namespace, name = choose(resource.namespaces), choose(NAMES)
        path = resource.path(namespace)
        if self._random.random() < DELETE_SHARE:
            await self._send(server, Verb.DELETE, f"{path}/{name}")
            return
        metadata = {"name": name, "labels": {LABEL: choose(COLORS)}, "annotations": {"note": next(self._notes)}}
        obj: Object = {"metadata": metadata}
        if resource is EVENTS:
            obj.update(reason=choose(COLORS), involvedObject={"namespace": namespace})
        elif resource is THINGS:
            obj.update(apiVersion="example.com/v1", kind="Thing", spec={"color": choose(COLORS)})
        if await self._send(server, Verb.PATCH, f"{path}/{name}", obj) == HTTPStatus.NOT_FOUND:
            await self._send(server, Verb.CREATE, path, obj)

    async def _write_service(self, server: Server) -> None:
        name = self._random.choice(NAMES)
        if await self._send(server, Verb.DELETE, f"{SERVICES}/{name}") == HTTPStatus.NOT_FOUND:
            service = builders.service(name, {"port": 80}, type="NodePort", ipFamilyPolicy="RequireDualStack")
            await self._send(server, Verb.CREATE, SERVICES, service)

    async def _renew_leases(self, server: Server) -> None:
        """Renews the Leases as simulated nodes do."""
        with suppress(ServerUnreachableError, StatusError, KvClusterError, OSError):
            renewed = await server.api.renew_leases(LEASES.namespaces[0], NAMES, USER_AGENT)
            if len(renewed) > 1:
                self.batches += 1

    async def _change_crd(self, server: Server) -> None:
        if await self._send(server, Verb.PATCH, f"{CRDS}/{CRD_NAME}", _crd(next(self._notes))) == HTTPStatus.OK:
            self.crd_changes += 1
