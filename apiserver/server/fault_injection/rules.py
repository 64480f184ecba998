"""Fault rules: each applies a fault to matching requests until it ends.

with faults.fail(verb="create", resource="jobs"):   # until the block exits
    ...
faults.fail(verb="list", times=2)                   # until two requests have failed
rule = faults.delay(5)                              # until rule.end() or faults.clear()
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from random import Random
from typing import Self, Unpack

from apiserver.errors import service_unavailable
from apiserver.objects.kinds import Catalog
from apiserver.server.fault_injection.contents import read_body
from apiserver.server.fault_injection.matching import Match, RequestMatcher
from apiserver.server.http import Request, Response, Serve
from kvcluster.timing.timers import TimerClock


class FaultMatch(Match, total=False):
    """Keyword arguments that select the requests into which a fault is injected, and how often.

    By default all requests match, except those of the cluster's own components. `*` is a wildcard in every string
    field.
    """

    nth: int
    """Applies the fault only to the nth matching request; 1 is the first."""
    times: int
    """Applies the fault to this many requests, and then ends the rule."""
    probability: float
    """Applies the fault to each matching request with this probability, above 0 and up to 1."""


class FaultRule:
    """An injected fault. It ends when its `with` block exits, when `end` is called, or after `times` requests.

    Attributes:
        hits: The number of requests that the rule has applied to; for delayed watches, the number of events.
        is_over: Whether the rule has ended.
        trigger: The rule for the request that starts this fault; None if the fault starts at once.
    """

    def __init__(self, title: str, matcher: RequestMatcher, on_end: Callable[[FaultRule], object]) -> None:
        self.hits = 0
        self.is_over = False
        self.trigger: FaultRule | None = None
        self.title = title
        self.matcher = matcher
        self._on_end = on_end
        self._was_hit = asyncio.Event()

    def hit(self, count: int = 1) -> None:
        self.hits += count
        self._was_hit.set()  # wakes the current waiters
        self._was_hit.clear()

    async def wait(self, hits: int = 1, timeout_s: float = 10.0) -> None:
        """Waits until the rule has been applied, for example until a request hangs.

        Args:
            hits: The number of hits to wait for, counted from the start of the rule.
            timeout_s: The timeout, in seconds of real time.

        Raises:
            TimeoutError: The rule had too few hits within the timeout.
        """
        try:
            async with asyncio.timeout(timeout_s):
                while self.hits < hits:
                    await self._was_hit.wait()
        except TimeoutError:
            raise TimeoutError(f"{self} did not reach {hits} hits within {timeout_s:g} s") from None

    def end(self) -> None:
        """Ends the fault, and releases the requests or events that it holds. This method is idempotent."""
        if not self.is_over:
            self.is_over = True
            if self.trigger is not None:
                self.trigger.end()
            self._on_end(self)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    def __repr__(self) -> str:
        state = "over" if self.is_over else "active"
        return f"<{self.title}({self.matcher.description}): {state}, {self.hits} hits>"


FaultAction = Callable[["RequestRule", Request, Serve], Awaitable[Response]]


class RequestRule(FaultRule):
    """A fault rule for single requests. `nth`, `times`, `probability` and `match` are the fields of `FaultMatch`.

    Args:
        title: Names the fault in the request log and in messages.
        action: Produces the response.
        on_end: Called when the rule ends.
        random: The source of randomness for `probability`.
        catalog: The served resources.

    Raises:
        ValueError: An argument is invalid.
    """

    def __init__(
        self,
        title: str,
        action: FaultAction,
        on_end: Callable[[FaultRule], object],
        random: Random,
        catalog: Catalog,
        *,
        nth: int | None = None,
        times: int | None = None,
        probability: float = 1.0,
        **match: Unpack[Match],
    ) -> None:
        for field, number in (("nth", nth), ("times", times)):
            if number is not None and (not isinstance(number, int) or number < 1):
                raise ValueError(f"{field} {number!r}: it must be a whole number, at least 1")
        if nth is not None and times is not None:
            raise ValueError("nth selects a single request: omit times")
        if not 0 < probability <= 1:
            raise ValueError(f"probability {probability!r}: it must be above 0 and at most 1")
        super().__init__(title, RequestMatcher(catalog, **match), on_end)
        self._action = action
        self._random = random
        self._nth = nth
        self._limit = 1 if nth is not None else times
        self._probability = probability
        self._matched = 0
        self._in_flight = 0
        self._held: dict[asyncio.Future[None], None] = {}

    async def try_match(self, request: Request) -> bool:
        """Returns whether the rule applies to this request; if so, call `respond`.

        Raises StatusError if the body is too large.
        """
        if self.matcher.needs_object_name and request.info.verb == "create":
            await read_body(request)
        if self.is_over or self._is_exhausted:
            return False
        if not self.matcher.covers_request(request):
            return False
        self._matched += 1
        if self._nth is not None and self._matched != self._nth:
            return False
        if self._probability < 1 and self._random.random() >= self._probability:
            return False
        self.hit()
        request.faults.append(self.title)
        return True

    @property
    def _is_exhausted(self) -> bool:
        return self._limit is not None and self.hits >= self._limit

    async def respond(self, request: Request, serve: Serve) -> Response:
        self._in_flight += 1
        try:
            return await self._action(self, request, serve)
        finally:
            self._in_flight -= 1
            if self._is_exhausted and not self._in_flight:
                self.end()

    async def hold(self, clock: TimerClock, seconds: float | None = None) -> None:
        """Waits until the rule ends, but at most `seconds`."""
        if self.is_over:
            return
        released: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._held[released] = None
        timer = None if seconds is None else clock.call_later(seconds, lambda: _release(released))
        try:
            await released
        finally:
            self._held.pop(released, None)
            if timer is not None:
                timer.cancel()

    def end(self) -> None:
        super().end()
        for released in self._held:
            _release(released)

    def reject(self) -> None:
        """Ends the rule. Waiting requests get status 503 instead of being served."""
        for released in self._held:
            if not released.done():
                released.set_exception(service_unavailable("the server is shutting down"))
        self.end()


def _release(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)
