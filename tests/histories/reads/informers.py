"""The informers: they list in each way, break off after any event, resume on either server, and record what they get."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Sequence
from contextlib import suppress
from http import HTTPStatus
from random import Random

from apiserver.client import ServerUnreachableError, Transport
from tests.histories.history import Object, Problem, Violation
from tests.histories.reads.history import (
    ADDED,
    BOOKMARK,
    COLORS,
    LABEL,
    Event,
    Item,
    ListKind,
    Resource,
    Selector,
    Session,
    Watch,
    item_of,
)

BREAK_SHARE = 0.3
"""The share of events after which an informer breaks off. Most watches then have a few events."""
RELIST_SHARE = 0.3
"""The share of watches after which an informer starts over, with another selector and another kind of list."""
PAUSES_S = (0.0, 0.01, 0.3, 3.0)
"""The waits before a request: from none, to one that leaves a backlog and may span a fault."""
TIMEOUTS_S = (3, 8, 100)
"""The timeouts of watches. A bookmark comes 2 s before the timeout, and once a minute."""
AGES = (0, 0, 1, 5, 30)
"""By how many revisions the resourceVersion of NotOlderThan and Exact is behind the store."""
PAGE_SIZE = 2


class Informer:
    """An informer of one resource. `newest_revision` returns the newest revision that the store is known to have.

    Attributes:
        sessions: What it received. The last session is its current state.
        violations: The errors that it should not have received.
        is_restless: Whether it breaks off and starts over without a reason. A new list would hide a stale state.
        is_watching: Whether the last session has an open watch.
    """

    def __init__(
        self, resource: Resource, transports: Sequence[Transport], newest_revision: Callable[[], int], random: Random
    ) -> None:
        self.resource = resource
        self.sessions: list[Session] = []
        self.violations: list[Violation] = []
        self.is_restless = True
        self.is_watching = False
        self._transports = transports
        self._newest_revision = newest_revision
        self._random = random

    async def run(self) -> None:
        """Lists and watches until cancelled."""
        while True:
            await self._pause()
            session = self._choose_session()
            with suppress(ServerUnreachableError):
                if session.kind is ListKind.WATCH_LIST:
                    await self.watch(session, session.server)
                else:
                    await self.read_list(session)
            while self._should_resume(session):
                await self._pause()
                with suppress(ServerUnreachableError):
                    await self.watch(session, self._choose_server())

    async def _pause(self) -> None:
        await asyncio.sleep(self._random.choice(PAUSES_S))

    def _choose_server(self) -> int:
        return self._random.randrange(len(self._transports))

    def _gives_up(self, share: float) -> bool:
        return self.is_restless and self._random.random() < share

    def _should_resume(self, session: Session) -> bool:
        if not session.revisions:
            return False
        if not session.watches:
            return True
        return session.watches[-1].error != HTTPStatus.GONE and not self._gives_up(RELIST_SHARE)

    def _choose_session(self) -> Session:
        resource, choose = self.resource, self._random.choice
        selector = Selector(
            namespace=choose(("", choose(("", *resource.namespaces)))),
            label=choose(("", choose(COLORS))) if resource.has_label else "",
            field=choose(("", choose(COLORS))) if resource.field else "",
        )
        kind = choose(list(ListKind))
        required = self._newest_revision()
        if kind is ListKind.ANY:
            required = 0
        elif kind in (ListKind.NOT_OLDER_THAN, ListKind.EXACT):
            required = max(required - choose(AGES), 1)
        return Session(resource, selector, kind, self._choose_server(), required)

    def _query(self, selector: Selector) -> dict[str, str]:
        query = {}
        if selector.label:
            query["labelSelector"] = self._select(LABEL, selector.label)
        if selector.field:
            query["fieldSelector"] = f"{self.resource.field}={selector.field}"
        return query

    def _select(self, label: str, color: str) -> str:
        """Returns one of two equivalent label selectors. Only the first can use an index of the watch cache."""
        (other,) = set(COLORS) - {color}
        return self._random.choice((f"{label}={color}", f"{label},{label}!={other}"))

    def _item(self, obj: Object) -> Item:
        return item_of(self.resource, obj, int(obj["metadata"]["resourceVersion"]))

    async def read_list(self, session: Session) -> None:
        """Fills the session and records it, unless a page fails."""
        path, query = self.resource.path(session.selector.namespace), self._query(session.selector)
        match session.kind:
            case ListKind.PAGED:
                query.update(limit=str(PAGE_SIZE))
            case ListKind.ANY:
                query.update(resourceVersion="0")
            case ListKind.NOT_OLDER_THAN:
                query.update(resourceVersion=str(session.required), resourceVersionMatch="NotOlderThan")
            case ListKind.EXACT:
                query.update(resourceVersion=str(session.required), resourceVersionMatch="Exact")

        server = session.server
        revisions: list[int] = []
        while True:
            response = await self._transports[server].request("GET", path, query=list(query.items()))
            if response.status == HTTPStatus.GONE and session.kind is not ListKind.EXACT and not revisions:
                self.violations.append(Violation(Problem.EXPIRED_LIST, (session, response.body)))
            if response.status != HTTPStatus.OK:
                return
            page = json.loads(response.body)
            revisions.append(int(page["metadata"]["resourceVersion"]))
            session.items += map(self._item, page["items"])
            if not page["metadata"].get("continue"):
                break
            query["continue"] = page["metadata"]["continue"]
            server = self._choose_server()
            await self._pause()
        session.revisions = revisions
        self.sessions.append(session)

    async def watch(self, session: Session, server: int) -> None:
        """Adds a watch to the session. For a session without a list, that is a watch-list."""
        path, query = self.resource.path(session.selector.namespace), self._query(session.selector)
        query.update(watch="true", allowWatchBookmarks="true", timeoutSeconds=str(self._random.choice(TIMEOUTS_S)))
        if session.revisions:
            watch = Watch(server, session.position)
            query.update(resourceVersion=str(watch.after))
        else:
            watch = Watch(server, 0)
            query.update(sendInitialEvents="true", resourceVersionMatch="NotOlderThan")

        stream = await self._transports[server].stream("GET", path, query=list(query.items()))
        try:
            if stream.status != HTTPStatus.OK:
                return
            session.watches.append(watch)
            self.is_watching = bool(session.revisions)
            async for line in stream:
                message = json.loads(line)
                if message["type"] == "ERROR":
                    watch.error = message["object"]["code"]
                    return
                event = Event(message["type"], self._item(message["object"]))
                if session.revisions:
                    watch.events.append(event)
                    if self._gives_up(BREAK_SHARE):
                        return
                elif event.type == ADDED:
                    session.items.append(event.item)
                elif event.type == BOOKMARK:
                    session.revisions = [event.item.revision]
                    self.sessions.append(session)
                    self.is_watching = True
                else:
                    self.violations.append(Violation(Problem.WRONG_LIST, (session, f"got {event} before its end")))
                    return
        finally:
            self.is_watching = False
            await stream.close()
