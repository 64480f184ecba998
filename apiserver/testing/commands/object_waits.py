"""Waits until objects reach a state, and explains why they have not. `ObjectCommands.wait` documents the rules."""

# ruff: noqa: PLC0415 - only a timeout needs the diagnosis, which is slow to load

from __future__ import annotations

import asyncio
import warnings
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from difflib import get_close_matches
from itertools import chain
from typing import TYPE_CHECKING

from apiserver.client import Client, Object, ResourceName, ServedResource, is_deleting, wait_for
from apiserver.client.conditions import describe_state
from apiserver.client.resources import name_selector
from apiserver.errors import ServerUnreachableError, StatusError
from apiserver.testing.commands.label_selectors import reject_reference
from apiserver.testing.commands.served_resources import POLL_S, ServedResources, ignoring_absence, is_unserved
from apiserver.testing.states import Until, format_wait_target, is_in_state, names_status
from kvcluster.support.concurrency.tasks import Nursery
from kvcluster.support.timing import unpatched
from kvcluster.virtual_time.wait_limits import WaitLimit

if TYPE_CHECKING:
    from apiserver.testing.failures.evidence import Evidence
    from apiserver.testing.failures.waits import Timeout

MAX_NAMESPACES = 3
"""The number of other namespaces that a message names. More would not help to notice a forgotten `namespace=`."""
PASSED_STATE = "The awaited state held when the wait began, but it passed when a process reacted to an earlier change."

FindPastNamespaces = Callable[[ResourceName, str, str, str], Awaitable[set[str] | None]]
"""The signature of `Records.find_past_namespaces`."""


