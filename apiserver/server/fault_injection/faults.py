"""Fault injection for API requests: errors, latency, hangs and broken connections.

    faults.fail(verb="create", resource="jobs", status=500, times=2)
    with faults.delay(5, user_agent="my-operator", optional=True):
        ...

Each fault selects requests by verb, resource, name or client (matching.py). kvcluster/support/faults/rules.py describes how
long a rule lasts, and the check that it had an effect. If several rules match a request, the oldest runs first.
It either delays the request and passes it on to the next rule, or responds itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Unpack

from apiserver.errors import StatusError, service_unavailable
from apiserver.server.fault_injection.contents import read_body
from apiserver.server.fault_injection.matching import FaultMatch, RequestMatcher
from apiserver.server.fault_injection.rejections import build_rejection
from apiserver.server.fault_injection.replay import FaultCalls, recorded
from apiserver.server.fault_injection.streams import CutBody, lost_response
from apiserver.server.fault_injection.watches import NEEDS_HTTP2, WatchFaults, WatchMatch
from apiserver.server.http import Request, Response, Serve, error_response
from apiserver.server.registry import Registry
from kvcluster.support.faults.request_log import LogEntry
from kvcluster.support.faults.rules import FaultRule, FaultRules, RequestRule, check_delay, split_frequency
from kvcluster.support.timing.timers import TimerClock

FaultAction = Callable[["ApiRule", Request, Serve], Awaitable[Response]]
ApiRule = RequestRule[RequestMatcher, FaultAction]
NO_EVENT = "held back no event"


class _Http2Rule(ApiRule):
    """A rule that applies only to requests over HTTP/2."""

    def _explain_match(self, entry: LogEntry) -> str:
        return f"it matches, but it did not arrive over HTTP/2 while the fault lasted. {NEEDS_HTTP2}"


class ApiFaults:
    """An Interceptor that injects faults into the requests to one API server.

    Args:
        registry: The server's registry.
        clock: The clock that times delays.
        rules: The container of the rules.
    """

    def __init__(self, registry: Registry, clock: TimerClock, rules: FaultRules) -> None:
        self._registry = registry
        self._clock = clock
        self.rules = rules
        self.calls = FaultCalls()
        self._request_rules: tuple[ApiRule, ...] = ()
        self._fences: dict[FaultRule[RequestMatcher], asyncio.Event] = {}  # each event is set when its rule ends
        self._fenced: dict[str, FaultRule[RequestMatcher]] = {}  # by process
        self.watches = WatchFaults(registry, clock, rules)

    @property
    def are_active(self) -> bool:
        """Whether any fault rule for requests is active. Watch faults do not count."""
        return bool(self._request_rules)

    async def __call__(self, request: Request, serve: Serve) -> Response:
        if self._fenced and (fence := self._fenced.get(request.process)) is not None:
            request.faults.append("fenced")
            return lost_response(Response(0, {}), self._fences[fence])
        if request.info.verb == "list":
            serve = partial(self.watches.serve_list, serve=serve)
        response = await (
            self._dispatch(request, serve, self._request_rules) if self._request_rules else serve(request)
        )
        is_watch = request.info.verb == "watch" and not response.is_lost
        return self.watches.wrap_response(request, response) if is_watch else response

    async def _dispatch(self, request: Request, serve: Serve, rules: tuple[ApiRule, ...]) -> Response:
        """Passes the request to the first rule that applies; the rule may pass it on to the rules after it."""
        try:
            for index, rule in enumerate(rules, 1):
                if request.http2_connection is None and type(rule) is _Http2Rule:
                    continue
                if rule.matcher.needs_object_name and request.info.verb == "create":
                    await read_body(request)
                if rule.is_open and rule.matcher.covers_request(request) and rule.take():
                    request.faults.append(rule.title)
                    with rule.applying():
                        return await rule.action(
                            rule, request, partial(self._dispatch, serve=serve, rules=rules[index:])
                        )
        except StatusError as error:  # the body cannot be read
            return error_response(error, request.headers.get("accept", ""))
        return await serve(request)

    def _add(
        self, title: str, action: FaultAction, requests: FaultMatch, rule_type: type[ApiRule] = RequestRule
    ) -> FaultRule[RequestMatcher]:
        frequency, match = split_frequency(requests)
        matcher = RequestMatcher(self._registry.catalog, **match)
        rule = rule_type(self.rules, title, matcher, self._remove_rule, action, **frequency)
        self._request_rules = (*self._request_rules, rule)
        return rule

    def _remove_rule(self, rule: FaultRule[RequestMatcher]) -> None:
        self._request_rules = tuple(other for other in self._request_rules if other is not rule)

    def _add_trigger(self, title: str, action: FaultAction, requests: FaultMatch) -> FaultRule[RequestMatcher]:
        """Adds a rule for the one request that starts a longer fault: the first that matches, or the `nth`."""
        if "times" in requests:
            raise ValueError(f"{title} is triggered by a single request: omit times")
        return self._add(title, action, requests if "nth" in requests else {**requests, "times": 1})

    # ---- request faults ----

    @recorded
    def fail(
        self,
        status: int = 500,
        *,
        reason: str = "",
        message: str = "",
        retry_after: int | None = None,
        **requests: Unpack[FaultMatch],
    ) -> FaultRule[RequestMatcher]:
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

        async def action(rule: ApiRule, request: Request, serve: Serve) -> Response:
            await read_body(request)
            return error_response(make_error(request, self._registry.catalog), request.headers.get("accept", ""))

        return self._add(f"fail {status}", action, requests)

    @recorded
    def delay(self, seconds: float, **requests: Unpack[FaultMatch]) -> FaultRule[RequestMatcher]:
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
        check_delay(seconds)

        async def action(rule: ApiRule, request: Request, serve: Serve) -> Response:
            await rule.hold(self._clock, seconds)
            return await serve(request)

        return self._add(f"delay {seconds:g}", action, requests)

    @recorded
    def hang(self, **requests: Unpack[FaultMatch]) -> FaultRule[RequestMatcher]:
        """Blocks matching requests until the rule ends, and then serves them.

        Use it to test client timeouts, or to force a race. After a minute of real time, the server responds with 504.

        Args:
            **requests: The `FaultMatch` fields, which select the requests.

        Returns:
            The active rule. Use it as a context manager, or call its `end`.

        Raises:
            ValueError: An argument is invalid.
        """

        async def action(rule: ApiRule, request: Request, serve: Serve) -> Response:
            await rule.hold(self._clock)
            return await serve(request)

        return self._add("hang", action, requests)

    @recorded
    def cut(self, **requests: Unpack[FaultMatch]) -> FaultRule[RequestMatcher]:
        """Serves matching requests, but breaks the connection in the middle of the response.

        Use it to test that retries are idempotent: the write takes effect, but the client does not learn that.
        Over HTTP/2, only the stream of the request is reset.

        Args:
            **requests: The `FaultMatch` fields, which select the requests.

        Returns:
            The active rule. Use it as a context manager, or call its `end`.

        Raises:
            ValueError: An argument is invalid.
        """

        async def action(rule: ApiRule, request: Request, serve: Serve) -> Response:
            response = await serve(request)
            return response._replace(body=b"", rest=b"", stream=CutBody(response))

        return self._add("cut", action, requests)

    @recorded
    def lose_response(self, **requests: Unpack[FaultMatch]) -> FaultRule[RequestMatcher]:
        """Serves matching requests, but breaks the connection before any byte of the response is sent.

        Use it to test that retries are idempotent. Unlike with `cut`, the client does not even see the status code.
        Over HTTP/2, only the stream of the request is reset.

        Args:
            **requests: The `FaultMatch` fields, which select the requests.

        Returns:
            The active rule. Use it as a context manager, or call its `end`.

        Raises:
            ValueError: An argument is invalid.
        """

        async def action(rule: ApiRule, request: Request, serve: Serve) -> Response:
            return lost_response(await serve(request))

        return self._add("lose_response", action, requests)

    @recorded
    def fence(self, **requests: Unpack[FaultMatch]) -> FaultRule[RequestMatcher]:
        """Serves one request without responding, and then blocks all further requests from its process.

        Use it to test a crash at an exact point: wait for the rule, and then kill the client. To the cluster, the client
        has died right after this request, however long the kill takes. Its requests hang until the rule ends; then their
        connections break, and they are never served. Requests that were already being served are completed.

        Args:
            **requests: The `FaultMatch` fields, which select the request: the first that matches, or the `nth`. `user`
                or `process` is required. Only the sender of that request is fenced: its ServiceAccount token if it has
                one, and otherwise its user.

        Returns:
            The active rule, which has one hit once the request has been served. Use it as a context manager, or call
            its `end`.

        Raises:
            ValueError: An argument is invalid.
        """
        if not requests.get("user") and not requests.get("process"):
            raise ValueError("fence needs user=: the name with which the client authenticates; or process=")
        ended = asyncio.Event()

        async def action(trigger: ApiRule, request: Request, serve: Serve) -> Response:
            self._fenced[request.process] = fence
            fence.waive()  # the process is fenced from now on, even if this request is never completed
            try:
                return lost_response(await serve(request), ended)
            finally:
                fence.hit()

        trigger = self._add_trigger("fence", action, requests)
        fence = FaultRule(self.rules, "fence", trigger.matcher, self._remove_fence)
        fence.start_with(trigger)
        self._fences[fence] = ended
        return fence

    def _remove_fence(self, fence: FaultRule[RequestMatcher]) -> None:
        self._fenced = {process: other for process, other in self._fenced.items() if other is not fence}
        self._fences.pop(fence).set()

    # ---- faults of HTTP/2 connections ----

    @recorded
    def goaway(self, **requests: Unpack[FaultMatch]) -> FaultRule[RequestMatcher]:
        """Serves matching requests, but first sends a graceful GOAWAY on their HTTP/2 connection.

        Use it to test a client against an API server that restarts, or that has --goaway-chance. The requests and watches
        that are open on the connection go on. The client must send further requests on a new connection.

        Args:
            **requests: The `FaultMatch` fields, which select the requests. Only requests over HTTP/2 count, so the
                client must use TLS.

        Returns:
            The active rule. Use it as a context manager, or call its `end`.

        Raises:
            ValueError: An argument is invalid.
        """

        async def action(rule: ApiRule, request: Request, serve: Serve) -> Response:
            assert request.http2_connection is not None
            request.http2_connection.go_away()
            return await serve(request)

        return self._add("goaway", action, requests, _Http2Rule)

    @recorded
    def silence_connections(self, **watches: Unpack[WatchMatch]) -> FaultRule[RequestMatcher]:
        """Silences the HTTP/2 connections on which a matching watch is open now, until the rule ends.

        Use it to test that a client notices a dead connection, as behind a load balancer that has forgotten it. The
        connection stays open, but sends no events and no responses, and responds to no ping. New connections work.

        Args:
            **watches: The `WatchMatch` fields, which select the watches. Only watches over HTTP/2 count, so the client
                must use TLS.

        Returns:
            The active rule, whose `hits` is the number of those watches. Use it as a context manager, or call its `end`.

        Raises:
            UnusedFaultError: No such watch is open, and the fault is not optional. `requests.wait` waits for one.
            ValueError: An argument is invalid.
        """
        return self.watches.silence(**watches)

    # ---- watch faults ----

    @recorded
    def drop_watches(self, **watches: Unpack[WatchMatch]) -> FaultRule[RequestMatcher]:
        """Breaks the connections of the matching watches that are open now.

        Use it to test that a client reconnects and resumes its watch. Over HTTP/2, only the streams of the watches are reset.

        Args:
            **watches: The `WatchMatch` fields, which select the watches.

        Returns:
            The rule, which has already ended. Its `hits` is the number of dropped watches.

        Raises:
            UnusedFaultError: No such watch is open, and the fault is not optional. `requests.wait` waits for one.
            ValueError: An argument is invalid.
        """
        return self.watches.drop(**watches)

    @recorded
    async def expire_watches(self, **watches: Unpack[WatchMatch]) -> FaultRule[RequestMatcher]:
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

    @recorded
    def delay_watches(self, seconds: float, **watches: Unpack[WatchMatch]) -> FaultRule[RequestMatcher]:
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
        check_delay(seconds)
        return self.watches.hold(self.watches.add(f"delay_watches {seconds:g}", NO_EVENT, watches), seconds)

    @recorded
    def hold_events(
        self, *, after: FaultMatch | None = None, **watches: Unpack[WatchMatch]
    ) -> FaultRule[RequestMatcher]:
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
        held = self.watches.add("hold_events", NO_EVENT, watches)
        if after is None:
            return self.watches.hold(held)

        async def action(trigger: ApiRule, request: Request, serve: Serve) -> Response:
            self.watches.hold(held)
            return await serve(request)

        try:
            held.start_with(self._add_trigger("hold_events", action, after))
        except (TypeError, ValueError):
            held.waive()
            held.stop()
            raise
        return held

    @recorded
    def lag(self, resource_version: int | str, **watches: Unpack[WatchMatch]) -> FaultRule[RequestMatcher]:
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
        """Ends all fault rules. Delayed and hanging requests are then served.

        Raises:
            UnusedFaultError: A fault has had no effect, and is not optional.
        """
        self.rules.stop_all()
        self.rules.check_ended()

    def close(self) -> None:
        """Ends all rules without a check, because the server stops. The waiting requests get status 503."""
        self.rules.reject_all(partial(service_unavailable, "the server is shutting down"))
