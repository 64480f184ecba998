"""The ledger of a cluster: the reasons why a test that has passed may not have tested its subject.

docs/reference/fault-rules.md has the four cases. A fault that cannot act raises in the call that injects it, and a guess of the
simulation is a warning (checks.py). The ledger keeps the other two cases until they are checked:

    a fault that could act, but has not      expect_hit … settle      UnusedFaultError, when the fault ends
    a failure of the simulation              record_failure           SimulationError, when the test ends

A rule that only sets a test up is no fault. If it matches nothing (`expect_match`), that is only a warning.

Each error is raised once. Each cluster has one ledger, which outlives a restore, so that a restore hides no failure of the
simulation.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Container, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Protocol

from kvcluster.support.concurrency.callback_bugs import CallbackBugs
from kvcluster.support.errors import SimulationError, UnusedFaultError
from kvcluster.support.wording import and_more

log = logging.getLogger(__name__)

MAX_FAILURES = 10
"""The number of different failures of the simulation that an error shows, so that it fits on a screen. It counts the rest."""
MAX_KEPT_FAILURES = 1_000
"""The different failures that a ledger keeps, in about 1 MB. A further one is counted and logged each time it happens."""
GRACE_S = 1.0
"""The real time that a rule with `has_grace` gets for its hit. It is an estimate, with room for a busy host."""
MAX_SKIPS = 3
"""The delays that a rule with `has_grace` may skip: enough for a pod to start, and to run an init container."""
ADVICE = "Pass strict_simulation=False to the cluster, or to the marker kube, to allow this."


class CheckedRule(Protocol):
    """Something that must have an effect, such as a FaultRule or a rule for simulated pods."""

    is_over: bool

    def explain(self) -> str:
        """Says that the rule has had no effect, and what the reason may be."""


class Ledger:
    """The faults of one cluster that still need a hit, and the failures of its simulation. Use it in the cluster's loop.

    Args:
        is_strict: Whether a failure of the simulation fails the test. Otherwise it is only logged.
        skip_delays: Moves new pods past one of the cluster's `delays`, if it has any. See `wait_for_hits`.

    Attributes:
        unchecked: The rules that still need a hit, oldest first, whether they have ended or not.
        are_optional: Whether all new rules are optional.
        limits: Sentences about the limits of the simulation that the cluster has met, as an ordered set. They fail no test.
    """

    def __init__(self, *, is_strict: bool = True, skip_delays: Callable[[], Awaitable[None]] | None = None) -> None:
        self.unchecked: dict[CheckedRule, None] = {}
        self.are_optional = False
        self.callback_bugs = CallbackBugs()
        """The errors that show a bug in the user's controllers and event handlers."""
        self.limits: dict[str, None] = {}
        self._with_grace: dict[CheckedRule, asyncio.Event] = {}  # each event is set by the rule's hit
        self._is_delayed: dict[CheckedRule, Callable[[], bool]] = {}
        self._missed: dict[CheckedRule, str] = {}  # the rules for which a hit comes too late, with their messages
        self._skip_delays = skip_delays
        self._unmatched: dict[CheckedRule, None] = {}
        self._warnings: deque[str] = deque(maxlen=MAX_FAILURES)  # outside a test, nobody takes them
        self._is_strict = is_strict
        self._are_failures_waived = False
        self._failures: dict[str, None] = {}
        self._dropped_failures = 0

    # -- faults that need a hit -----------------------------------------------------------------------------------------

    def expect_hit(
        self, rule: CheckedRule, *, has_grace: bool = False, is_delayed: Callable[[], bool] | None = None
    ) -> None:
        """Makes the next check fail unless `settle` is called for the rule until then.

        Use `has_grace` if a correct test has nothing to wait for before it ends the rule. For example, a pod is Pending
        both before and after `hold` takes effect. `is_delayed` returns whether the cluster's `delays` may be all that
        keeps the rule from its hit.
        """
        if self.are_optional:
            return
        self.unchecked[rule] = None
        if is_delayed is not None:
            self._is_delayed[rule] = is_delayed
        if has_grace:
            self._with_grace[rule] = asyncio.Event()

    def settle(self, rule: CheckedRule) -> None:
        """Notes that a rule has had its effect, or needs none. Call it where the effect happens, and not on a match."""
        if rule not in self._missed:
            self._forget(rule)

    def _forget(self, rule: CheckedRule) -> None:
        self.unchecked.pop(rule, None)
        self._is_delayed.pop(rule, None)
        self._missed.pop(rule, None)
        self._unmatched.pop(rule, None)
        if (was_hit := self._with_grace.pop(rule, None)) is not None:
            was_hit.set()

    def waive(self, except_for: Container[CheckedRule] = ()) -> None:
        """Makes the present rules optional, for example because their test has failed for another reason."""
        for rule in self.list_unused():
            if rule not in except_for:
                self._forget(rule)

    async def wait_for_hits(self, only: CheckedRule | None = None) -> None:
        """Gives the active rules with `has_grace`, or `only` this one, up to GRACE_S for a hit. Call it before a check.

        A verdict must not depend on the cluster's `delays`, so those are then skipped if a rule still lacks its hit.
        Without `only`, the test is over, and the skipped time does not count for any other rule.
        """
        rules = [rule for rule in (*self.unchecked, *self._unmatched) if only in (None, rule) and not rule.is_over]
        await self._grant_grace(rules)
        if self._skip_delays is None:
            return
        for skips in range(MAX_SKIPS):
            waiting = [rule for rule in rules if self._may_skip_for(rule, skips)]
            if not waiting:
                return
            for rule in rules:
                if rule in self.unchecked and rule not in waiting and rule not in self._missed:
                    self._missed[rule] = rule.explain()
            await self._skip_delays()

    async def _grant_grace(self, rules: Sequence[CheckedRule]) -> None:
        hits = [self._with_grace[rule] for rule in rules if rule in self._with_grace]
        with suppress(TimeoutError):
            async with asyncio.timeout(GRACE_S):
                for was_hit in hits:
                    await was_hit.wait()

    def _may_skip_for(self, rule: CheckedRule, skips: int) -> bool:
        """Returns whether a rule gets another delay skipped, after this many."""
        if rule in self._unmatched:
            return skips == 0  # its pod only has to reach a node
        if rule not in self.unchecked:
            return False
        if rule in self._with_grace:
            return True
        # A second skip could give the rule more time than it has without delays.
        is_delayed = self._is_delayed.get(rule)
        return skips == 0 and is_delayed is not None and is_delayed()

    def check_rule(self, rule: CheckedRule) -> None:
        """Raises UnusedFaultError if this rule still needs a hit."""
        if rule in self.unchecked:
            _raise_unused(self._take_messages([rule]))

    def check_ended(self) -> None:
        """Raises UnusedFaultError if a rule has ended without a hit. The other rules may still get one."""
        ended = [rule for rule in self.unchecked if rule.is_over]
        _raise_unused(self._take_messages(ended))

    def check_rules(self) -> None:
        """Raises UnusedFaultError if a rule has had no hit so far. Afterward, the present rules need none."""
        self._explain_unmatched()
        _raise_unused(self._take_messages(list(self.unchecked)))

    @contextmanager
    def checking_rules(self) -> Iterator[None]:
        """Like `check_rules`, but raises the error after the block, which may end the rules and clear the request log."""
        self._explain_unmatched()
        messages = self._take_messages(list(self.unchecked))
        yield
        _raise_unused(messages)

    def list_unused(self) -> list[CheckedRule]:
        """Returns the rules that have had no effect so far: the faults, and then the rules that only set a test up."""
        return [*self.unchecked, *self._unmatched]

    def explain(self, rule: CheckedRule) -> str:
        """Says that a rule has had no effect, and what the reason may be."""
        return self._missed.get(rule) or rule.explain()

    def _take_messages(self, rules: Sequence[CheckedRule]) -> list[str]:
        messages = [self.explain(rule) for rule in rules]
        for rule in rules:
            self._forget(rule)
        return messages

    # -- rules that only set a test up ----------------------------------------------------------------------------------

    def expect_match(self, rule: CheckedRule) -> None:
        """Like `expect_hit` with `has_grace`, but a rule that is not settled only causes a warning."""
        if not self.are_optional:
            self._unmatched[rule] = None
            self._with_grace[rule] = asyncio.Event()

    @property
    def may_warn(self) -> bool:
        """Whether `take_warnings` would return any now. Any thread may read it."""
        return bool(self._unmatched or self._warnings)

    async def wait_for_matches(self) -> None:
        """Like `wait_for_hits`, but only for the rules of `expect_match`."""
        if self.unchecked:  # they are checked later, and skipped time must not give them a hit
            await self._grant_grace([rule for rule in self._unmatched if not rule.is_over])
        else:
            await self.wait_for_hits()

    def take_warnings(self) -> list[Warning]:
        """Returns a warning for each of these rules that has matched nothing, and forgets the rules."""
        self._explain_unmatched()
        taken: list[Warning] = [UserWarning(message) for message in self._warnings]
        self._warnings.clear()
        return taken

    def _explain_unmatched(self) -> None:
        """Writes the warnings while the pods that they name exist. A restore or a stop may come next."""
        self._warnings.extend(self._take_messages(list(self._unmatched)))

    # -- failures of the simulation -------------------------------------------------------------------------------------

    def record_failure(self, message: str) -> None:
        """Notes that the simulation has not done what Kubernetes does, so that a client has seen an artifact.

        Args:
            message: Names the request or the object, and the rule or the correction that would serve it.
        """
        if message in self._failures:  # a client that retries would fill the log
            return
        log.warning("%s", message)
        self._keep(message)

    def _keep(self, message: str) -> None:
        if len(self._failures) < MAX_KEPT_FAILURES:
            self._failures[message] = None
        elif message not in self._failures:
            self._dropped_failures += 1

    def add_failures_of(self, other: Ledger) -> None:
        """Adds the failures of a copy of the cluster, which has logged them already."""
        for message in list(other._failures):  # its loop may still add one
            self._keep(message)
        self._dropped_failures += other._dropped_failures

    def describe_failures(self) -> str:
        """Returns a report of the failures, even if they are allowed; "" if there are none."""
        messages = list(self._failures)
        if not messages:
            return ""
        lines = messages[:MAX_FAILURES]
        if further := len(messages) - len(lines) + self._dropped_failures:
            lines.append(f"{and_more(further)}, which the log has")
        heading = (
            "the simulation could not do what Kubernetes does, so the code under test may have taken another path:"
        )
        return "\n  ".join([heading, *lines])

    def take_failures(self, advice: str = ADVICE) -> str:
        """Returns a report of the failures that fail the test, or "" if there are none. It forgets all failures.

        Args:
            advice: The last line of the report, which says how to allow the failures.
        """
        report = self.describe_failures()
        self._failures = {}
        self._dropped_failures = 0
        if not report or not self._is_strict or self._are_failures_waived:
            return ""
        return f"{report}\n{advice}"

    def waive_failures(self) -> None:
        """Ignores failures until `expect_failures`, because their test has failed already."""
        self._are_failures_waived = True

    def expect_failures(self) -> None:
        """Ends the effect of `waive_failures`, because the next test begins."""
        if self._are_failures_waived:
            self.take_failures()  # those of the failed test
        self._are_failures_waived = False

    def check_simulation(self) -> None:
        """Raises SimulationError if the simulation has failed since the last check."""
        if report := self.take_failures():
            raise SimulationError(report)


def _raise_unused(messages: Sequence[str]) -> None:
    if messages:
        raise UnusedFaultError("\n".join([*messages, "Pass optional=True if a fault need not have an effect."]))
