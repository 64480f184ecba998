"""The writes and the reads of a load test. Each group of clients has a bounded pool of requests in flight.

HTTP/1.1 has one request in flight on each connection. Without a bound, a server that lags would get a new connection, with a
TLS handshake, for each further request, and would lag even more. A request that waits for the pool is still timed from the
moment when it was due.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from functools import partial
from http import HTTPStatus
from typing import NamedTuple

from apiserver.client import Object, ResourceName, path_of
from apiserver.load.driver.contents import EventParser, find_lineage
from apiserver.load.driver.encodings import ENCODINGS, JSON, DecodeError, Encoding, Page, revision_of
from apiserver.load.driver.objects import RunObjects
from apiserver.load.driver.servers import MAX_RETRIES, Query, RequestError, Servers
from kvcluster.bench import LoadError, Readers, Writers
from kvcluster.bench.driver import CREATE, UPDATE, DriverContext, Failure, Listed, ReadDone, WriteDone
from kvcluster.support.concurrency.tasks import Tasks

OPEN_LOOP_CONNECTIONS = 64
"""The default pool of an open loop. It sustains 6,400 requests per second that take 10 ms each.

It is well below kube-apiserver's default of 200 for --max-mutating-requests-inflight.
"""
DELETE_AT_ONCE: Query = {"gracePeriodSeconds": 0, "propagationPolicy": "Background"}
"""No kubelet confirms the end of our pods. The default policy of some kinds, such as Job, would orphan their pods."""
DELETE_POLL_S = 0.1
"""A shorter interval adds load on the server; a longer one adds idle time to the run."""


class Collection(NamedTuple):
    """The objects of one kind, and how to reach them. `namespace` is None for all namespaces, or if the kind has none."""

    servers: Servers
    resource: ResourceName
    is_namespaced: bool
    namespace: str | None
    objects: RunObjects

    @property
    def path(self) -> str:
        return path_of(self.resource, self.namespace)

    @property
    def plural(self) -> str:
        """The resource as kubectl names it, such as "deployments.apps"."""
        return f"{self.resource.plural}.{self.resource.group}".rstrip(".")

    def narrow_to(self, key: int) -> Collection:
        """Returns the part of the collection that is in the namespace of a key."""
        return self._replace(namespace=self.objects.namespace(key)) if self.is_namespaced else self

    def split(self) -> list[Collection]:
        """Returns a collection for each namespace of the run."""
        if not self.is_namespaced:
            return [self]
        return [self._replace(namespace=namespace) for namespace in self.objects.namespaces]

    def object_path(self, key: int) -> str:
        return f"{self.narrow_to(key).path}/{self.objects.name(key)}"

    async def read_list(
        self, query: Query, encoding: Encoding, *, page_size: int, server: int, retries: int = MAX_RETRIES
    ) -> Page:
        """Returns all pages of a list as one, with the revision of the first. Raises RequestError and DecodeError."""
        parameters = dict(query)
        if page_size:
            parameters["limit"] = page_size
        pages: list[Page] = []
        while not pages or pages[-1].continue_token:
            if pages:
                parameters.pop("resourceVersion", None)
                parameters["continue"] = pages[-1].continue_token
            body = await self.servers.request(
                "GET", self.path, parameters, accept=encoding.media_type, server=server, retries=retries
            )
            pages.append(encoding.decode_page(body))
        names = [name for page in pages for name in page.names]
        items = [item for page in pages for item in page.items]
        return Page(names, items, pages[0].revision, "")

    def select_ours(self, named_items: Iterable[tuple[str, bytes]]) -> list[tuple[int, bytes]]:
        """Returns the key and the item for each object of this run."""
        find_key = self.objects.find_key
        return [(key, item) for name, item in named_items if (key := find_key(name)) is not None]

    async def make_parser(self, encoding: Encoding) -> EventParser:
        """Returns a parser that knows what the server makes of our objects. Raises LoadError."""
        try:
            return EventParser(self.objects, encoding, await self.narrow_to(0).try_create(encoding))
        except DecodeError as error:
            raise LoadError(str(error)) from error

    async def try_create(self, encoding: Encoding) -> Object:
        """Returns the object that the server would store for key 0, without storing it. Raises RequestError, DecodeError."""
        obj = self.objects.build(0, 0)
        obj["metadata"]["name"] += "-dry-run"  # key 0 may exist already
        body = await self.servers.request("POST", self.path, {"dryRun": "All"}, obj, accept=encoding.media_type)
        return encoding.decode_object(body)


def collection_of(collections: Sequence[Collection], key: int) -> Collection:
    """Returns the collection with the kind of a key."""
    return collections[key % len(collections)]


def _new_pool(settings: Writers | Readers) -> asyncio.Semaphore:
    """Returns the limit on the requests in flight, which is also the limit on their HTTP/1.1 connections."""
    default = OPEN_LOOP_CONNECTIONS if settings.rate else settings.clients
    return asyncio.Semaphore(settings.conns or default)


class ObjectWriter:
    """Creates, updates and deletes the objects. `write` is the engine's `Write`.

    Another client may create an object with one of our names. So each update and each deletion has a precondition.

    Args:
        uids: The UID of each key's object. The writers of one worker share it.
        lineages: Gets (revision, origin, version) from the response to each create and update.
        retries: How often a write obeys Retry-After.
    """

    def __init__(
        self,
        context: DriverContext,
        collections: Sequence[Collection],
        settings: Writers,
        done: WriteDone,
        tasks: Tasks,
        uids: dict[int, str],
        lineages: list[tuple[int, int, int]],
        retries: int,
    ) -> None:
        self._lineages = lineages
        self._retries = retries
        self._uids = uids
        self._context = context
        self._collections = collections
        self._pool = _new_pool(settings)
        self._done = done
        self._tasks = tasks

    def write(self, ticket: int, verb: int, key: int, stamp: int, revision: int) -> None:
        self._tasks.start(self._write(ticket, verb, key, stamp, revision), "write")

    async def _write(self, ticket: int, verb: int, key: int, stamp: int, last_revision: int) -> None:
        try:
            async with self._pool:
                revision = await self._send(verb, key, stamp, last_revision, server=ticket)
        except DecodeError as error:
            self._done(ticket, 0, Failure(str(error)))
        except RequestError as error:
            self._done(ticket, 0, await self._explain(error, verb, key, server=ticket))
        else:
            self._done(ticket, revision, None)

    async def _send(self, verb: int, key: int, stamp: int, last_revision: int, server: int) -> int:
        """Returns the revision of the write, or 0 for a deletion, whose response does not reliably have it."""
        collection = collection_of(self._collections, key)
        servers, objects = collection.servers, collection.objects
        path = collection.object_path(key)
        # The UID is unknown only if another worker has preloaded the object. The resourceVersion 0 would match any.
        preconditions = (
            {"uid": self._uids[key]} if key in self._uids else {"resourceVersion": str(max(last_revision, 1))}
        )
        send = partial(servers.request, server=server, retries=self._retries)
        if verb == CREATE:
            body = await send("POST", collection.narrow_to(key).path, body=objects.build(key, stamp))
        elif verb == UPDATE:
            body = await send("PATCH", path, body=objects.build_patch(stamp, preconditions))
        else:
            options = {**DELETE_AT_ONCE, "preconditions": preconditions}
            body = await send("DELETE", path, body=options)
            if JSON.decode_object(body)["metadata"].get("finalizers"):
                await self._wait_until_gone(servers, path, server)
            return 0
        metadata = JSON.decode_object(body)["metadata"]
        self._uids[key] = str(metadata.get("uid"))
        revision = revision_of(metadata)
        self._lineages.append((revision, *find_lineage(metadata)))
        return revision

    async def _wait_until_gone(self, servers: Servers, path: str, server: int) -> None:
        """A deletion has its event only when the object's controllers have removed their finalizers."""
        try:
            async with asyncio.timeout(self._context.plan.timeout_s / 2):  # the engine gives up after the whole timeout
                while True:
                    await servers.request("GET", path, server=server)
                    await asyncio.sleep(DELETE_POLL_S)
        except TimeoutError:
            raise RequestError("the object's finalizers were not removed") from None
        except RequestError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise RequestError(str(error)) from error  # without a status: the deletion itself was not rejected

    async def _explain(self, error: RequestError, verb: int, key: int, server: int) -> Failure:
        # Without the object's name, equal errors are counted together.
        message = str(error).replace(collection_of(self._collections, key).objects.name(key), "…")
        # A patch with another UID is invalid, because it would change that field.
        has_other_uid = error.status == HTTPStatus.UNPROCESSABLE_ENTITY and "metadata.uid" in message
        if error.status == HTTPStatus.CONFLICT or has_other_uid:
            return await self._resolve_conflict(message, key, server)
        if verb != CREATE and error.status == HTTPStatus.NOT_FOUND:
            return Failure(message, may_be_applied=False, current_revision=0)
        is_rejected = error.is_unreachable or 400 <= error.status < 500
        return Failure(message, may_be_applied=not is_rejected, is_timeout=error.is_timeout)

    async def _resolve_conflict(self, message: str, key: int, server: int) -> Failure:
        """Reads the object that is in the way. The engine retries the write only if the failure has a revision."""
        collection = collection_of(self._collections, key)
        servers, objects = collection.servers, collection.objects
        try:
            async with self._pool:
                body = await servers.request("GET", collection.object_path(key), server=server)
            obj = JSON.decode_object(body)
        except (RequestError, DecodeError) as error:
            is_gone = isinstance(error, RequestError) and error.status == HTTPStatus.NOT_FOUND
            return Failure(message, may_be_applied=False, current_revision=0 if is_gone else None)
        if not objects.is_ours(obj):
            return Failure("an object of another client has the same name", may_be_applied=False)
        self._uids[key] = str(obj["metadata"].get("uid"))
        return Failure(message, may_be_applied=False, current_revision=1)


