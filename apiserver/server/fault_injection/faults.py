"""Fault injection for API requests: errors, latency, hangs and broken connections.

    faults.fail(verb="create", resource="jobs", status=500, times=2)
    with faults.delay(5, user_agent="my-operator", optional=True):
        ...

Each fault selects requests by verb, resource, name or client (matching.py). kvcluster/harness/faults/rules.py describes how
long a rule lasts, and the check that it had an effect. If several rules match a request, the oldest runs first.
It either delays the request and passes it on to the next rule, or responds itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from http import HTTPStatus
from typing import Unpack

from apiserver.errors import StatusError, service_unavailable
from apiserver.server.fault_injection.contents import is_dry_run, read_body
from apiserver.server.fault_injection.matching import FaultMatch, RequestMatcher
from apiserver.server.fault_injection.outages import Outages, RestartableServer
from apiserver.server.fault_injection.reactions import ReactionReporter
from apiserver.server.fault_injection.rejections import RETRY_AFTER_S, FailureCause, build_rejection
from apiserver.server.fault_injection.replay import FaultCalls, recorded
from apiserver.server.fault_injection.streams import cut_response, lost_response
from apiserver.server.fault_injection.watches import WatchFaults, WatchMatch
from apiserver.server.http import Request, Response, Serve, error_response
from apiserver.server.http.filters.in_flight import too_many_requests
from apiserver.server.storage import PastCaches
from kvcluster.harness.faults.request_log import LogEntry
from kvcluster.harness.faults.rules import FaultRule, FaultRules, RequestRule, prepare_delay, split_frequency
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.timers import TimerClock

FaultAction = Callable[["ApiRule", Request, Serve], Awaitable[Response]]
ApiRule = RequestRule[RequestMatcher, FaultAction]
DEPARTURE_TURNS = 16
"""The turns of the event loop in which a closed connection cancels its request. With TLS, asyncio needs about half of them."""
NO_EVENT = "held back no event"
NEEDS_HTTP2 = "Clients use HTTP/2 only with TLS, and most Python clients never do."


class _Http2Rule(ApiRule):
    """A rule that applies only to requests over HTTP/2."""

    def _explain_match(self, entry: LogEntry) -> str:
        return f"it matches, but it did not arrive over HTTP/2 while the fault lasted. {NEEDS_HTTP2}"


class ApiFaults:
    """An Interceptor that injects faults into the requests to one API server.

    Args:
        server: The API server.
        clock: The clock that times delays.
        rules: The container of the rules.
    """

    def __init__(self, server: RestartableServer, clock: TimerClock, rules: FaultRules) -> None:
        self._registry = server.registry
        self._clock = clock
        self.rules = rules
        self.calls = FaultCalls()
        self._request_rules: tuple[ApiRule, ...] = ()
        self._fences: dict[FaultRule[RequestMatcher], asyncio.Event] = {}  # each event is set when its rule ends
        self._fenced: dict[str, FaultRule[RequestMatcher]] = {}  # by process
        self.watches = WatchFaults(server.registry, clock, rules)
        self.reactions: ReactionReporter | None = None
        self._outages = Outages(server, self.watches, rules, clock)
        server.registry.on_catalog_change = self._resolve_resources

    @property
    def are_active(self) -> bool:
        """Whether any fault rule for requests is active. Watch faults do not count."""
        return bool(self._request_rules)

    async def __call__(self, request: Request, serve: Serve) -> Response:
        if self._outages.is_disturbing and (lost := self._outages.intercept(request)) is not None:
            return lost
        if self._fenced and (fence := self._fenced.get(request.process)) is not None:
            request.faults.append("fenced")
            return lost_response(Response(0, {}), self._fences[fence])
        if request.method in ("GET", "HEAD"):
            request.lag = self.watches.find_lag(request)
        response = await (
            self._dispatch(request, serve, self._request_rules) if self._request_rules else serve(request)
        )
        if self._outages.is_disturbing:
            response = self._outages.intercept_response(request, response)
        if request.info.is_long_running:
            response = self.watches.wrap_response(request, response)
        if self.reactions is not None and request.transport is not None:
            self.reactions.on_response(request, response)
        return response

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
        matcher = RequestMatcher(self._registry.catalog, awaits_crd=True, **match)
        rule = rule_type(self.rules, title, matcher, self._remove_rule, action, **frequency)
        self._request_rules = (*self._request_rules, rule)
        return rule

    def _resolve_resources(self) -> None:
        """Lets the rules for custom resources that were unknown find their CRDs."""
        for rule in self.rules.active:
            rule.matcher.resolve(self._registry.catalog)
        for rule in self.rules.active:  # only now, because a rule also depends on the matcher of its trigger
            rule.check_selection()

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
        retry_after_s: int | None = None,
        cause: FailureCause | None = None,
        **requests: Unpack[FaultMatch],
    ) -> FaultRule[RequestMatcher]:
        """Makes matching requests fail with an error response, without serving them. See `LocalCluster.fail`."""
        make_error = build_rejection(status, reason, message, retry_after_s, cause)
        is_rate_limit = status == 429 and not (reason or message)  # kube-apiserver sends that one as plain text

        async def action(rule: ApiRule, request: Request, serve: Serve) -> Response:
            rule.confirm()
            await read_body(request)
            if is_rate_limit and request.info.subresource != "eviction":
                return too_many_requests(retry_after_s or RETRY_AFTER_S)
            return error_response(make_error(request, self._registry.catalog), request.headers.get("accept", ""))

        return self._add(f"fail {status}", action, requests)

    @recorded
    def delay(self, seconds: float, **requests: Unpack[FaultMatch]) -> FaultRule[RequestMatcher]:
        """Delays matching requests before they are served, at most until the rule ends. See `LocalCluster.delay`."""
        requests = prepare_delay(seconds, requests)

        async def action(rule: ApiRule, request: Request, serve: Serve) -> Response:
            await rule.delay(self._clock, seconds, is_on_clock=request.is_from_component)
            if rule.is_over:
                await _notice_departure(request)
            return await serve(request)

        return self._add(f"delay {seconds:g}", action, requests)

    @recorded
    def hang(self, **requests: Unpack[FaultMatch]) -> FaultRule[RequestMatcher]:
        """Blocks matching requests until the rule ends, and then serves them. See `LocalCluster.hang`."""

        async def action(rule: ApiRule, request: Request, serve: Serve) -> Response:
            rule.confirm()
            await rule.hold(self._clock)
            await _notice_departure(request)
            return await serve(request)

        return self._add("hang", action, requests)

    @recorded
    def cut(self, **requests: Unpack[FaultMatch]) -> FaultRule[RequestMatcher]:
        """Serves matching requests, but breaks the connection in the middle of the response. See `LocalCluster.cut`."""

        async def action(rule: ApiRule, request: Request, serve: Serve) -> Response:
            return cut_response(request, await _serve_for_loss(rule, request, serve))

        return self._add("cut", action, requests)

    @recorded
    def lose_response(self, **requests: Unpack[FaultMatch]) -> FaultRule[RequestMatcher]:
        """Serves matching requests, but breaks the connection before any byte of the response is sent.

        See `LocalCluster.lose_response`.
        """

        async def action(rule: ApiRule, request: Request, serve: Serve) -> Response:
            return lost_response(await _serve_for_loss(rule, request, serve))

        return self._add("lose_response", action, requests)

    @recorded
    def fence(self, **requests: Unpack[FaultMatch]) -> FaultRule[RequestMatcher]:
        """Serves one request without responding, and then blocks all further requests from its process.

        See `LocalCluster.fence`.
        """
        if not requests.get("user") and not requests.get("process"):
            raise ValueError("fence needs user=: the name with which the client authenticates; or process=")
        ended = asyncio.Event()

        async def action(trigger: ApiRule, request: Request, serve: Serve) -> Response:
            self._fenced[request.process] = fence
            fence.confirm()  # the process is fenced from now on, even if this request is never completed
            try:
                response = await serve(request)
            finally:
                fence.apply()
            _discount_unapplied(fence, request, response)
            return lost_response(response, ended)

        trigger = self._add_trigger("fence", action, requests)
        fence = FaultRule(self.rules, "fence", trigger.matcher, self._remove_fence)
        fence.start_with(trigger)
        self._fences[fence] = ended
        return fence

    def _remove_fence(self, fence: FaultRule[RequestMatcher]) -> None:
        self._fenced = {process: other for process, other in self._fenced.items() if other is not fence}
        self._fences.pop(fence).set()

    # ---- faults of connections ----

    @recorded
    async def outage(self) -> FaultRule[RequestMatcher]:
        """Takes the API server away from its clients, until the rule ends. See `LocalCluster.outage`."""
        return await self._outages.begin()

    @recorded
    def goaway(self, **requests: Unpack[FaultMatch]) -> FaultRule[RequestMatcher]:
        """Serves matching requests, but first sends a graceful GOAWAY on their HTTP/2 connection.

        See `LocalCluster.goaway`.
        """

        async def action(rule: ApiRule, request: Request, serve: Serve) -> Response:
            assert request.http2_connection is not None
            request.http2_connection.go_away()
            rule.confirm()
            return await serve(request)

        return self._add("goaway", action, requests, _Http2Rule)

    @recorded
    def silence_connections(self, **watches: Unpack[WatchMatch]) -> FaultRule[RequestMatcher]:
        """Silences the connections on which a matching watch, log or exec is open now, until the rule ends.

        See `LocalCluster.silence_connections`.
        """
        return self.watches.silence(**watches)

    # ---- watch faults ----

    @recorded
    def drop_watches(self, **watches: Unpack[WatchMatch]) -> FaultRule[RequestMatcher]:
        """Breaks the matching watches, logs or execs that are open now. See `LocalCluster.drop_watches`."""
        return self.watches.drop(**watches)

    @recorded
    def end_watches(self, **watches: Unpack[WatchMatch]) -> FaultRule[RequestMatcher]:
        """Ends the matching watches, logs or execs that are open now, without an error. See `LocalCluster.end_watches`."""
        return self.watches.end(**watches)

    @recorded
    async def expire_watches(self, **watches: Unpack[WatchMatch]) -> FaultRule[RequestMatcher]:
        """Expires every resourceVersion up to now for matching watches, as a compaction does.

        See `LocalCluster.expire_watches`.
        """
        return await self.watches.expire(**watches)

    @recorded
    def delay_watches(self, seconds: float, **watches: Unpack[WatchMatch]) -> FaultRule[RequestMatcher]:
        """Delays each event of matching watches. See `LocalCluster.delay_watches`."""
        rule = self.watches.add(f"delay_watches {seconds:g}", NO_EVENT, prepare_delay(seconds, watches))
        if seconds == 0:  # only the oldest rule holds a watch, so this one would hide the others
            return rule
        return self.watches.hold(rule, seconds)

    @recorded
    def hold_events(
        self, *, after: FaultMatch | None = None, **watches: Unpack[WatchMatch]
    ) -> FaultRule[RequestMatcher]:
        """Holds back the events of matching watches until the rule ends, and then sends them all, in order.

        See `LocalCluster.hold_events`.
        """
        held = self.watches.add("hold_events", NO_EVENT, watches)
        if after is None:
            return self.watches.hold(held)

        async def action(trigger: ApiRule, request: Request, serve: Serve) -> Response:
            self.watches.hold(held)
            return await serve(request)

        try:
            held.start_with(self._add_trigger("hold_events", action, after))
        except TypeError, ValueError:
            held.waive()
            held.stop()
            raise
        return held

    async def lag(self, resource_version: int | str, **watches: Unpack[WatchMatch]) -> FaultRule[RequestMatcher]:
        """Serves stale state to clients, like an API server whose watch cache lags behind. See `LocalCluster.lag`."""
        if not str(resource_version).isdecimal() or not int(resource_version):
            raise ValueError(f"resource_version {resource_version!r}: it must be a whole number, at least 1")
        return self._lag_at(await self.watches.read_past(int(resource_version)), **watches)

    @recorded
    def _lag_at(self, caches: PastCaches, **watches: Unpack[WatchMatch]) -> FaultRule[RequestMatcher]:
        """Is recorded instead of `lag`, because the store of the next server may have compacted that state."""
        return self.watches.lag(caches, **watches)

    def clear(self) -> None:
        """Ends all fault rules. Delayed and hanging requests are then served. See `LocalCluster.end_faults`."""
        self.rules.stop_all()
        self.rules.ledger.check_ended()

    def close(self) -> None:
        """Ends all rules without a check, because the server stops. The waiting requests get status 503."""
        self.rules.reject_all(partial(service_unavailable, "the server is shutting down"))


async def _serve_for_loss(rule: ApiRule, request: Request, serve: Serve) -> Response:
    """Serves a request whose response the rule is going to lose."""
    rule.confirm()
    try:
        response = await serve(request)
    except BaseException:
        rule.discount(f"the request {request.method} {request.path} was given up before it had a response")
        raise
    _discount_unapplied(rule, request, response)
    return response


def _discount_unapplied(rule: FaultRule[RequestMatcher], request: Request, response: Response) -> None:
    """Takes a hit back if its lost response is that of a write which was not applied. A retry of that is harmless."""
    is_write = request.method not in ("GET", "HEAD")
    write = f"{request.method} {request.path}"
    if is_write and response.status >= HTTPStatus.BAD_REQUEST:
        rule.discount(f"the write {write} was not applied, because it was rejected with status {response.status}")
    elif is_write and is_dry_run(request):
        rule.discount(f"the write {write} was not applied, because it was a dry run")


async def _notice_departure(request: Request) -> None:
    """Lets the server cancel a held request if its client has closed the connection, perhaps just before the fault ended.

    The kernel knows of the close by now. So it takes a fixed number of turns, and no time, until the server knows too.
    """
    if request.transport is None:
        return
    await read_body(request)  # the close is behind the unread part of a large body
    for _ in range(DEPARTURE_TURNS):
        await unpatched.sleep(0)
