"""The message of a wait that has timed out: the state of the object, and then what else the cluster knows."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from apiserver.client import Client, Object, ResourceName, ServedResource, discover
from apiserver.client.conditions import status_of
from apiserver.diagnosis.conventions import NO_REPORT
from apiserver.diagnosis.loading import diagnose
from apiserver.diagnosis.verdicts import Problem, Severity, Verdict
from apiserver.errors import ServerUnreachableError, StatusError
from apiserver.testing.failures import neighbors
from apiserver.testing.failures.words import explain_word
from apiserver.testing.states import Until, find_word
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.terminal import sanitize
from kvcluster.support.wording import first_lines

if TYPE_CHECKING:
    from apiserver.testing.failures.evidence import Evidence
    from apiserver.testing.failures.lost_writes import LostWrite

MAX_LINES, MAX_CHARS = 15, 2000
"""The size of the whole message. With the traceback, it fits on one screen."""
MAX_LOST_WRITES = 3
MAX_PROBLEMS = 2
SEARCH_TIMEOUT_S = 10.0
"""The time for the search. A fake cluster needs a tenth of a second; the wait has failed anyway."""
EVENTS = ResourceName("", "v1", "events")
SEARCH_ERRORS = (StatusError, ServerUnreachableError, TimeoutError, *STORE_ERRORS)


@dataclass
class Timeout:
    """A wait that has timed out.

    Attributes:
        headline: What was not reached, such as "deployment/web is not Available after 30 s".
        reason: The state of the object, from the diagnosis.
        resource: The awaited resource; None if the server does not serve it.
        namespace: The namespace of the objects; None if they are cluster-scoped.
        name: The name of the object; "" if too few objects match `selector`.
        obj: The object; None if it is absent.
        verdict: The verdict of the diagnosis on the object; None if it was not asked.
        is_explained: Whether `reason` leaves no question, as for an outage.
    """

    headline: str
    reason: str
    until: Until
    resource: ServedResource | None = None
    namespace: str | None = None
    name: str = ""
    selector: str = ""
    obj: Object | None = None
    verdict: Verdict | None = None
    is_explained: bool = False


async def explain_timeout(
    client: Client, timeout: Timeout, collect_evidence: Callable[[], Awaitable[Evidence]] | None, hint: str, tail: str
) -> str:
    """Returns the message of the TimeoutError.

    Args:
        client: Reads the objects beside the awaited one.
        timeout: The wait.
        collect_evidence: Reads the records of a fake cluster; None for a real one.
        hint: The end of the first line.
        tail: The last lines, each after a newline.
    """
    clues = _Clues(client, timeout)
    if not timeout.is_explained:
        try:
            async with asyncio.timeout(SEARCH_TIMEOUT_S):
                clues.evidence = await collect_evidence() if collect_evidence else None
                await clues.search()
        except SEARCH_ERRORS:
            pass  # the user of a real cluster may not be allowed to look around
        except Exception as error:  # it must not replace the TimeoutError; its text may quote a Secret
            clues.lines.append(f"  the search for more causes has failed with {type(error).__name__}")

    reason = timeout.reason
    if clues.has_lost_writes:
        reason = reason.replace(f": {NO_REPORT}", "")  # a controller may have tried
    lines = [reason, *clues.lines, *tail.splitlines()[1:]]
    if clues.evidence is not None:
        lines = [clues.evidence.redact(line) for line in lines]
    # A condition may have a whole traceback as its message, which would push out the lines below it.
    lines = [" ".join(line.splitlines()) for line in lines]
    lines[0] = f"{timeout.headline}: {lines[0]}{hint}"
    return fit_message("\n".join(map(sanitize, lines)))


def fit_message(message: str) -> str:
    """Shortens a message to MAX_LINES and MAX_CHARS. The longest lines lose their middle, so that each keeps its point."""
    lines = message.splitlines()
    if len(lines) > MAX_LINES:
        lines = first_lines(lines, MAX_LINES - 1, noun="line")
    width = MAX_CHARS
    while sum(min(len(line), width) + 1 for line in lines) > MAX_CHARS:
        width -= 1
    return "\n".join(shorten(line, width) for line in lines)


def shorten(line: str, width: int) -> str:
    """Cuts the middle out of a line that is longer than `width`."""
    if len(line) <= width:
        return line
    end_chars = width // 3
    return f"{line[: width - end_chars - 1]}…{line[-end_chars:]}"


@dataclass
class _Clues:
    """Collects the lines below the first one. A search that fails halfway leaves those that it has found."""

    client: Client
    timeout: Timeout
    evidence: Evidence | None = None
    has_lost_writes: bool = False
    lines: list[str] = field(default_factory=list)

    def _add(self, line: str) -> None:
        if line and f"  {line}" not in self.lines:
            self.lines.append(f"  {line}")

    async def search(self) -> None:
        timeout = self.timeout
        self._add_lost_requests()
        if timeout.resource is not None:
            if timeout.obj is None:
                await self._add_neighbors(timeout.resource)
            else:
                await self._add_word(timeout.resource, timeout.obj)
        # A built-in controller's own account of the object is enough. That of an operator may be vague or old.
        if timeout.verdict is Verdict.NOT_READY and not self._is_custom(timeout.resource):
            return
        if self.evidence is not None:
            for line in self.evidence.last_errors:
                self._add(line)
        if timeout.resource is not None and timeout.obj is not None and self._is_custom(timeout.resource):
            self._add(self._describe_missing_watch(timeout.resource.name, timeout.obj))
        if timeout.resource is not None:
            await self._add_related_problems(timeout.resource)

    # ---- requests ----

    def _add_lost_requests(self) -> None:
        evidence, resource = self.evidence, self.timeout.resource
        if evidence is None:
            return
        lost = list(filter(self._concerns_object, evidence.lost_writes)) or evidence.lost_writes
        lines = [str(write) for write in lost[-MAX_LOST_WRITES:]]
        if resource is not None:
            lines += evidence.describe_denied_reads(resource.name)[:1]
        self.has_lost_writes = bool(lost)
        for line in lines:
            self._add(f"before that: {line}")

    def _concerns_object(self, write: LostWrite) -> bool:
        """Returns whether a write was for the awaited object, for one that it owns, or for one of the same name."""
        timeout, request = self.timeout, write.request
        if timeout.namespace and request.namespace not in ("", timeout.namespace):
            return False
        if timeout.name:
            return timeout.name in (request.name, *write.owner_names)
        return timeout.resource is not None and request.resource == timeout.resource.name.plural

    def _is_custom(self, resource: ServedResource | None) -> bool:
        if resource is None or self.evidence is None:
            return False
        served = self.evidence.catalog.find(resource.name.group, resource.name.version, resource.name.plural)
        return served is not None and served.is_custom

    def _describe_missing_watch(self, resource: ResourceName, obj: Object) -> str:
        if self.evidence is None or self.has_lost_writes:
            return ""
        if status_of(obj) and self.timeout.until != "deleted":
            return ""  # a client has written its status, perhaps the test itself
        return self.evidence.describe_missing_watch(resource, obj["metadata"].get("namespace", ""))

    # ---- other objects ----

    async def _add_neighbors(self, resource: ServedResource) -> None:
        timeout, plural = self.timeout, resource.name.plural
        objects, _ = await self.client.list_all(resource.name, timeout.namespace)
        if timeout.name:
            self._add(neighbors.describe_near_names(plural, timeout.name, objects))
            self._add(await neighbors.describe_other_kinds(self.client, resource, timeout.name, timeout.namespace))
        elif timeout.selector:
            self._add(neighbors.describe_labels(plural, timeout.selector, objects))

    async def _add_word(self, resource: ServedResource, obj: Object) -> None:
        until = self.timeout.until
        if isinstance(until, str) and find_word(until):
            events: Sequence[Object] = ()
            with suppress(StatusError):
                selector = f"involvedObject.uid={obj['metadata'].get('uid')}"
                events, _ = await self.client.list_all(EVENTS, self.timeout.namespace, field_selector=selector)
            self._add(explain_word(resource.kind, obj, until, events, is_ready=self.timeout.verdict is Verdict.READY))

    async def _add_related_problems(self, resource: ServedResource) -> None:
        """Adds the problems of the objects that should have created or filled the awaited one."""
        timeout = self.timeout
        problems = (await diagnose(self.client, timeout.namespace)).without_progress().problems
        others = [
            problem
            for problem in problems
            if (problem.kind, problem.object["metadata"]["name"]) != (resource.kind, timeout.name)
        ]
        related = [
            problem
            for problem in others
            if problem.severity is not Severity.UNKNOWN
            and neighbors.is_related(problem, timeout.name, timeout.selector)
        ]
        for problem in related[:MAX_PROBLEMS]:
            if problem.message not in timeout.reason:
                self._add(str(problem))
        if timeout.obj is None and not related:
            await self._add_unwatched([problem for problem in others if problem.obstacle.explanation == NO_REPORT])

    async def _add_unwatched(self, unreported: Sequence[Problem]) -> None:
        """Names a custom object that no operator has seen. That operator might have created the absent object."""
        discovery = await discover(self.client)
        for problem in unreported:
            group = str(problem.object.get("apiVersion")).rpartition("/")[0]
            resource = discovery.find_kind(group, problem.kind)
            if resource is not None and (line := self._describe_missing_watch(resource.name, dict(problem.object))):
                self._add(f"{problem.name} has no status, and {line}")
                return
