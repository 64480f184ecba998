"""Records the calls that inject faults, so that the faults of a baseline can be injected into the next server."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple, cast

from kvcluster.harness.faults.rules import FaultRule


class SavedFault(NamedTuple):
    """An active fault.

    Attributes:
        inject: Repeats the call on the faults of a server.
        first: The rule of the original call, which the user may still hold.
        applied: The number of requests that it has applied to so far.
    """

    inject: Callable[[Any], Any]
    first: FaultRule[Any]
    applied: int = 0


class FaultCalls:
    """The calls behind the active rules of one server."""

    def __init__(self) -> None:
        self._calls: dict[FaultRule[Any], SavedFault] = {}

    def add(self, rule: FaultRule[Any], call: SavedFault) -> None:
        self._calls = {known: saved for known, saved in {**self._calls, rule: call}.items() if not known.is_over}

    def save(self) -> tuple[SavedFault, ...]:
        return tuple(call._replace(applied=rule.applied) for rule, call in self._calls.items() if not rule.is_over)

    async def replay(self, saved: Iterable[SavedFault], faults: object) -> None:
        """Injects the faults of another server. They need no hit, because no single test has asked for them."""
        for call in saved:
            rule = call.inject(faults)
            rule = await rule if inspect.isawaitable(rule) else rule
            rule.waive()
            rule.applied, call.first.current = call.applied, rule
            self.add(rule, call)


def recorded[Method: Callable[..., Any]](method: Method) -> Method:
    """Decorates a method that returns a new rule. Its object has FaultCalls as the attribute `calls`."""

    def record(faults: Any, rule: FaultRule[Any], arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
        faults.calls.add(rule, SavedFault(lambda other: method(other, *arguments, **options), rule))
        return rule

    def call(faults: Any, /, *arguments: Any, **options: Any) -> Any:
        return record(faults, method(faults, *arguments, **options), arguments, options)

    async def call_async(faults: Any, /, *arguments: Any, **options: Any) -> Any:
        return record(faults, await method(faults, *arguments, **options), arguments, options)

    return cast(Method, functools.wraps(method)(call_async if inspect.iscoroutinefunction(method) else call))