@dataclass
class ObjectWait:
    """One call of `wait` or `delete`. Its timeout begins when it is created.

    Attributes:
        resource_name: The resource as the caller has named it.
        namespace: The namespace of the objects. It is ignored for a cluster-scoped resource.
        is_default_namespace: Whether the caller may have named no namespace.
        all_namespaces: Where to look for objects that are missing there; None is the whole cluster.
        hint: The end of the first line of every message about a timeout.
        collect_evidence: Reads the records of a fake cluster, after a timeout; None for a real cluster.
        find_past_namespaces: Asks the history of a fake cluster where objects have ever been; None for a real cluster.
        seen: The plural and the name of each object that the test has seen; None except on a real cluster.
        await_reactions: Waits for the pending reactions of processes, and returns whether there were any.
    """

    client: Client
    resources: ServedResources
    resource_name: str
    namespace: str
    is_default_namespace: bool
    all_namespaces: Sequence[str | None]
    until: Until
    timeout_s: float
    hint: str
    collect_evidence: Callable[[], Awaitable[Evidence]] | None
    find_past_namespaces: FindPastNamespaces | None
    seen: set[tuple[str, str]] | None = None
    await_reactions: Callable[[], Awaitable[bool]] | None = None
    _limit: WaitLimit = field(init=False)
    _has_passed: bool = field(default=False, init=False)

    def __post_init__(self) -> None:
        self._limit = WaitLimit(self.timeout_s)

    async def for_name(self, name: str, first: Object | None = None) -> Object:
        """Waits for one object. `first` is its present state, if the caller has just received it."""

        is_own_deletion = first is not None

        async def wait(resource: ServedResource) -> Object:
            nonlocal first
            scope, selector = self._scope_of(resource), name_selector(name)

            async def read() -> list[Object]:
                with ignoring_absence():
                    return [await self.client.get(resource.name, name, scope)]
                return []

            matches = await read()
            last = next(iter(matches), None)
            first = first or last
            if first is None and self.until == "deleted":
                await self.check_absence(resource, name=name)

            def is_done(matches: Collection[Object]) -> bool:
                nonlocal last
                last = next(iter(matches), None)
                if self.until == "deleted" and first and last and _uid_of(last) != _uid_of(first):
                    last = None
                return is_in_state(resource.kind, last, self.until)

            is_true = is_done(matches) and (is_own_deletion or await self._stays_true(is_done, read))
            if is_true or await self._watch(resource, is_done, field_selector=selector):
                return last or {}
            raise await self._build_error(await self._explain(resource, name, last))

        return await self._while_served(f"{self.resource_name}/{name}", wait)

    async def for_labels(self, selector: str, count: int) -> list[Object]:
        """Waits for all objects that match a label selector, and for at least `count` unless they are to be deleted."""

        async def wait(resource: ServedResource) -> list[Object]:
            await reject_reference(self.client, selector, self.namespace, resource)

            async def read() -> list[Object]:
                return (await self.client.list_all(resource.name, self._scope_of(resource), label_selector=selector))[0]

            last = await read()
            if not last and self.until == "deleted":
                await self.check_absence(resource, label_selector=selector)

            def find_pending() -> Object | None:
                return next((obj for obj in last if not is_in_state(resource.kind, obj, self.until)), None)

            position = 0

            def is_done(matches: Collection[Object]) -> bool:
                """Begins at the object that was pending last time, so that a change does not cost a pass over all."""
                nonlocal last, position
                last = [*matches]
                if self.until != "deleted" and len(last) < count:
                    return False
                start = min(position, len(last))
                for position in chain(range(start, len(last)), range(start)):
                    if not is_in_state(resource.kind, last[position], self.until):
                        return False
                return True

            is_true = is_done(last) and await self._stays_true(is_done, read)
            if is_true or await self._watch(resource, is_done, label_selector=selector):
                return sorted(last, key=lambda obj: obj["metadata"]["name"])
            if pending := find_pending():
                raise await self._build_error(await self._explain(resource, pending["metadata"]["name"], pending))
            raise await self._build_error(await self._explain_count(resource, selector, len(last), count))

        return await self._while_served(self.resource_name, wait)

    async def _stays_true(
        self, is_done: Callable[[Collection[Object]], bool], read: Callable[[], Awaitable[list[Object]]]
    ) -> bool:
        """Checks a wait that is true at its beginning again, if a process has yet to react to the test's last action."""
        if self.await_reactions is None or not await self.await_reactions():
            return True
        self._has_passed = not is_done(await read())
        return not self._has_passed

    async def _while_served[Result](self, subject: str, wait: Callable[[ServedResource], Awaitable[Result]]) -> Result:
        """Runs a wait as soon as its resource is served, and again if the CRD is replaced meanwhile.

        An operator may install its own CRD. But an unknown resource is no evidence that an object has been deleted.
        """

        async def wait_now() -> Result:
            return await wait(await self.resources.resolve(self.resource_name))

        if self.until == "deleted":
            return await self.resources.retry_if_stale(wait_now)
        while True:
            try:
                if resource := await self.resources.find(self.resource_name):
                    return await wait(resource)
            except StatusError as error:
                if not is_unserved(error):
                    raise
                self.resources.forget()
            if self._limit.is_expired:
                raise await self._build_error(await self._explain_unserved(subject))
            await unpatched.sleep(POLL_S)

    def _scope_of(self, resource: ServedResource) -> str | None:
        return self.namespace if resource.namespaced else None

    async def _watch(
        self, resource: ServedResource, is_done: Callable[[Collection[Object]], bool], **selector: str
    ) -> bool:
        """Returns whether `is_done` has become true before the deadline."""
        errors_of_predicate: list[TimeoutError] = []

        def ask(matches: Collection[Object]) -> bool:
            if self.seen is not None:
                self.seen.update((resource.name.plural, obj["metadata"]["name"]) for obj in matches)
            try:
                return is_done(matches)
            except TimeoutError as error:  # it must not pass for the timeout of the wait
                errors_of_predicate.append(error)
                raise

        with suppress(TimeoutError):
            async with self._limit.enforce():
                await wait_for(self.client, resource.name, ask, self._scope_of(resource), **selector)
            return True
        if errors_of_predicate:
            raise errors_of_predicate[0]
        return False

    async def find_elsewhere(self, resource: ServedResource, label_selector: str = "", field_selector: str = "") -> str:
        """Returns the other namespaces that have matching objects, separated by commas."""
        if not resource.namespaced:
            return ""
        namespaces: set[str] = set()
        with suppress(StatusError, ServerUnreachableError):  # the user may not be allowed to look there
            for scope in self.all_namespaces:
                matches, _ = await self.client.list_all(
                    resource.name, scope, label_selector=label_selector, field_selector=field_selector
                )
                namespaces.update(obj["metadata"]["namespace"] for obj in matches)
        return ", ".join(sorted(namespaces - {self.namespace})[:MAX_NAMESPACES])

    async def check_absence(
        self, resource: ServedResource, name: str = "", label_selector: str = "", *, is_deletion: bool = False
    ) -> None:
        """Raises ValueError if a deletion, or a wait for one, would pass only because it looks for the wrong objects."""
        outcome = "the deletion of {} did nothing" if is_deletion else "the wait for the deletion of {} passed at once"
        scope, namespaces = self._scope_of(resource) or "", None
        if self.find_past_namespaces is not None:
            namespaces = await self.find_past_namespaces(resource.name, scope, name, label_selector)
        if namespaces is None:
            if name:
                has_warned = await self._warn_if_elsewhere(resource, outcome, field_selector=name_selector(name))
                if not has_warned and self.seen is not None and (resource.name.plural, name) not in self.seen:
                    warnings.warn(
                        outcome.format(f"{self.resource_name}/{name}") + ", and the test has never "
                        "seen that object. Check the name, or first wait until the object exists",
                        stacklevel=1,
                    )
            elif label_selector:
                await self._warn_if_elsewhere(resource, outcome, label_selector=label_selector)
            return
        if scope in namespaces:
            return

        subject = f"{self.resource_name}/{name}" if name else f"{resource.name.plural} that match {label_selector!r}"
        problem = f"cannot delete {subject}" if is_deletion else f"cannot wait for the deletion of {subject}"
        advice = (
            "To allow that, pass missing_ok=True"
            if is_deletion
            else "To assert that it is absent, use `get`, which returns None"
        )
        if namespaces:
            elsewhere = ", ".join(sorted(namespaces)[:MAX_NAMESPACES])
            raise ValueError(
                f"{problem}: the cluster has had none in the namespace {self.namespace}, but only in {elsewhere}. "
                "Is namespace= missing or wrong?"
            )
        if name:  # a selector that has never matched may check that the code under test has left nothing behind
            raise ValueError(
                f"{problem}: the cluster has never had that object. Check the name, or first wait until the object exists. "
                + advice
            )

    async def _warn_if_elsewhere(self, resource: ServedResource, outcome: str, **selector: str) -> bool:
        """Warns if a deletion or a wait may pass only for lack of `namespace=`. Returns whether it has warned.

        Without the history, it is no error: an operator that has deleted its copy of an object leaves the same state.
        """
        if self.is_default_namespace and (elsewhere := await self.find_elsewhere(resource, **selector)):
            (text,) = selector.values()
            warnings.warn(
                outcome.format(f"{resource.name.plural} with {text}") + ", because they are "
                f"not in the namespace {self.namespace}; but they exist in {elsewhere}. Is namespace= missing?",
                stacklevel=1,
            )
            return True
        return False

    async def _build_error(self, timeout: Timeout) -> TimeoutError:
        from apiserver.testing.failures.waits import explain_timeout

        activity = self._limit.describe_activity()
        if self._has_passed:
            activity += f"\n{PASSED_STATE}"
        return TimeoutError(await explain_timeout(self.client, timeout, self.collect_evidence, self.hint, activity))

    def _format_headline(self, subject: str) -> str:
        failure = "does not exist" if self.until == "exists" else f"is not {format_wait_target(self.until)}"
        return f"{subject} {failure} after {self._limit.describe()}"

    async def _explain_unserved(self, subject: str) -> Timeout:
        from apiserver.testing.failures.waits import Timeout

        advice = "is its CRD installed?"
        with suppress(StatusError, ServerUnreachableError):
            served = (await self.resources.refresh()).resources
            names = {name for resource in served for name in (resource.name.plural, resource.kind.lower())}
            if near := get_close_matches(self.resource_name.lower().partition(".")[0], names, n=1, cutoff=0.8):
                advice += f' It has "{near[0]}"'
        reason = f'the server has no resource "{self.resource_name}"; {advice}'
        return Timeout(self._format_headline(subject), reason, self.until)

    async def _explain_count(self, resource: ServedResource, selector: str, found: int, count: int) -> Timeout:
        from apiserver.testing.failures.waits import Timeout

        headline = f"{found} {resource.name.plural} match {selector!r} after {self._limit.describe()}"
        reason = f"expected at least {count}"
        if elsewhere := await self.find_elsewhere(resource, label_selector=selector):
            reason += f"; some are not in the namespace {self.namespace}, but in {elsewhere}"
        return Timeout(headline, reason, self.until, resource, self._scope_of(resource), selector=selector)

    async def _explain(self, resource: ServedResource, name: str, obj: Object | None) -> Timeout:
        """Finds out why an object is not ready. If it is ready, or the caller awaits another state, describes its status."""
        from apiserver.diagnosis.health import find_outage
        from apiserver.diagnosis.report import report_object
        from apiserver.diagnosis.verdicts import Verdict
        from apiserver.testing.failures.waits import Timeout

        until = self.until
        headline = self._format_headline(f"{self.resource_name}/{name}")
        timeout = Timeout(headline, describe_state(obj), until, resource, self._scope_of(resource), name, obj=obj)
        if outage := await find_outage(self.client):
            timeout.reason, timeout.is_explained = outage, True
        elif obj is None:
            if elsewhere := await self.find_elsewhere(resource, field_selector=name_selector(name)):
                timeout.reason = f"it is not in the namespace {self.namespace}, but in {elsewhere}"
        elif (until != "deleted" or is_deleting(obj)) and not names_status(until):
            with suppress(StatusError, ServerUnreachableError):
                report = await report_object(self.client, resource.kind, obj)
                timeout.verdict, lines = report.verdict, report.lines
                timeout.reason = "; ".join([timeout.reason, *lines] if timeout.verdict is Verdict.READY else lines)
        return timeout


def _uid_of(obj: Object) -> str | None:
    uid: str | None = obj["metadata"].get("uid")
    return uid


@asynccontextmanager
async def outage_timeout(client: Client, subject: str, timeout_s: float) -> AsyncIterator[None]:
    """Cancels the block if the store has no quorum after `timeout_s`. The TimeoutError names the down members."""
    outage = ""

    async def expire_on_outage() -> None:
        nonlocal outage
        await unpatched.sleep(timeout_s)
        from apiserver.diagnosis.health import RESPONSE_TIMEOUT_S, find_outage

        while not outage:
            await unpatched.sleep(RESPONSE_TIMEOUT_S)
            outage = await find_outage(client)
        limit.reschedule(0.0)

    try:
        async with asyncio.timeout(None) as limit, Nursery() as nursery:
            nursery.start(expire_on_outage(), "check for an outage", is_daemon=True)
            yield
    except TimeoutError:
        if not limit.expired():
            raise
        raise TimeoutError(f"{subject} could not be read within {timeout_s:g} s: {outage}") from None
