"""The checker notices each defect that is planted between a working API server and an informer."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from random import Random
from typing import NamedTuple

import kvcluster
from apiserver.client import Transport
from tests.histories.history import Object, Problem, Verb
from tests.histories.in_process import run_in_process
from tests.histories.reads.checker import check_final_state, check_session
from tests.histories.reads.history import BOOKMARK, CONFIG_MAPS, ListKind, Selector, Session
from tests.histories.reads.informers import Informer
from tests.histories.reads.oracle import Oracle
from tests.histories.reads.writers import prepare
from tests.kvcluster.failover.virtual import in_virtual_time


class Defect(NamedTuple):
    """What a server does wrong.

    Attributes:
        events: Returns what a watch sends in place of its three events.
        list_age: By how many revisions a consistent list is too old.
        hides_age: Whether that list claims the newest resourceVersion.
    """

    events: Callable[[Object, Object, Object], list[Object]] = lambda *events: list(events)
    list_age: int = 0
    hides_age: bool = False


def bookmark(event: Object) -> Object:
    return {
        "type": BOOKMARK,
        "object": {"metadata": {"resourceVersion": event["object"]["metadata"]["resourceVersion"]}},
    }


DEFECTS = [
    (Defect(), []),
    (Defect(lambda a, b, c: [a, bookmark(a), b, c, bookmark(c)]), []),
    (Defect(lambda a, b, c: [a, c]), [Problem.MISSED_EVENT, Problem.STALE_INFORMER]),
    (Defect(lambda a, b, c: [a, b]), [Problem.STALE_INFORMER]),
    (Defect(lambda a, b, c: [a, b, b, c]), [Problem.REPEATED_EVENT]),
    (Defect(lambda a, b, c: [b, a, c]), [Problem.SWAPPED_EVENTS]),
    (Defect(lambda a, b, c: [a, {**b, "type": "MODIFIED"}, c]), [Problem.WRONG_EVENT]),
    (Defect(lambda a, b, c: [a, bookmark(b), b, c]), [Problem.EARLY_BOOKMARK]),
    (Defect(list_age=1), [Problem.STALE_LIST, Problem.STALE_INFORMER]),
    (Defect(list_age=1, hides_age=True), [Problem.WRONG_LIST, Problem.STALE_INFORMER]),
]


class DefectiveStream:
    def __init__(self, stream, defect: Defect) -> None:
        self.status = stream.status
        self.close = stream.close
        self._lines = aiter(stream)
        self._defect = defect

    async def __aiter__(self) -> AsyncIterator[str]:
        events = [json.loads(await anext(self._lines)) for _ in range(3)]
        for event in self._defect.events(*events):
            yield json.dumps(event)


class DefectiveTransport:
    def __init__(self, transport: Transport, defect: Defect) -> None:
        self._transport = transport
        self._defect = defect

    async def request(self, method, path, **options):
        newest = json.loads((await self._transport.request(method, path, **options)).body)["metadata"]
        revision = int(newest["resourceVersion"]) - self._defect.list_age
        query = {"resourceVersion": str(revision), "resourceVersionMatch": "Exact"}
        response = await self._transport.request(method, path, query=list(query.items()))
        if self._defect.hides_age:
            return response._replace(body=json.dumps({**json.loads(response.body), "metadata": newest}).encode())
        return response

    async def stream(self, method, path, **options):
        return DefectiveStream(await self._transport.stream(method, path, **options), self._defect)


async def find_problems(transport: Transport, oracle: Oracle, defect: Defect) -> list[Problem]:
    async def create(count: int) -> None:
        for _ in range(count):
            await prepare(transport, Verb.CREATE, CONFIG_MAPS.path("default"), {"metadata": {"generateName": "c"}})
        await oracle.catch_up()

    informer = Informer(CONFIG_MAPS, [DefectiveTransport(transport, defect)], lambda: oracle.revision, Random(1))
    informer.is_restless = False
    await create(1)
    session = Session(CONFIG_MAPS, Selector(), ListKind.PLAIN, server=0, required=oracle.revision)
    await informer.read_list(session)
    await create(3)
    await informer.watch(session, server=0)
    changes = oracle.changes[CONFIG_MAPS]
    violations = [*check_session(session, changes), check_final_state(session, changes)]
    return [violation.problem for violation in violations if violation is not None]


def test_each_planted_defect_is_reported_as_what_it_is():
    async def run() -> list[list[Problem]]:
        async with (
            run_in_process(1, seed=1, controllers=()) as plane,
            await kvcluster.connect(plane.store_urls) as store,
            asyncio.TaskGroup() as tasks,
        ):
            oracle = Oracle(store)
            recording = tasks.create_task(oracle.run())
            found = [await find_problems(plane.transports[0], oracle, defect) for defect, _ in DEFECTS]
            recording.cancel()
        return found

    assert in_virtual_time(run()) == [problems for _, problems in DEFECTS]
