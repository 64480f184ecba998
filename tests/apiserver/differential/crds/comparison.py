"""Plays scenarios on two API servers in lockstep, counts the cases and collects the differences."""

from __future__ import annotations

import asyncio
import uuid
from collections import Counter, defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import NamedTuple

from apiserver.client import Object, Transport
from apiserver.errors import ServerUnreachableError
from tests.apiserver.differential.crds.differences import Difference, compare
from tests.apiserver.differential.crds.scenarios import Request, Scenario, repaired
from tests.apiserver.differential.crds.servers import Response, Session

SPOILED_CRDS = 12
"""The number of slightly invalid CRDs in a scenario."""
OBJECTS = 50
"""The number of objects that a scenario tries to create."""
UPDATES = 90
"""The number of updates in a scenario, both before and after its schemas are tightened."""
REPAIRS = 4
"""How often a rejected CRD is repaired before it is given up."""
MAX_ABORTED = 20
"""After more requests without a response, the real server counts as down, and the run fails."""
REPETITIONS = 100
"""How often a request with a random response is repeated. Go starts at a key of a small map in 1 of 8 cases or more."""
MAP_ORDER = "random: whether a rule first meets an invalid value in a map, or one that decides its result"


class Finding(NamedTuple):
    """A difference, and the requests that lead to it."""

    requests: list[Request]
    difference: Difference


class Outcome(NamedTuple):
    real: Response
    ours: Response
    difference: Difference | None


class AbortedError(Exception):
    """The real server has sent no response, so there is nothing to compare."""


class Pair(NamedTuple):
    """A session on each server."""

    real: Session
    ours: Session

    async def send(self, request: Request) -> Outcome:
        """Raises AbortedError if the real server closes the connection without a response, and ours responds."""
        real, ours = await asyncio.gather(self.real.send(request), self.ours.send(request), return_exceptions=True)
        if isinstance(ours, BaseException):
            raise ours
        if isinstance(real, BaseException):
            raise AbortedError(real) if isinstance(real, ServerUnreachableError) else real
        difference = compare(request, real, ours)
        if difference and _may_depend_on_map_order(real, ours) and await self._real_also_sends(request, ours):
            difference = difference._replace(reason=MAP_ORDER)
        return Outcome(real, ours, difference)

    async def _real_also_sends(self, request: Request, ours: Response) -> bool:
        """Repeats a request as a dry run, and returns whether one of the real server's responses matches ours."""
        if not request.name:  # a session ignores the query of a CRD
            return False
        dry_run = request._replace(query=f"{request.query}&dryRun=All")
        for _ in range(REPETITIONS):
            if compare(request, await self.real.send(dry_run), ours) is None:
                return True
        return False


def _may_depend_on_map_order(real: Response, ours: Response) -> bool:
    """Returns whether both servers have rejected a request, and only one of them reports some error in a rule."""
    differing = set(real.causes) ^ set(ours.causes)
    return real.code == ours.code and any(" evaluating rule: " in cause.message for cause in differing)


class Comparison:
    """Compares two servers. A case is one request whose responses were compared.

    Attributes:
        counts: The number of cases for each kind of request and each status code of the real server.
        explained: The number of differences for each known reason.
        findings: The unexplained differences, by their signatures.
        aborted: The number of scenarios that ended because the real server sent no response.
    """

    def __init__(self, real: Transport, ours: Transport) -> None:
        self._transports = real, ours
        self.counts: defaultdict[str, Counter[int]] = defaultdict(Counter)
        self.explained: Counter[str] = Counter()
        self.findings: defaultdict[str, list[Finding]] = defaultdict(list)
        self.aborted = 0

    @property
    def cases(self) -> int:
        return sum(codes.total() for codes in self.counts.values())

    @asynccontextmanager
    async def pair(self) -> AsyncIterator[Pair]:
        """Yields sessions in a new API group, and deletes their CRD afterward."""
        group = f"g{uuid.uuid4().hex[:12]}.example.com"
        pair = Pair(*(Session(transport, group) for transport in self._transports))
        try:
            yield pair
        finally:
            await asyncio.gather(*(session.close() for session in pair))

    async def play(self, scenario: Scenario) -> None:
        try:
            async with self.pair() as pair:
                await _Run(self, pair, scenario).play()
        except AbortedError:
            self.aborted += 1
            if self.aborted > MAX_ABORTED:
                raise

    def record(self, requests: list[Request], outcome: Outcome) -> None:
        """Counts the last of the requests as a case."""
        is_tightened = any(request.verb == "update CRD" for request in requests[:-1])
        self.counts[requests[-1].verb + ", tightened" * is_tightened][outcome.real.code] += 1
        if (difference := outcome.difference) is None:
            return
        if why := difference.explain(requests[-1]):
            self.explained[why] += 1
        else:
            self.findings[difference.signature].append(Finding(requests, difference))


class _Run:
    """The state of one scenario. An object is abandoned once the servers may have stored different things."""

    def __init__(self, comparison: Comparison, pair: Pair, scenario: Scenario) -> None:
        self._comparison = comparison
        self._pair = pair
        self._scenario = scenario
        self._writes: list[Request] = []
        self._stored: dict[str, Object] = {}

    async def play(self) -> None:
        scenario = self._scenario
        crd = await self._valid(scenario.crd())
        if crd is None:
            return
        for _ in range(SPOILED_CRDS):
            await self._send(Request("check CRD", body=scenario.spoiled(crd)))
        tightened = await self._valid(scenario.tightened(crd))
        if not await self._is_accepted(Request("create CRD", body=crd)):
            return
        for number in range(OBJECTS):
            await self._send(scenario.create(crd, f"o{number}"))
        await self._update(crd)
        if tightened and self._stored and await self._is_accepted(Request("update CRD", body=tightened)):
            await self._update(tightened)

    async def _valid(self, crd: Object) -> Object | None:
        """Removes from a CRD what either server rejects. Returns None if that does not make it valid."""
        for _ in range(REPAIRS):
            real, ours, _ = await self._send(Request("check CRD", body=crd))
            if real.content and ours.content:
                return crd
            crd = repaired(crd, [cause.field for cause in real.causes + ours.causes])
        return None

    async def _update(self, crd: Object) -> None:
        for number in range(min(UPDATES, 10 * len(self._stored))):
            if names := list(self._stored)[: UPDATES // 6]:
                name = names[number % len(names)]
                await self._send(self._scenario.update(crd, name, self._stored[name]))

    async def _is_accepted(self, request: Request) -> bool:
        real, ours, _ = await self._send(request)
        return bool(real.content and ours.content)

    async def _send(self, request: Request) -> Outcome:
        outcome = real, ours, difference = await self._pair.send(request)
        is_dry_run = request.verb == "check CRD"
        before = [] if is_dry_run else [each for each in self._writes if each.name in ("", request.name)]
        self._comparison.record([*before, request], outcome)
        if difference and (real.content or ours.content):
            self._stored.pop(request.name, None)
        elif real.content and request.name:
            self._stored[request.name] = real.content
        if real.content and not is_dry_run and request.verb != "get":
            self._writes.append(request)
        return outcome
