"""Fault rules: each applies a fault to matching requests until it ends.

    with faults.fail(verb="create", optional=True):     # until the block exits
        ...
    faults.fail(verb="list", times=2)                   # until two requests have failed
    rule = faults.delay(5)                              # until rule.end() or faults.clear()

A fault without a hit proves nothing about the code under test, so it raises UnusedFaultError, once: when the test ends
it, or at the next check of the cluster's ledger (ledger.py). A block that exits with an exception raises nothing else; its
rule is left for that check, in case the test expects the exception.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from copy import copy
from random import Random
from typing import Any, Self, TypedDict

from kvcluster.harness.faults.ledger import Ledger
from kvcluster.harness.faults.request_log import LogEntry, Matcher, RequestBuffer
from kvcluster.support.timing.timers import TimerClock
from kvcluster.virtual_time.callees import waiting_for_clock
from kvcluster.virtual_time.periods import SkipMeter
from kvcluster.virtual_time.wait_limits import REQUEST_WAIT_S, WaitLimit

MAX_NEAREST = 3
"""The number of different requests that the error of an unused fault shows. More would hide the nearest."""
LATE_EFFECTS_S = 10.0
"""How long the end of a rule waits for its late effects: longer than etcd's request timeout. A paused member has them later."""
SKIPPED = 'the clock skipped the delay, so no client waited. Use time="real", or time="manual" and `advance`'
"""The reason why a delay was no hit."""


class FaultOptions(TypedDict, total=False):
    """Keyword arguments that every fault has."""

    optional: bool
    """Whether the test may pass if the fault has no effect. Otherwise the end of the fault raises `UnusedFaultError`."""


class FaultFrequency(FaultOptions, total=False):
    """Keyword arguments that say to which of the matching requests a fault applies. By default, it applies to all."""

    nth: int
    """Applies the fault only to the nth matching request; 1 is the first."""
    times: int
    """Applies the fault to this many requests, and then ends the fault. With 0, the fault does nothing, and is optional."""
    probability: float
    """Applies the fault to each matching request with this probability, above 0 and up to 1. A request must match."""


class FaultRules:
    """The fault rules of one cluster.

    Args:
        ledger: The ledger of the cluster, in which each rule waits for its first hit.
        log: The cluster's requests, among which the error of an unused fault finds the nearest.
        seed: The random seed for faults with a `probability`.
        note: A sentence for that error if the log is empty.

    Attributes:
        active: The rules that have not ended, oldest first.
        on_change: Called when a rule is added or ends.
    """

    def __init__(self, ledger: Ledger, log: RequestBuffer[Any], seed: int = 0, note: str = "") -> None:
        self.ledger = ledger
        self.log = log
        self.note = note
        self.random = Random(seed)
        self.active: dict[FaultRule[Any], None] = {}
        self.on_change: Callable[[], object] = lambda: None
        self._seed = seed

    def stop_all(self) -> None:
        """Ends all rules without a check. Delayed and hanging requests are then served."""
        for rule in list(self.active):
            rule.stop()

    def reject_all(self, error: Callable[[], Exception]) -> None:
        """Ends all rules without a check, and fails the waiting requests, which could otherwise change a restored state.

        The random sequence of faults with a `probability` starts again.
        """
        for rule in list(self.active):
            if isinstance(rule, RequestRule):
                rule.reject(error)
        self.stop_all()
        self.random.seed(self._seed)


