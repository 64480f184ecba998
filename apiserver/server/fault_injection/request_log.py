"""The journal: records the requests to the API server, for the assertions of a test.

    requests.count(verb="create", resource="jobs")               # how many
    requests.filter(user_agent="my-operator")                    # which ones, the oldest first
    await requests.wait(verb="patch", resource="deployments")    # waits until there is one
    print(requests.tail())                                       # the last ones as a table

A request is in the journal as soon as its response begins. A request that got no response, because its client hung up or it timed
out, has status 0. The requests of the cluster's own scheduler, controllers and nodes do not displace those of others.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterable, Iterator
from typing import Any, Unpack

from apiserver.objects.meta import format_local_time, format_micro_time
from apiserver.server.fault_injection.contents import find_metadata, object_name
from apiserver.server.fault_injection.matching import Match, Matcher, is_own
from apiserver.server.http import Request, Response, Serve, decode_content
from apiserver.server.registry import Registry
from kvcluster.timing.clock import Clock

MAX_REQUESTS = 10_000
"""The number of requests that are kept, and as many of the cluster's own parts. Then the oldest is dropped."""
MAX_CONTENT_BYTES = 32 * 1024 * 1024
"""Size of the bodies that are kept. Then the oldest are dropped."""


class LoggedRequest:
    """A request and how it was answered.

    number       counts all requests
    time_s       time of arrival, in seconds since the epoch; duration_s: until the response began. Both by the cluster's clock
    verb, group, resource, subresource, namespace, name     as in roles; "" for a request that names no resource
    method, path, query, user, user_agent                   as sent; user: the name
    status       the HTTP status; 0: there was no response
    faults       the faults that applied to it, such as "fail 500"; for a watch also later ones
    """

    __slots__ = (
        "number", "time_s", "duration_s", "status", "method", "path", "query", "user", "user_agent", "info", "faults",
        "verb", "group", "resource", "namespace", "subresource", "_body", "_media_type", "_answer",
    )  # fmt: skip

    def __init__(
        self, number: int, time_s: float, duration_s: float, request: Request, response: Response | None
    ) -> None:
        self.number = number
        self.time_s = time_s
        self.duration_s = duration_s
        self.status = 0 if response is None else response.status
        self.method = request.method
        self.path = request.path
        self.query = request.query
        self.user = request.user.name
        self.user_agent = request.headers.get("user-agent", "")
        self.info = request.info
        self.verb, self.group, _, self.resource, self.namespace, _, self.subresource, *_ = request.info
        self.faults = request.faults
        self._media_type = request.headers.get("content-type", "")
        self._body: bytes | None = request.body
        # The object that was written. Usually the watch cache has the same bytes.
        is_write = response is not None and request.method != "GET" and response.status < 300
        self._answer: bytes | None = response.body if is_write and response is not None else b""

    @property
    def name(self) -> str:
        """For a create, the name in the body, or the name that the server has generated."""
        name = object_name(self.info, self.query, self._body or b"", self._media_type)
        return name if name or self.verb != "create" else str(self.written.get("name", ""))

    @property
    def program(self) -> str:
        """The user agent without version and system; the user's name if there is none."""
        return self.user_agent.partition("/")[0] or self.user

    def matches(self, matcher: Matcher) -> bool:
        """Whether a matcher selects this request."""
        return matcher.covers(self.info, self.user_agent, lambda: self.name)

    @property
    def written(self) -> dict[str, Any]:
        """The metadata of the object that a write has returned; {} for other requests, and if it is no longer kept."""
        return find_metadata(self._answer) if self._answer else {}

    @property
    def body(self) -> bytes:
        """The body as it was sent. Raises LookupError if it is no longer kept."""
        if self._body is None:
            raise LookupError(f"the journal has forgotten this body: it keeps {MAX_CONTENT_BYTES >> 20} MiB of them")
        return self._body

    def json(self) -> Any:
        """The body, decoded from JSON, YAML or protobuf. Raises LookupError, and ValueError for a body in another format."""
        return decode_content(self.body, self._media_type)

    @property
    def kept_bytes(self) -> int:
        """Size of the bodies that are kept."""
        return len(self._body or b"") + len(self._answer or b"")

    def forget_bodies(self) -> None:
        """Frees the memory of the bodies. `body` and `json` raise LookupError then."""
        self._body = self._answer = None

    @property
    def cells(self) -> tuple[str, ...]:
        """The request's row in `Journal.tail`. It contains nothing from the bodies, which may be secret."""
        resource = f"{self.resource}/{self.subresource}" if self.subresource else self.resource
        name = f"{self.namespace}/{self.name}" if self.namespace else self.name
        return (
            format_local_time(self.time_s)[11:], self.program, self.verb, resource or self.path, name,
            str(self.status or "none"), ", ".join(self.faults),
        )  # fmt: skip

    def __repr__(self) -> str:
        """A line of an access log."""
        query = "&".join(f"{name}={value}" for name, value in self.query.items())
        address = f"{self.path}?{query}" if query else self.path
        agent = self.user_agent or "-"
        status = self.status or "no response"
        return (
            f'{format_micro_time(self.time_s)} {self.user} "{self.method} {address}" {status} '
            f'{self.duration_s * 1000:.0f}ms "{agent}"'
        )


