"""Serves the API server's record of past writes: object history and authors.

GET /kvcluster/history?object=pod/web    the changes of an object (history.py); `namespace` defaults to "default"
GET /kvcluster/authors?after=1234        the authors of the recent writes after a store revision (authors.py):
                                         {"first": 17, "writes": {"1235": {"time": SECONDS, "user": …,
                                         "user_agent": …, "manager": …}}}
                                         first: the oldest recorded revision, or 0 if there is none
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from apiserver.client import Client, discover, split_reference
from apiserver.errors import bad_request, method_not_allowed
from apiserver.features import using_features
from apiserver.objects.meta import encode
from apiserver.server.http import Extension, Request, Response, Serve
from apiserver.server.registry import Registry
from kvcluster.client import Client as KvClient

if TYPE_CHECKING:
    from apiserver.diagnosis.history import History

PREFIX = "/kvcluster/"


class Records:
    """The history of an API server's writes. `connect` returns a client of the server, which may not be started yet."""

    def __init__(self, registry: Registry, store: KvClient, connect: Callable[[], Client]) -> None:
        self._registry = registry
        self._store = store
        self._connect = connect
        self._begin = 0

    async def begin(self) -> None:
        """Starts the history at the current revision."""
        self._begin = (await self._store.get(b"\0")).revision

    async def history(self, reference: str = "", namespace: str = "default") -> History:
        """Returns the history of an object such as "pods/web-0"; with "", of all objects but Events and Leases.

        Raises ValueError for an unknown resource.
        """
        from apiserver.diagnosis.history import build_history, read_events  # noqa: PLC0415 - few tests ask for it

        registry, storage_key = self._registry, b""
        if reference:
            type_name, name = split_reference(reference)
            resource = (await discover(self._connect())).resolve(type_name)
            scope = namespace if resource.namespaced else None
            served = registry.catalog.find(*resource.name)
            assert served is not None
            storage_key = "/".join(filter(None, (served.storage_prefix, scope, name))).encode()
        events = await read_events(self._store, self._begin, storage_key)
        with using_features(registry.features):
            return build_history(events, registry.writers, registry.catalog, storage_key)

    def authors(self, after: int) -> dict[str, Any]:
        writers = self._registry.writers
        writes = {
            str(revision): {
                "time": time_s,
                "user": writer.user,
                "user_agent": writer.user_agent,
                "manager": writer.manager,
            }
            for revision, (time_s, writer) in writers.writes_after(after)
        }
        return {"first": writers.first, "writes": writes}

    def with_fallback(self, fallback: Extension) -> Extension:
        """Returns an extension that handles these two endpoints, and delegates other requests to `fallback`."""

        async def handle(request: Request, serve: Serve) -> Response | None:
            endpoint, query = request.path.removeprefix(PREFIX), request.query
            if endpoint not in ("history", "authors"):
                return await fallback(request, serve)
            if request.method != "GET":
                raise method_not_allowed()
            result: dict[str, Any]
            try:
                if endpoint == "authors":
                    result = self.authors(int(query.get("after", 0)))
                else:
                    history = await self.history(query["object"], query.get("namespace", "default"))
                    result = {"changes": [change._asdict() for change in history]}
            except (KeyError, ValueError) as error:
                raise bad_request(f"expected ?object=pod/web or ?after=1234: {error}") from None
            return Response(200, {"Content-Type": "application/json"}, encode(result))

        return handle