class FaultRule[Selection: Matcher[Any]]:
    """An injected fault. It ends when its `with` block exits, when `end` is called, or after `times` requests.

    Args:
        rules: The rules of the cluster, to which this one adds itself.
        title: Names the fault in the request log and in messages.
        matcher: Selects the requests.
        on_end: Called when the rule ends.
        optional: Whether the rule needs no hit.
        miss: What it means that the rule has no hit.

    Attributes:
        applied: The number of requests that the rule has applied to; for delayed watches, the number of events.
        shortfall: Why the rule has had no effect although it was applied.
        is_over: Whether the rule has ended.
        current: The rule that stands for this one in a cluster that was reset since; otherwise this one.
        late_effects: Each waits for something that the end of the rule causes and no client waits for, such as a write.
    """

    def __init__(
        self,
        rules: FaultRules,
        title: str,
        matcher: Selection,
        on_end: Callable[[Any], object],
        *,
        optional: bool = False,
        miss: str = "matched no request",
    ) -> None:
        self.applied = 0
        self.shortfall = ""
        self.is_over = False
        self.current = self
        self.late_effects: list[Callable[[], Awaitable[object]]] = []
        self.title = title
        self.matcher = matcher
        self._rules = rules
        self._on_end = on_end
        self._miss = miss
        self._trigger: FaultRule[Any] | None = None
        self._was_applied = asyncio.Event()
        self._discounted = 0
        self._is_optional = optional
        self._was_expected = False  # whether the ledger waited for the hit that was confirmed first
        rules.active[self] = None
        rules.on_change()
        if not optional or matcher.problem:
            rules.ledger.expect_hit(self)

    @property
    def hits(self) -> int:
        """The number of requests or events that the rule has applied to, without those that turned out to be unaffected."""
        return self.applied - self._discounted

    def start_with(self, trigger: FaultRule[Any]) -> None:
        """Adopts the rule for the request that starts this fault. They end together, and are checked as one."""
        self._trigger = trigger
        self._is_optional = self._is_optional or trigger._is_optional
        trigger.waive()
        if trigger.matcher.problem:
            self._rules.ledger.expect_hit(self)
        self.check_selection()

    def check_selection(self) -> None:
        """Call it when a matcher has lost its `problem`. Until then, even an optional rule fails when it ends."""
        if self._is_optional and not self._find_problem():
            self.waive()

    def _find_problem(self) -> str:
        if self._trigger is not None and self._trigger.matcher.problem:
            return self._trigger.matcher.problem
        return self.matcher.problem

    # Most faults affect a request at once, and call `hit`. A test may end a fault as soon as `wait` returns, while its
    # request is still under way. So a delay or a lost response is confirmed at its start too, and is discounted if it
    # turns out to have had no effect. Only a late write is not confirmed before its rule ends.

    def hit(self, count: int = 1) -> None:
        """Counts requests or events that the fault has affected."""
        self.apply(count)
        if count:
            self.confirm()

    def apply(self, count: int = 1) -> None:
        """Counts requests or events to which the fault is applied, and wakes the callers of `wait`."""
        self.applied += count
        self._was_applied.set()  # wakes the current waiters
        self._was_applied.clear()

    def confirm(self) -> None:
        """Notes that the fault has had its effect."""
        if self in self._rules.ledger.unchecked:
            self._was_expected = not self._is_optional
            self._rules.ledger.settle(self)

    def discount(self, reason: str, count: int = 1) -> None:
        """Takes back requests or events that were not affected after all. Without another hit, the rule needs one again."""
        self._discounted += count
        self.shortfall = reason
        if self._was_expected and not self.hits:
            self._rules.ledger.expect_hit(self)

    def waive(self) -> None:
        """Makes the rule optional."""
        self._is_optional = True
        self._was_expected = False
        self._rules.ledger.settle(self)

    async def wait(self, hits: int = 1, timeout_s: float = REQUEST_WAIT_S) -> None:
        """Waits until the fault has taken effect, for example until a request hangs. See `Fault.wait`."""
        limit = WaitLimit(timeout_s)
        try:
            async with limit.enforce():
                while self.applied < hits:
                    await self._was_applied.wait()
        except TimeoutError:
            reason = "" if self.applied else f": {self.explain()}"
            message = f"{self} did not reach {hits} hits within {limit.describe()}{reason}"
            raise TimeoutError(message + limit.describe_activity()) from None

    def end(self) -> None:
        """Ends the fault, and releases the requests or events that it holds. This method is idempotent.

        Raises:
            UnusedFaultError: The fault has had no effect, and is not optional.
        """
        self.stop()
        self._rules.ledger.check_rule(self)

    async def wait_late_effects(self) -> None:
        """Waits for what the end of the rule has caused, so that the next statement of a test sees it."""
        with suppress(TimeoutError):
            async with asyncio.timeout(LATE_EFFECTS_S):
                while self.late_effects:
                    wait = self.late_effects.pop()
                    await wait()

    def stop(self) -> None:
        """Ends the fault without a check."""
        if not self.is_over:
            self.is_over = True
            del self._rules.active[self]
            self._rules.on_change()
            if self._trigger is not None:
                self._trigger.stop()
            self._on_end(self)

    def explain(self) -> str:
        """Says that the rule has no hit, and shows the requests that came nearest."""
        if self._trigger is not None and not self._trigger.applied:
            return self._trigger.explain()
        fault = f"the fault {self.title}({self.matcher.description})"
        if self.matcher.problem:
            return f"{fault} is invalid, even if it is optional: {self.matcher.problem}"
        if self.applied:
            return f"{fault} had no effect: {self.shortfall or 'its request was not completed'}."
        lines = Counter(
            (entry._summary, ", and ".join(differences) or self._explain_match(entry))
            for entry, differences in self._rules.log.rank(self.matcher)
        )
        nearest = [
            f"\n  {summary}{f' ({count} times)' if count > 1 else ''}: {reason}"
            for (summary, reason), count in list(lines.items())[:MAX_NEAREST]
        ]
        no_requests = f"No client sent a request. {self._rules.note}".rstrip()
        requests = f"The nearest requests:{''.join(nearest)}" if nearest else no_requests
        if gap := self._rules.log.describe_gap():
            requests += f"\n  {gap}"
        return f"{fault} {self._miss}. {requests}"

    def _explain_match(self, entry: LogEntry) -> str:
        """Says why a request that matches was no hit."""
        return "it matches, but it was closed, or had nothing to affect, while the fault lasted"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        if error_type is None:
            self.end()
        else:
            self.stop()

    def __repr__(self) -> str:
        state = "over" if self.is_over else "active"
        return f"<{self.title}({self.matcher.description}): {state}, {self.hits} hits>"