class Journal:
    """An Interceptor. registry: the server's. size: the number of requests that are kept."""

    def __init__(self, registry: Registry, clock: Clock, size: int = MAX_REQUESTS) -> None:
        self._registry = registry
        self._clock = clock
        self._number = 0
        self._waiting: dict[int, tuple[float, Request]] = {}  # without a response yet, with their time of arrival
        self._requests: deque[LoggedRequest] = deque(maxlen=size)
        self._own: deque[LoggedRequest] = deque(maxlen=size)
        self._with_bodies: deque[LoggedRequest] = deque()
        self._kept_bytes = 0
        self._has_grown = asyncio.Event()

    async def __call__(self, request: Request, serve: Serve) -> Response:
        clock = self._clock
        number = self._number
        time_s = clock.now_s()
        began_s = clock.monotonic_s()
        self._number += 1
        self._waiting[number] = time_s, request
        response = None
        try:
            response = await serve(request)
            return response
        finally:
            del self._waiting[number]
            self._add(LoggedRequest(number, time_s, clock.monotonic_s() - began_s, request, response))

    def _add(self, logged: LoggedRequest) -> None:
        (self._own if is_own(logged.user_agent) else self._requests).append(logged)
        size = logged.kept_bytes
        if size:
            self._with_bodies.append(logged)
            self._kept_bytes += size
            while self._kept_bytes > MAX_CONTENT_BYTES:
                oldest = self._with_bodies.popleft()
                self._kept_bytes -= oldest.kept_bytes
                oldest.forget_bodies()
        self._has_grown.set()  # wakes those who wait now
        self._has_grown.clear()

    # ---- queries ----

    def __iter__(self) -> Iterator[LoggedRequest]:
        """The oldest first, without those of the cluster's own parts."""
        return iter(_in_order(self._requests))

    def __len__(self) -> int:
        return len(self._requests)

    def filter(self, **match: Unpack[Match]) -> list[LoggedRequest]:
        """The requests that match, the oldest first. Raises ValueError for an unknown verb or resource."""
        return self._find(Matcher(self._registry.catalog, **match))

    def _find(self, matcher: Matcher) -> list[LoggedRequest]:
        return [each for each in _in_order((*self._requests, *self._own)) if each.matches(matcher)]

    def count(self, **match: Unpack[Match]) -> int:
        """The number of requests that match. Raises ValueError for an unknown verb or resource."""
        return len(self.filter(**match))

    def __str__(self) -> str:
        return self.tail()

    def tail(self, count: int = 20, **match: Unpack[Match]) -> str:
        """The last requests that match, at most `count`, as a table. Status "none": there is no response, or not yet."""
        matcher = Matcher(self._registry.catalog, **match)
        waiting = [LoggedRequest(number, time_s, 0.0, each, None) for number, (time_s, each) in self._waiting.items()]
        found = _in_order([*self._find(matcher), *(each for each in waiting if each.matches(matcher))])[-count:]
        rows = [("TIME", "CLIENT", "VERB", "RESOURCE", "NAME", "STATUS", "FAULT"), *(each.cells for each in found)]
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        return "\n".join("  ".join(map(str.ljust, row, widths)).rstrip() for row in rows)

    async def wait(self, count: int = 1, timeout_s: float = 10.0, **match: Unpack[Match]) -> list[LoggedRequest]:
        """Waits until `count` requests match, and returns all that do. Those that came before the call count, too.

        timeout_s: in real time. Raises TimeoutError, which lists the last requests.
        """
        matcher = Matcher(self._registry.catalog, **match)
        try:
            async with asyncio.timeout(timeout_s):
                while len(found := self._find(matcher)) < count:
                    await self._has_grown.wait()
        except TimeoutError:
            raise TimeoutError(
                f"{len(found)} of {count} requests came within {timeout_s:g} s ({matcher.text}). The last of all clients:"
                f"\n{self.tail(5)}"
            ) from None
        return found

    def clear(self) -> None:
        """Forgets all requests."""
        self._requests.clear()
        self._own.clear()
        self._with_bodies.clear()
        self._kept_bytes = 0


def _in_order(requests: Iterable[LoggedRequest]) -> list[LoggedRequest]:
    """Sorts requests by arrival. They are kept in the order of their responses."""
    return sorted(requests, key=lambda logged: logged.number)
