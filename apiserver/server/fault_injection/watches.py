"""Fault injection for watches: dropped connections, expired resourceVersions and delayed events.

A fault applies to open watches, and to watches that start while it lasts. It selects watches by their URL, so a fault
for one namespace does not apply to a watch of all namespaces. If several faults delay the same watch, the oldest one
wins.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypedDict, Unpack

from apiserver.errors import expired
from apiserver.server.fault_injection.contents import object_name
from apiserver.server.fault_injection.matching import RequestMatcher
from apiserver.server.fault_injection.rules import FaultRule
from apiserver.server.fault_injection.streams import DelayingSink, WatchBody
from apiserver.server.http import Request, Response, StreamSink
from apiserver.server.registry import Registry
from kvcluster.timing.timers import TimerClock


class WatchMatch(TypedDict, total=False):
    """Keyword arguments that select watches.

    By default all watches match, except those of the cluster's own components. `*` is a wildcard in every field.
    """

    resource: str
    """NAME[.GROUP], such as "pods", "deploy" or "sites.example.com"."""
    namespace: str
    """The namespace of the watch. A watch of all namespaces does not match."""
    name: str
    """The name of the object, for watches of a single object."""
    user_agent: str
    """The client's User-Agent, with or without its version."""


class WatchFaults:
    def __init__(self, registry: Registry, clock: TimerClock) -> None:
        self._registry = registry
        self._clock = clock
        self._running: dict[WatchBody, None] = {}
        self._holding: dict[FaultRule, float | None] = {}  # with the delay in seconds
        self._expired: dict[FaultRule, int] = {}  # with the oldest resourceVersion that is still valid
        self.were_used = False

    def wrap_response(self, request: Request, response: Response) -> Response:
        """Wraps the response to a watch, so that faults can terminate or delay it."""
        if response.stream is None:
            return response
        watch = WatchBody(request, response, response.stream, self._untrack)
        self._running[watch] = None
        self._hold(watch)
        for rule, oldest in self._expired.items():
            revision = _first_revision(request)
            if 0 < revision < oldest and _covers(rule, watch):
                rule.hit()
                request.faults.append(rule.title)
                watch.fail(expired(f"too old resource version: {revision} ({oldest})"))
                break
        return response._replace(stream=watch)

    def _untrack(self, watch: WatchBody) -> None:
        self._running.pop(watch, None)

    def _rule(self, title: str, match: WatchMatch, on_end: Callable[[FaultRule], object]) -> FaultRule:
        self.were_used = True
        return FaultRule(title, RequestMatcher(self._registry.catalog, verb="watch", **match), on_end)

    def clear(self) -> None:
        for rule in (*self._holding, *self._expired):
            rule.end()

    # ---- terminating watches ----

    def drop(self, **match: Unpack[WatchMatch]) -> FaultRule:
        rule = self._rule("drop_watches", match, lambda rule: None)
        for watch in self._matching(rule):
            watch.cut()
        rule.end()
        return rule

    async def expire(self, **match: Unpack[WatchMatch]) -> FaultRule:
        rule = self._rule("expire_watches", match, lambda rule: self._expired.pop(rule, None))
        # Bump the revision, so that every existing resourceVersion is too old, while a new list gets a valid one.
        oldest = await self._registry.raise_revision()
        self._expired[rule] = oldest
        for watch in self._matching(rule):
            watch.fail(expired("The resourceVersion for the provided watch is too old."))
        return rule

    def _matching(self, rule: FaultRule) -> list[WatchBody]:
        found = [watch for watch in self._running if _covers(rule, watch)]
        rule.hit(len(found))
        for watch in found:
            watch.request.faults.append(rule.title)
        return found

    # ---- delays ----

    def hold(self, title: str, delay_s: float | None, **match: Unpack[WatchMatch]) -> FaultRule:
        """Delays the events of matching watches; if `delay_s` is None, until the rule ends."""
        rule = self._rule(title, match, self._release)
        self._holding[rule] = delay_s
        for watch in self._running:
            if self._find_hold(watch) is rule:
                self._hold(watch)
        return rule

    def _release(self, rule: FaultRule) -> None:
        held = [watch for watch in self._running if self._find_hold(watch) is rule]
        del self._holding[rule]
        for watch in held:
            self._hold(watch)

    def _find_hold(self, watch: WatchBody) -> FaultRule | None:
        return next((rule for rule in self._holding if _covers(rule, watch)), None)

    def _hold(self, watch: WatchBody) -> None:
        rule = self._find_hold(watch)
        if rule is None:
            watch.hold(None)
            return
        watch.request.faults.append(rule.title)

        def hold(sink: StreamSink) -> DelayingSink:
            return DelayingSink(sink, self._clock, self._holding[rule], rule.hit)

        watch.hold(hold)


def _covers(rule: FaultRule, watch: WatchBody) -> bool:
    request = watch.request
    return rule.matcher.covers(
        request.info, request.headers.get("user-agent", ""), lambda: object_name(request.info, request.query)
    )


def _first_revision(request: Request) -> int:
    """Returns the revision after which the watch starts, or 0 if it requests the initial state first."""
    resource_version = request.query.get("resourceVersion", "")
    return int(resource_version) if resource_version.isdecimal() and not request.query.get("sendInitialEvents") else 0