class RequestRule[Selection: Matcher[Any], Action](FaultRule[Selection]):
    """A fault rule for single requests. The keyword arguments are the fields of `FaultFrequency`.

    Attributes:
        action: What the server does with a request that the rule takes.

    Raises:
        ValueError: An argument is invalid.
    """

    def __init__(
        self,
        rules: FaultRules,
        title: str,
        matcher: Selection,
        on_end: Callable[[Any], object],
        action: Action,
        *,
        nth: int | None = None,
        times: int | None = None,
        probability: float | None = None,
        optional: bool = False,
    ) -> None:
        check_count("nth", nth, minimum=1)
        check_count("times", times, minimum=0)
        if nth is not None and times is not None:
            raise ValueError("nth selects a single request: omit times")
        if probability is not None and not 0 < probability <= 1:
            raise ValueError(f"probability {probability!r}: it must be above 0 and at most 1")
        super().__init__(rules, title, matcher, on_end, optional=optional or times == 0)
        self.action = action
        self._nth = nth
        self._limit = 1 if nth is not None else times
        self._probability = probability or 1.0
        self._matched = 0
        self._in_flight = 0
        self._held: dict[asyncio.Future[None], None] = {}
        self._first_number = rules.log.next_number
        self._end_number: int | None = None

    @property
    def is_open(self) -> bool:
        """Whether the rule can take further requests."""
        return not self.is_over and (self._limit is None or self.applied < self._limit)

    def take(self) -> bool:
        """Counts a request that matches. Returns whether the fault applies to it.

        If so, run `action` in `applying`. The action calls `confirm` when it has had its effect.
        """
        self._matched += 1
        if self._nth is not None and self._matched != self._nth:
            return False
        if self._probability < 1 and self._rules.random.random() >= self._probability:
            self.waive()  # the match is enough, because chance may spare every request
            return False
        self.apply()
        return True

    @contextmanager
    def applying(self) -> Iterator[None]:
        """Keeps a rule that has reached its limit from ending, which would release the requests that it holds."""
        self._in_flight += 1
        try:
            yield
        finally:
            self._in_flight -= 1
            if not self.is_open and not self._in_flight:
                self.stop()

    async def delay(self, clock: TimerClock, seconds: float, *, is_on_clock: bool = False) -> None:
        """Delays a request, at most until the fault ends. That is a hit, unless the clock skips the delay.

        `is_on_clock` says that the client lives in the clock's time, as a controller of the cluster does. Such a client
        also notices a delay that is skipped.
        """
        self.confirm()
        if seconds == 0:
            return
        meter = SkipMeter(clock, seconds)
        await self.hold(clock, seconds)
        if meter.is_skipped and not is_on_clock:
            self.discount(SKIPPED)

    async def hold(self, clock: TimerClock, seconds: float | None = None) -> None:
        """Waits until the fault ends, but at most `seconds`."""
        if self.is_over:
            return
        released: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._held[released] = None
        timer = None if seconds is None else clock.call_later(seconds, lambda: _release(released))
        try:
            with waiting_for_clock():
                await released
        finally:
            self._held.pop(released, None)
            if timer is not None:
                timer.cancel()

    def stop(self) -> None:
        if not self.is_over:
            self._end_number = self._rules.log.next_number
        super().stop()
        for released in self._held:
            if not released.done():
                self.confirm()  # the request was held until the end, and is served late
                _release(released)

    def reject(self, error: Callable[[], Exception]) -> None:
        """Ends the rule. In the waiting requests, `hold` raises an error."""
        for released in self._held:
            if not released.done():
                released.set_exception(error())
        self.stop()

    def _explain_match(self, entry: LogEntry) -> str:
        if entry.number < self._first_number:
            return "it matches, but it arrived before the fault began"
        if self._end_number is not None and entry.number >= self._end_number:
            return "it matches, but it arrived after the fault had ended"
        if self._nth is not None and self._matched:
            return f"it matches, but you asked for nth={self._nth}, and the count is {self._matched}"
        return f"it matches, but an older fault took it: {', '.join(entry.faults)}"


def prepare_delay[Options: FaultOptions](seconds: float, options: Options) -> Options:
    """Returns the options for a fault with this delay. Raises ValueError if the delay is negative.

    A delay of 0 is optional: it is the control row of a parametrized test, and is meant to have no effect.
    """
    if not seconds >= 0:  # NaN fails every comparison.
        raise ValueError(f"seconds {seconds!r}: the delay must not be negative")
    prepared = copy(options)
    if seconds == 0:
        prepared["optional"] = True
    return prepared


def split_frequency(arguments: Any) -> tuple[dict[str, Any], dict[str, Any]]:
    """Splits the keyword arguments of a fault into the fields of `FaultFrequency`, and those that select requests."""
    match = dict(arguments)
    return {name: match.pop(name) for name in FaultFrequency.__annotations__ if name in match}, match


def _release(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


def check_count(argument: str, number: int | None, *, minimum: int) -> None:
    """Raises ValueError unless an argument such as `times` is None, or a whole number from `minimum` on."""
    if number is not None and (type(number) is not int or number < minimum):
        raise ValueError(f"{argument} {number!r}: it must be a whole number, at least {minimum}")