class ObjectReader:
    """Gets, lists or watches the objects. `read` is the engine's `Read`. A reader of lists needs a parser for each kind."""

    def __init__(
        self,
        collections: Sequence[Collection],
        settings: Readers,
        done: ReadDone,
        tasks: Tasks,
        parsers: Sequence[EventParser],
    ) -> None:
        self._parsers = parsers
        self._collections = collections
        self._settings = settings
        self._pool = _new_pool(settings)
        self._done = done
        self._tasks = tasks

    def read(self, ticket: int, key: int) -> None:
        self._tasks.start(self._read(ticket, key), "read")

    async def _read(self, ticket: int, key: int) -> None:
        try:
            async with self._pool:
                listed = await self._send(key, server=ticket)
        except DecodeError as error:
            self._done(ticket, Failure(str(error)), None)
        except RequestError as error:
            # As in etcd, the read of a key that does not exist at the moment is no error.
            is_absent = self._settings.request == "get" and error.status == HTTPStatus.NOT_FOUND
            self._done(ticket, None if is_absent else Failure(str(error), is_timeout=error.is_timeout), None)
        else:
            self._done(ticket, None, listed)

    async def _send(self, key: int, server: int) -> Listed | None:
        settings = self._settings
        collection = collection_of(self._collections, key)
        encoding = ENCODINGS[settings.encoding]
        query = {} if settings.consistent else {"resourceVersion": "0"}
        if settings.request == "get":
            path = collection.object_path(key)
            await collection.servers.request("GET", path, query, accept=encoding.media_type, server=server, retries=0)
            return None
        if settings.request == "watch":
            query |= {**collection.objects.selector("key", range(key, key + 1)), "watch": "true"}
            # As in client-go, a watch is open when its headers have arrived.
            watch, _ = await collection.servers.open_watch(
                collection.narrow_to(key).path,
                query,
                lambda events: None,
                accept=encoding.media_type,
                server=server,
                retries=0,
            )
            watch.close()
            return None
        parser = self._parsers[key % len(self._parsers)]
        page = await collection.read_list(query, encoding, page_size=settings.page_size, server=server, retries=0)
        items = collection.select_ours(zip(page.names, page.items, strict=True))
        return Listed(page.revision, items, parser.parse_item)
