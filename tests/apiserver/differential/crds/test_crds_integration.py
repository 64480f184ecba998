"""The differential test of CRDs works: two of our own servers agree, and a planted difference is found and minimized.

`make differential` runs it against kube-apiserver.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import cycle
from typing import Any

from apiserver.client import Transport, TransportResponse
from apiserver.config import ApiServerConfig
from apiserver.server import ApiServer
from kvcluster import AsyncCluster
from tests.apiserver.differential.choices import draw_palettes
from tests.apiserver.differential.crds.comparison import MAP_ORDER, Comparison, Pair
from tests.apiserver.differential.crds.minimize import minimize, size_of
from tests.apiserver.differential.crds.scenarios import Request, Scenario
from tests.apiserver.differential.crds.servers import Cause, Response
from tests.apiserver.servers import running


@asynccontextmanager
async def our_server() -> AsyncIterator[Transport]:
    async with AsyncCluster(members=1) as store, running(ApiServer(ApiServerConfig(), store.client())) as server:
        yield server.in_process_transport()


class LosesStatus:
    """A transport with a bug: it drops the status from the objects that are created."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    async def request(self, method: str, path: str, *, body: bytes, **options: Any) -> TransportResponse:
        if method == "POST" and path.endswith("/things"):
            body = json.dumps({key: value for key, value in json.loads(body).items() if key != "status"}).encode()
        return await self._transport.request(method, path, body=body, **options)


def test_a_seed_determines_its_scenarios():
    first, again, other = ([Scenario(palette).crd() for palette in draw_palettes(seed, 2)] for seed in (1, 1, 2))
    assert first == again != other


async def test_equal_servers_have_no_differences():
    async with our_server() as one, our_server() as other:
        comparison = Comparison(one, other)
        for palette in draw_palettes(1, 20):
            await comparison.play(Scenario(palette))
            if "update, tightened" in comparison.counts:
                break
    assert not comparison.findings
    assert {"check CRD", "create", "patch", "apply", "update, tightened"} <= comparison.counts.keys()
    assert {201, 422} <= comparison.counts["check CRD"].keys()


async def test_a_difference_is_found_and_minimized():
    async with our_server() as one, our_server() as other:
        comparison = Comparison(one, LosesStatus(other))
        for palette in draw_palettes(1, 20):
            await comparison.play(Scenario(palette))
            if comparison.findings:
                break
        found = next(iter(comparison.findings.values()))[0]
        smaller = await minimize(comparison, found, attempts=20)
    assert [request.verb for request in smaller.requests] == ["create CRD", "create"]
    assert "status" in smaller.requests[-1].body
    assert size_of(smaller) < size_of(found)


class Rejects:
    """A session that rejects requests with each of its messages in turn."""

    def __init__(self, *messages: str) -> None:
        self._messages = cycle(messages)

    async def send(self, request: Request) -> Response:
        return Response(422, None, [Cause("spec", "FieldValueInvalid", next(self._messages))], "")


async def test_a_difference_is_random_only_if_the_real_server_also_sends_our_response():
    false, error = "failed rule: self == oldSelf", "invalid data evaluating rule: self == oldSelf"
    request = Request("update", "thing")
    random = await Pair(Rejects(false, false, error), Rejects(error)).send(request)
    assert random.difference.explain(request) == MAP_ORDER
    constant = await Pair(Rejects(false), Rejects(error)).send(request)
    assert constant.difference.explain(request) is None
