"""Plays generated scenarios on the reference server, and records the requests with its responses."""

from __future__ import annotations

import asyncio
import re
import sys
from collections.abc import AsyncIterator, Iterable
from itertools import count
from typing import Any, NamedTuple

from apiserver.client import Transport
from apiserver.errors import ServerUnreachableError
from tests.apiserver.differential.choices import Choices
from tests.apiserver.differential.kinds.api import Api, Resource
from tests.apiserver.differential.kinds.lists import OBJECTS, CollectionScenario
from tests.apiserver.differential.kinds.scenarios import Scenario
from tests.apiserver.differential.kinds.session import Request, Response, Session, has_controller

_WEIGHTS = {
    "pods": 8,
    "services": 6,
    "podtemplates": 3,
    "jobs": 3,
    "persistentvolumes": 2,
    "statefulsets": 2,
    "resourceclaims": 2,
}
"""The scenarios of a resource in each round, if it is not 1. These have the most fields or rules."""
_COLLECTION_SHARE = 0.08
_READ_BY_ADMISSION = ("PriorityClass", "StorageClass", "IngressClass", "RuntimeClass", "Node", "Service", "ServiceCIDR")
_INFORMER_LAG_S = 0.05
"""The pause after a scenario whose deleted objects kube-apiserver must forget before the next one."""
MAX_ABORTED = 50
"""After more requests without a response, the reference server counts as down, and the run fails."""


class Step(NamedTuple):
    request: Request
    response: Response


class Recorded(NamedTuple):
    """A played scenario. `id` is the resource's ID and a number, such as "apps/v1/deployments/48"."""

    id: str
    seed: int
    steps: list[Step]

    @classmethod
    def from_row(cls, row: Any) -> Recorded:
        return cls(row[0], row[1], [Step(Request(*request), Response(*response)) for request, response in row[2]])


class AbortedError(Exception):
    """The reference server has panicked or sent no response."""


async def record(transport: Transport, api: Api, seed: int, only: str = "") -> AsyncIterator[Recorded]:
    """Yields scenarios without end. `only` is a regular expression for their IDs, and does not change a scenario."""
    aborted = 0
    for number, resource in _schedule(api):
        name = f"{resource.id}/{number}"
        if not re.search(only, name):
            continue
        try:
            yield Recorded(name, seed, await _play(transport, api, resource, Choices(f"{seed} {name}"), number))
        except AbortedError as error:
            print(f"{name} is left out: {error}", file=sys.stderr)
            if (aborted := aborted + 1) > MAX_ABORTED:
                raise


def _has_panicked(response: Response) -> bool:
    is_text = response.content_type.startswith("text/")
    return response.code >= 500 and (is_text or bool(re.search("panic|runtime error", str(response.body))))


def _mark_new_second(steps: list[Step]) -> None:
    """Marks the last write. If its response was a Table, for example, only a later read has shown its time."""
    index = max(index for index, step in enumerate(steps) if step.request.method != "GET")
    request, response = steps[index]
    steps[index] = Step(request._replace(is_in_new_second=True), response)


def _schedule(api: Api) -> Iterable[tuple[int, Resource]]:
    resources = [resource for resource in api.resources if "create" in resource.verbs]
    one_round = [resource for resource in resources for _ in range(_WEIGHTS.get(resource.name, 1))]
    return ((number * OBJECTS, one_round[number % len(one_round)]) for number in count())


async def _play(transport: Transport, api: Api, resource: Resource, choices: Choices, number: int) -> list[Step]:
    session = Session(transport)
    steps: list[Step] = []

    async def send(requests: list[Request]) -> list[Response]:
        previous_write_time = session.last_write_time
        try:
            responses = await session.send(requests)
        except ServerUnreachableError as error:
            raise AbortedError(requests) from error
        if any(_has_panicked(response) for response in responses):
            raise AbortedError(requests)
        steps.extend(map(Step, requests, responses, strict=False))
        if previous_write_time and session.last_write_time > previous_write_time:
            _mark_new_second(steps)
        return responses

    try:
        if "watch" in resource.verbs and not has_controller(resource.id) and choices.chance(_COLLECTION_SHARE):
            await CollectionScenario(resource, choices, number, send).play()
        else:
            await Scenario(api, resource, choices, number, send).play()
    finally:
        await session.close()
    if resource.kind in _READ_BY_ADMISSION:
        await asyncio.sleep(_INFORMER_LAG_S)
    return steps
