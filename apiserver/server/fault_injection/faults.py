"""Makes requests fail, wait or break. Each fault selects requests by verb, resource, name or client.

    faults.fail(verb="create", resource="jobs", status=500, times=2)
    with faults.delay(5, user_agent="my-operator"):
        ...

matching.py describes how requests are selected, rules.py how long a rule lasts. If several rules apply to a request, the oldest
comes first. It either delays the request and passes it on to the next one, or responds itself.
"""

from __future__ import annotations

from functools import partial
from random import Random
from typing import Unpack

from apiserver.errors import StatusError
from apiserver.server.fault_injection.contents import read_body
from apiserver.server.fault_injection.rejections import build_rejection
from apiserver.server.fault_injection.rules import Act, Chance, FaultRule, RequestRule, TimerClock
from apiserver.server.fault_injection.streams import CutBody
from apiserver.server.fault_injection.watches import WatchFaults, WatchMatch
from apiserver.server.http import Request, Response, Serve, error_response
from apiserver.server.registry import Registry


class Faults:
    """An Interceptor. registry: the server's. clock: measures delays. seed: for `probability`."""

    def __init__(self, registry: Registry, clock: TimerClock, seed: int = 0) -> None:
        self._registry = registry
        self._clock = clock
        self._random = Random(seed)
        self._rules: tuple[RequestRule, ...] = ()
        self._watches = WatchFaults(registry, clock)

    @property
    def are_active(self) -> bool:
        """Whether there are any for requests."""
        return bool(self._rules)

    async def __call__(self, request: Request, serve: Serve) -> Response:
        response = await (self._pass(request, serve, self._rules) if self._rules else serve(request))
        return self._watches.follow(request, response) if request.info.verb == "watch" else response

    async def _pass(self, request: Request, serve: Serve, rules: tuple[RequestRule, ...]) -> Response:
        """Passes the request to the first rule that applies; the rule may pass it on to the rules after it."""
        try:
            for place, rule in enumerate(rules, 1):
                if await rule.try_match(request):
                    return await rule.answer(request, partial(self._pass, serve=serve, rules=rules[place:]))
        except StatusError as error:  # the body cannot be read
            return error_response(error, request.headers.get("accept", ""))
        return await serve(request)

    def _add(self, title: str, act: Act, requests: Chance) -> FaultRule:
        rule = RequestRule(title, act, self._forget, self._random, self._registry.catalog, **requests)
        self._rules = (*self._rules, rule)
        return rule

    def _forget(self, rule: FaultRule) -> None:
        self._rules = tuple(each for each in self._rules if each is not rule)

    # ---- the faults ----

    def fail(
        self,
        status: int = 500,
        *,
        reason: str = "",
        message: str = "",
        retry_after: int | None = None,
        **requests: Unpack[Chance],
    ) -> FaultRule:
        """The server responds with an error and does nothing else.

        status: of HTTP, such as 409 or 503. reason, message: by default as Kubernetes sends them. retry_after: seconds after
        which the client may try again. Raises ValueError for a wrong argument, as all faults do.
        """
        make_error = build_rejection(status, reason, message, retry_after)

        async def act(rule: RequestRule, request: Request, serve: Serve) -> Response:
            await read_body(request)
            return error_response(make_error(request, self._registry.catalog), request.headers.get("accept", ""))

        return self._add(f"fail {status}", act, requests)

    def delay(self, seconds: float, **requests: Unpack[Chance]) -> FaultRule:
        """The server begins to serve the request later; at the latest when the rule ends."""
        _check_delay(seconds)

        async def act(rule: RequestRule, request: Request, serve: Serve) -> Response:
            await rule.hold(self._clock, seconds)
            return await serve(request)

        return self._add(f"delay {seconds:g}", act, requests)

    def hang(self, **requests: Unpack[Chance]) -> FaultRule:
        """The server begins to serve the request when the rule ends. After a minute of real time, it answers with 504."""

        async def act(rule: RequestRule, request: Request, serve: Serve) -> Response:
            await rule.hold(self._clock)
            return await serve(request)

        return self._add("hang", act, requests)

    def cut(self, **requests: Unpack[Chance]) -> FaultRule:
        """The server does what it was asked for, but the connection breaks in the middle of the response."""

        async def act(rule: RequestRule, request: Request, serve: Serve) -> Response:
            response = await serve(request)
            return response._replace(body=b"", rest=b"", stream=CutBody(response))

        return self._add("cut", act, requests)

    # ---- faults of watches ----

    def drop_watches(self, **watches: Unpack[WatchMatch]) -> FaultRule:
        """Cuts the connections of the watches that are running."""
        return self._watches.drop(**watches)

    async def expire_watches(self, **watches: Unpack[WatchMatch]) -> FaultRule:
        """Makes every resourceVersion up to now too old: running watches end with 410, and new ones that begin there fail.

        A client has to list again. Until the rule ends, the old versions stay expired.
        """
        return await self._watches.expire(**watches)

    def delay_watches(self, seconds: float, **watches: Unpack[WatchMatch]) -> FaultRule:
        """Watches get each event this much later. Events that are still delayed when the rule ends are sent at once."""
        _check_delay(seconds)
        return self._watches.hold(f"delay_watches {seconds:g}", seconds, **watches)

    def hold_events(self, **watches: Unpack[WatchMatch]) -> FaultRule:
        """Watches get no events until the rule ends; then they get all of them, in order."""
        return self._watches.hold("hold_events", None, **watches)

    def clear(self) -> None:
        """Ends all rules."""
        for rule in self._rules:
            rule.end()
        self._watches.clear()

    def reject(self) -> None:
        """Ends all rules. Waiting requests get an error, because they could change the state of the next test."""
        for rule in self._rules:
            rule.reject()
        self._watches.clear()


def _check_delay(seconds: float) -> None:
    if seconds <= 0:
        raise ValueError(f"seconds {seconds!r}: a delay must be longer than 0")
