"""Fault injection for API requests: errors, latency, hangs and broken connections.

    faults.fail(verb="create", resource="jobs", status=500, times=2)
    with faults.delay(5, user_agent="my-operator"):
        ...

Each fault selects requests by verb, resource, name or client (matching.py); rules.py describes how long a rule lasts.
If several rules match a request, the oldest runs first. It either delays the request and passes it on to the next rule,
or responds itself.
"""

from __future__ import annotations

import asyncio
from functools import partial
from random import Random
from typing import Unpack

from apiserver.errors import StatusError
from apiserver.server.fault_injection.contents import read_body
from apiserver.server.fault_injection.rejections import build_rejection
from apiserver.server.fault_injection.rules import FaultAction, FaultMatch, FaultRule, RequestRule
from apiserver.server.fault_injection.streams import CutBody, lost_response
from apiserver.server.fault_injection.watches import WatchFaults, WatchMatch
from apiserver.server.http import Request, Response, Serve, error_response
from apiserver.server.registry import Registry
from kvcluster.timing.timers import TimerClock


class ApiFaults:
    """An Interceptor that injects faults into the requests to one API server.

    Args:
        registry: The server's registry.
        clock: The clock that times delays.
        seed: The random seed for faults with a `probability`.
    """

    def __init__(self, registry: Registry, clock: TimerClock, seed: int = 0) -> None:
        self._registry = registry
        self._clock = clock
        self._random = Random(seed)
        self._rules: tuple[RequestRule, ...] = ()
        self._fences: dict[FaultRule, asyncio.Event] = {}  # with an event that is set when the rule ends
        self._fenced: dict[str, FaultRule] = {}  # by user
        self.watches = WatchFaults(registry, clock)

    @property
    def are_active(self) -> bool:
        """Whether any fault rule for requests is active. Watch faults do not count."""
        return bool(self._rules)

    async def __call__(self, request: Request, serve: Serve) -> Response:
        if self._fenced and (fence := self._fenced.get(request.user.name)) is not None:
            request.faults.append("fenced")
            return lost_response(Response(0, {}), self._fences[fence])
        if request.info.verb == "list":
            serve = partial(self.watches.serve_list, serve=serve)
        response = await (self._dispatch(request, serve, self._rules) if self._rules else serve(request))
        is_watch = request.info.verb == "watch" and not response.is_lost
        return self.watches.wrap_response(request, response) if is_watch else response

    async def _dispatch(self, request: Request, serve: Serve, rules: tuple[RequestRule, ...]) -> Response:
        """Passes the request to the first rule that applies; the rule may pass it on to the rules after it."""
        try:
            for index, rule in enumerate(rules, 1):
                if await rule.try_match(request):
                    return await rule.respond(request, partial(self._dispatch, serve=serve, rules=rules[index:]))
        except StatusError as error:  # the body cannot be read
            return error_response(error, request.headers.get("accept", ""))
        return await serve(request)

    def _add(self, title: str, action: FaultAction, requests: FaultMatch) -> FaultRule:
        rule = RequestRule(title, action, self._remove_rule, self._random, self._registry.catalog, **requests)
        self._rules = (*self._rules, rule)
        return rule

    def _remove_rule(self, rule: FaultRule) -> None:
        self._rules = tuple(other for other in self._rules if other is not rule)

    def _add_trigger(self, title: str, action: FaultAction, requests: FaultMatch) -> FaultRule:
        """Adds a rule for the one request that starts a longer fault: the first that matches, or the `nth`."""
        if "times" in requests:
            raise ValueError(f"{title} is triggered by a single request: omit times")
        return self._add(title, action, requests if "nth" in requests else {**requests, "times": 1})

    # ---- request faults ----

    def fail(
        self,
        status: int = 500,
        *,
        reason: str = "",
        message: str = "",
        retry_after: int | None = None,
        **requests: Unpack[FaultMatch],
    ) -> FaultRule:
        """Makes matching requests fail with an error response, without serving them.

        Use it to test retries, backoff and the handling of conflicts.

        Args:
            status: The HTTP status code, such as 409 or 503.
            reason: The reason in the Status object. By default, the one that Kubernetes sends.
            message: The message in the Status object. By default, the one that Kubernetes sends.
            retry_after: The Retry-After header, in seconds.
            **requests: The `FaultMatch` fields, which select the requests.

        Returns:
            The active rule. Use it as a context manager, or call its `end`.

        Raises:
            ValueError: An argument is invalid.
        """
        make_error = build_rejection(status, reason, message, retry_after)

        async def action(rule: RequestRule, request: Request, serve: Serve) -> Response:
            await read_body(request)
            return error_response(make_error(request, self._registry.catalog), request.headers.get("accept", ""))

        return self._add(f"fail {status}", action, requests)

    def delay(self, seconds: float, **requests: Unpack[FaultMatch]) -> FaultRule:
        """Delays matching requests before they are served, at most until the rule ends.

        Use it to test a client against a slow server.

        Args:
            seconds: The delay, in seconds of the cluster's clock.
            **requests: The `FaultMatch` fields, which select the requests.

        Returns:
            The active rule. Use it as a context manager, or call its `end`.

        Raises:
            ValueError: An argument is invalid.
        """
        _check_delay(seconds)

        async def action(rule: RequestRule, request: Request, serve: Serve) -> Response:
            await rule.hold(self._clock, seconds)
            return await serve(request)

        return self._add(f"delay {seconds:g}", action, requests)

    def hang(self, **requests: Unpack[FaultMatch]) -> FaultRule:
        """Blocks matching requests until the rule ends, and then serves them.

        Use it to test client timeouts, or to force a race. After a minute of real time, the server responds with 504.

        Args:
            **requests: The `FaultMatch` fields, which select the requests.

        Returns:
            The active rule. Use it as a context manager, or call its `end`.

        Raises:
            ValueError: An argument is invalid.
        """

        async def action(rule: RequestRule, request: Request, serve: Serve) -> Response:
            await rule.hold(self._clock)
            return await serve(request)

        return self._add("hang", action, requests)

    def cut(self, **requests: Unpack[FaultMatch]) -> FaultRule:
        """Serves matching requests, but breaks the connection in the middle of the response.

        Use it to test that retries are idempotent: the write takes effect, but the client does not learn that.

        Args:
            **requests: The `FaultMatch` fields, which select the requests.

        Returns:
            The active rule. Use it as a context manager, or call its `end`.

        Raises:
            ValueError: An argument is invalid.
        """

        async def action(rule: RequestRule, request: Request, serve: Serve) -> Response:
            response = await serve(request)
            return response._replace(body=b"", rest=b"", stream=CutBody(response))

        return self._add("cut", action, requests)

    def lose_response(self, **requests: Unpack[FaultMatch]) -> FaultRule:
        """Serves matching requests, but breaks the connection before any byte of the response is sent.

        Use it to test that retries are idempotent. Unlike with `cut`, the client does not even see the status code.

        Args:
            **requests: The `FaultMatch` fields, which select the requests.

        Returns:
            The active rule. Use it as a context manager, or call its `end`.

        Raises:
            ValueError: An argument is invalid.
        """

        async def action(rule: RequestRule, request: Request, serve: Serve) -> Response:
            return lost_response(await serve(request))

        return self._add("lose_response", action, requests)

    def fence(self, **requests: Unpack[FaultMatch]) -> FaultRule:
        """Serves one request without responding, and then blocks all further requests from its user.

        Use it to test a crash at an exact point: wait for the rule, and then kill the client. To the cluster, the client
        has died right after this request, however long the kill takes. Its requests hang until the rule ends; then their
        connections break, and they are never served. Requests that were already being served are completed.

        Args:
            **requests: The `FaultMatch` fields, which select the request: the first that matches, or the `nth`. `user`
                is required. If it has a wildcard, only the user of that request is fenced.

        Returns:
            The active rule, which has one hit once the request has been served. Use it as a context manager, or call
            its `end`.

        Raises:
            ValueError: An argument is invalid.
        """
        if not requests.get("user"):
            raise ValueError("fence needs user=: the name with which the client authenticates")
        ended = asyncio.Event()

        async def action(trigger: RequestRule, request: Request, serve: Serve) -> Response:
            self._fenced[request.user.name] = fence
            try:
                return lost_response(await serve(request), ended)
            finally:
                fence.hit()

        trigger = self._add_trigger("fence", action, requests)
        fence = FaultRule("fence", trigger.matcher, self._remove_fence)
        fence.trigger = trigger
        self._fences[fence] = ended
        return fence

    def _remove_fence(self, fence: FaultRule) -> None:
        self._fenced = {user: other for user, other in self._fenced.items() if other is not fence}
        self._fences.pop(fence).set()

    # ---- watch faults ----

    def drop_watches(self, **watches: Unpack[WatchMatch]) -> FaultRule:
        """Breaks the connections of the matching watches that are open now.

        Use it to test that a client reconnects and resumes its watch.

        Args:
            **watches: The `WatchMatch` fields, which select the watches.

        Returns:
            The rule, which has already ended. Its `hits` is the number of dropped watches.

        Raises:
            ValueError: An argument is invalid.
        """
        return self.watches.drop(**watches)

    async def expire_watches(self, **watches: Unpack[WatchMatch]) -> FaultRule:
        """Expires every resourceVersion up to now for matching watches, as a compaction does.

        Use it to test that a client relists. Open watches fail with 410, and so do new watches that start at an expired
        resourceVersion, until the rule ends.

        Args:
            **watches: The `WatchMatch` fields, which select the watches.

        Returns:
            The active rule. Use it as a context manager, or call its `end`.

        Raises:
            ValueError: An argument is invalid.
        """
        return await self.watches.expire(**watches)

    def delay_watches(self, seconds: float, **watches: Unpack[WatchMatch]) -> FaultRule:
        """Delays each event of matching watches.

        Use it to test a controller whose informer cache lags. Events that are still delayed when the rule ends are sent
        at once.

        Args:
            seconds: The delay, in seconds of the cluster's clock.
            **watches: The `WatchMatch` fields, which select the watches.

        Returns:
            The active rule. Use it as a context manager, or call its `end`.

        Raises:
            ValueError: An argument is invalid.
        """
        _check_delay(seconds)
        return self.watches.hold(self.watches.add(f"delay_watches {seconds:g}", watches), seconds)

    def hold_events(self, *, after: FaultMatch | None = None, **watches: Unpack[WatchMatch]) -> FaultRule:
        """Holds back the events of matching watches until the rule ends, and then sends them all, in order.

        Use it to test a controller with a stale informer cache.

        Args:
            after: The request with which the fault starts, such as `{"verb": "create", "resource": "pods", "nth": 2}`.
                Its own event is held back too. By default, the fault starts at once.
            **watches: The `WatchMatch` fields, which select the watches.

        Returns:
            The active rule. Use it as a context manager, or call its `end`.

        Raises:
            ValueError: An argument is invalid.
        """
        held = self.watches.add("hold_events", watches)
        if after is None:
            return self.watches.hold(held)

        async def action(trigger: RequestRule, request: Request, serve: Serve) -> Response:
            self.watches.hold(held)
            return await serve(request)

        held.trigger = self._add_trigger("hold_events", action, after)
        return held

    def lag(self, resource_version: int | str, **watches: Unpack[WatchMatch]) -> FaultRule:
        """Serves stale state to clients, like an API server whose watch cache lags behind.

        Use it to test a controller that restarts and first sees objects that it has already changed or deleted. As in
        Kubernetes, only lists with `resourceVersion=0` can be stale; client-go's informers start with one. The watches
        that follow these lists receive their events when the rule ends.

        Args:
            resource_version: The resourceVersion of the older state. Any object's resourceVersion names a state of the
                whole cluster. If it has been compacted, the lists fail with 410.
            **watches: The `WatchMatch` fields, which select the lists and watches.

        Returns:
            The active rule, whose `hits` counts stale lists and held events. Use it as a context manager, or call its
            `end`.

        Raises:
            ValueError: An argument is invalid.
        """
        if not str(resource_version).isdecimal() or not int(resource_version):
            raise ValueError(f"resource_version {resource_version!r}: it must be a whole number, at least 1")
        return self.watches.lag(int(resource_version), **watches)

    def clear(self) -> None:
        """Ends all fault rules. Delayed and hanging requests are then served."""
        for rule in (*self._rules, *self._fences):
            rule.end()
        self.watches.clear()

    def close(self) -> None:
        """Ends all rules and fails the waiting requests, because the server stops."""
        for rule in self._rules:
            rule.reject()
        self.clear()


def _check_delay(seconds: float) -> None:
    if seconds <= 0:
        raise ValueError(f"seconds {seconds!r}: the delay must be positive")
