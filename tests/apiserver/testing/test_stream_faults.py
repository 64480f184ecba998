"""Each fault meets each kind of request. Either the client sees an effect, or the fault is reported as unused."""

from __future__ import annotations

import asyncio
import functools
import inspect
import json
import math
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple
from urllib.parse import urlencode

import aiohttp
import pytest

from apiserver import AsyncFault, AsyncLocalCluster, LocalCluster
from apiserver.testing.local_backend import log_followers
from kvcluster.errors import UnusedFaultError
from kvcluster.harness.faults import open_streams
from kvcluster.virtual_time.virtual_clock import VirtualClock
from tests.evidence.all_records import list_records
from tests.evidence.method_records import ALL_REQUESTS, STREAMS, WATCHES
from tests.helpers.repetitions import integration_after
from tests.helpers.waiting import WAIT_S

pytestmark = pytest.mark.usefixtures("no_stream_wait")

CLOCK = VirtualClock("manual")
SCRIPT = "echo first; sleep 10; echo second"
EXEC = urlencode([("command", "sh"), ("command", "-c"), ("command", SCRIPT), ("stdout", "true")])
STATUS_CHANNEL = b"\x03"
LONG_S = 1000
"""A delay that outlasts the observation."""


class Kind(NamedTuple):
    """A kind of request. `path` is relative to the pods of the namespace, and has `{}` for the name of the pod."""

    resource: str
    path: str
    method: str = "GET"
    protocol: str | None = None
    """The subprotocol of a WebSocket; None for a request without an upgrade."""


KINDS = {
    "get": Kind("pods", "/{}"),
    "head": Kind("pods", "/{}", "HEAD"),
    "list": Kind("pods", "?resourceVersion=0&fieldSelector=metadata.name={}"),
    "log": Kind("pods/log", "/{}/log"),
    "watch": Kind("pods", "?watch=true&fieldSelector=metadata.name={}"),
    "watch over a WebSocket": Kind("pods", "?watch=true&fieldSelector=metadata.name={}", protocol=""),
    "followed log": Kind("pods/log", "/{}/log?follow=true"),
    "followed log over a WebSocket": Kind("pods/log", "/{}/log?follow=true", protocol="binary.k8s.io"),
    "exec": Kind("pods/exec", "/{}/exec?container=idle&" + EXEC, protocol="v4.channel.k8s.io"),
}
FAULTS = {name: record for name, record in list_records(LocalCluster).items() if record.acts_on is not None}


@dataclass
class Seen:
    """What a client has seen so far. `end` is "" while the response is incomplete."""

    status: int = 0
    body: bytes = b""
    end: str = ""
    frames: list[bytes] = field(default_factory=list)

    def summarize(self, pod: str) -> tuple[object, ...]:
        """Returns what is the same in all runs without a fault."""
        words = (pod.encode(), b"first", b"second", b"Success", b"terminated")
        return self.status, [word in self.body for word in words], self.end


async def request(kube: AsyncLocalCluster, kind: Kind, pod: str, seen: Seen) -> None:
    url = f"{kube.url}/api/v1/namespaces/default/pods{kind.path.format(pod)}"
    if kind.resource == "pods/log":
        url += "&container=writer" if "?" in url else "?container=writer"
    async with aiohttp.ClientSession(headers={"User-Agent": "follower"}, middlewares=[send_once]) as session:
        try:
            if kind.protocol is None:
                async with session.request(kind.method, url) as response:
                    seen.status = response.status
                    async for chunk in response.content.iter_any():
                        seen.body += chunk
                seen.end = "complete"
                return
            async with session.ws_connect(
                url, origin="http://localhost", protocols=[kind.protocol] if kind.protocol else []
            ) as socket:
                seen.status = 101
                while (message := await socket.receive()).type in (aiohttp.WSMsgType.BINARY, aiohttp.WSMsgType.TEXT):
                    seen.frames.append(message.data if isinstance(message.data, bytes) else message.data.encode())
                    seen.body += seen.frames[-1]
                seen.end = "complete" if message.type is aiohttp.WSMsgType.CLOSE else "broken"
        except aiohttp.ClientError, ConnectionError:
            seen.end = "broken"


async def send_once(sent: aiohttp.ClientRequest, send: Callable[..., Awaitable[aiohttp.ClientResponse]]) -> Any:
    """Keeps aiohttp from retrying a GET whose connection breaks."""
    try:
        return await send(sent)
    except (aiohttp.ServerDisconnectedError, aiohttp.ClientOSError) as error:
        raise aiohttp.ClientError from error


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    # The tests read their streams themselves, so no `settle` has a reaction to wait for.
    with LocalCluster(nodes=1, time=CLOCK, reaction_time_s=0) as kube:
        yield kube


def in_cluster_loop(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Runs a test in the event loop of the cluster, so that `settle` also waits for the test's clients."""

    @functools.wraps(test)
    def run(kube: LocalCluster, **parameters: Any) -> None:
        asyncio.run_coroutine_threadsafe(test(kube.aio, **parameters), CLOCK.loop).result()

    return run


async def start_pod(kube: AsyncLocalCluster) -> str:
    """Starts a pod whose container `writer` runs SCRIPT. Returns its name."""
    containers = [
        {"name": "writer", "image": "busybox", "command": ["sh", "-c", SCRIPT]},
        {"name": "idle", "image": "busybox", "command": ["sleep", "infinity"]},
    ]
    spec = {"restartPolicy": "Never", "containers": containers}
    (pod,) = await kube.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"generateName": "task-"}, "spec": spec})
    name: str = pod["metadata"]["name"]
    await kube.wait(f"pod/{name}", "Running")
    return name


class Call:
    """A request of a client that runs beside the test."""

    def __init__(self, kube: AsyncLocalCluster, kind: Kind, pod: str) -> None:
        self.seen = Seen()
        self._kube = kube
        self._task = asyncio.create_task(request(kube, kind, pod, self.seen))

    async def __aenter__(self) -> Seen:
        await self._kube.settle()
        return self.seen

    async def wait_for_end(self) -> None:
        await self._task

    async def __aexit__(self, *_: object) -> None:
        self._task.cancel()
        with suppress(asyncio.CancelledError):
            await self._task


async def observe(kube: AsyncLocalCluster, kind: Kind, name: str = "", moment: str = "") -> tuple[object, bool]:
    """Makes one request while the pod writes and exits. Returns what the client has seen, and whether the fault was used."""
    before_pod = await kube.client().list("namespaces")
    pod = await start_pod(kube)
    faults: list[AsyncFault] = []

    async def inject() -> None:
        version = before_pod["metadata"]["resourceVersion"]
        arguments = FAULTS[name].replace_arguments(seconds=LONG_S, user="*", resource_version=version)
        with suppress(UnusedFaultError):  # a fault that acts at once also reports at once
            faults.append(await getattr(kube, name)(resource=kind.resource, user_agent="follower", **arguments))

    if moment == "before":
        await inject()
    async with Call(kube, kind, pod) as seen:
        if moment == "during":
            await inject()
        await kube.advance(20)
        await kube.settle()
        summary = seen.summarize(pod)
        is_used = False
        for fault in faults:
            with suppress(UnusedFaultError):
                await fault.end()
                is_used = True
    return summary, is_used


def test_every_fault_has_a_case():
    methods = inspect.getmembers(AsyncLocalCluster, inspect.isfunction)
    faults = {name for name, method in methods if method.__annotations__.get("return") == "AsyncFault"}
    assert faults == {*FAULTS, "outage"}  # an outage selects no requests, and has a test of its own
    assert set(KINDS) == ALL_REQUESTS


@pytest.mark.integration
@pytest.mark.parametrize("kind", KINDS)
@in_cluster_loop
async def test_a_fault_is_used_exactly_if_the_client_sees_it(kube: AsyncLocalCluster, kind: str):
    undisturbed, _ = await observe(kube, KINDS[kind])
    for name, record in FAULTS.items():
        for moment, effective in record.acts_on._asdict().items():
            summary, is_used = await observe(kube, KINDS[kind], name, moment)
            assert is_used == (summary != undisturbed), f"{name} {moment}: {summary}, and without it {undisturbed}"
            assert is_used == (kind in effective), f"{name} {moment}"


@pytest.mark.parametrize("kind", integration_after(1, sorted(STREAMS)))
@pytest.mark.parametrize(("name", "end"), [("drop_watches", "broken"), ("end_watches", "complete")])
@in_cluster_loop
async def test_a_stream_breaks_or_ends_cleanly(kube: AsyncLocalCluster, kind: str, name: str, end: str):
    async with Call(kube, KINDS[kind], await start_pod(kube)) as seen:
        fault = await getattr(kube, name)(resource=KINDS[kind].resource)
        await kube.settle()
        assert (fault.hits, seen.end) == (1, end)
        assert not any(frame.startswith(STATUS_CHANNEL) and frame[1:] for frame in seen.frames)


@pytest.mark.parametrize("kind", integration_after(1, sorted(STREAMS)))
@in_cluster_loop
async def test_an_outage_ends_watches_and_breaks_other_streams(kube: AsyncLocalCluster, kind: str):
    call = Call(kube, KINDS[kind], await start_pod(kube))
    async with call as seen, await kube.outage():
        await call.wait_for_end()
    assert seen.end == ("complete" if kind in WATCHES else "broken")


@pytest.mark.integration
@in_cluster_loop
async def test_a_silent_exec_goes_on_afterward_and_new_ones_work(kube: AsyncLocalCluster):
    pod = await start_pod(kube)
    async with Call(kube, KINDS["exec"], pod) as silenced:
        silence = await kube.silence_connections(resource="pods/exec")
        async with Call(kube, KINDS["exec"], pod) as later:
            await kube.advance(20)
            await kube.settle()
        assert (later.end, silenced.end) == ("complete", "")
        await silence.end()
        await kube.settle()
        assert silenced.frames == later.frames
        assert json.loads(silenced.frames[-1].removeprefix(STATUS_CHANNEL))["status"] == "Success"


@pytest.mark.parametrize("resource", integration_after(1, [None, "pods"]))
@pytest.mark.parametrize("kind", ["followed log", "exec"])
@in_cluster_loop
async def test_a_fault_for_watches_spares_other_streams(kube: AsyncLocalCluster, kind: str, resource: str | None):
    async with Call(kube, KINDS[kind], await start_pod(kube)):
        with pytest.raises(UnusedFaultError, match="matched no open watch"):
            await (kube.drop_watches(resource=resource) if resource else kube.drop_watches())


@in_cluster_loop
async def test_the_log_of_a_pod_without_a_node_can_be_cut(kube: AsyncLocalCluster):
    """The response has the status 204 and no body, so there is no half that could be left out."""
    spec = {"schedulerName": "none", "containers": [{"name": "writer", "image": "busybox"}]}
    await kube.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "pending"}, "spec": spec})
    await kube.cut(resource="pods/log")
    async with Call(kube, KINDS["log"], "pending") as seen:
        assert seen.end == "broken"


@pytest.mark.integration
@pytest.mark.parametrize("kind", ["watch", "followed log", "exec"])
@pytest.mark.parametrize("ends_first", [0, 1], ids=["older ends first", "newer ends first"])
@pytest.mark.parametrize(
    "names",
    [
        ("silence_connections", "silence_connections"),
        ("silence_connections", "hold_events"),
        ("hold_events", "silence_connections"),
    ],
    ids="+".join,
)
@in_cluster_loop
async def test_a_silence_and_another_fault_do_not_end_each_other(
    kube: AsyncLocalCluster, kind: str, names: tuple[str, str], ends_first: int
):
    async with Call(kube, KINDS[kind], await start_pod(kube)) as seen:
        before, faults = seen.body, []
        for name, seconds in zip(names, (5, 15), strict=True):
            faults.append(await getattr(kube, name)(resource=KINDS[kind].resource))
            await kube.advance(seconds)
        await faults.pop(ends_first).end()
        await kube.settle()
        assert (seen.body, seen.end) == (before, "")
        await faults.pop().end()
        await kube.settle()
        assert (b"terminated" if kind == "watch" else b"second") in seen.body


@pytest.mark.parametrize("kind", ["followed log", "exec"])
@in_cluster_loop
async def test_a_stream_of_a_failed_node_is_closed_when_its_client_leaves(kube: AsyncLocalCluster, kind: str):
    pod = await start_pod(kube)
    node = kube.node((await kube.get(f"pod/{pod}"))["spec"]["nodeName"])
    async with Call(kube, KINDS[kind], pod):
        await node.fail()
        await kube.settle()
    await kube.settle()
    with pytest.raises(UnusedFaultError):
        await kube.drop_watches(resource=KINDS[kind].resource)


@pytest.mark.integration
@in_cluster_loop
async def test_a_silent_log_loses_nothing_of_a_large_output(kube: AsyncLocalCluster, monkeypatch):
    monkeypatch.setattr(log_followers, "STALL_S", 0)
    pod = await start_pod(kube)
    lines = ["x" * 1_000_000] * 9  # more than the server buffers for a client
    call = Call(kube, KINDS["followed log"], pod)
    async with call as seen:
        async with await kube.silence_connections(resource="pods/log"):
            await kube.pods(name=pod, container="writer").write_log(lines)
            await kube.advance(20)
            await kube.settle()
        await call.wait_for_end()
        assert (len(seen.body.splitlines()), seen.end) == (len(["first", *lines, "second"]), "complete")


@pytest.mark.parametrize("name", ["drop_watches", "end_watches", "expire_watches", "silence_connections"])
@in_cluster_loop
async def test_a_fault_waits_for_its_stream_in_each_round(kube: AsyncLocalCluster, name: str, monkeypatch):
    monkeypatch.setattr(open_streams, "STREAM_WAIT_S", WAIT_S)
    for _ in range(2):
        injecting = asyncio.ensure_future(getattr(kube, name)(resource="pods"))
        async with Call(kube, KINDS["watch"], "task"), await injecting as fault:
            assert fault.hits == 1
        await kube.settle()


@in_cluster_loop
async def test_an_optional_fault_waits_for_no_stream(kube: AsyncLocalCluster, monkeypatch):
    monkeypatch.setattr(open_streams, "STREAM_WAIT_S", math.inf)
    async with asyncio.timeout(WAIT_S):
        assert (await kube.drop_watches(resource="secrets", optional=True)).hits == 0


@pytest.mark.parametrize("name", ["end_watches", "drop_watches"])
@pytest.mark.parametrize("kind", ["followed log", "followed log over a WebSocket"])
@in_cluster_loop
async def test_a_fault_does_not_overtake_a_written_line(kube: AsyncLocalCluster, kind: str, name: str, monkeypatch):
    monkeypatch.setattr(log_followers, "FLUSH_S", WAIT_S)
    pod = await start_pod(kube)
    calls = [Call(kube, KINDS[kind], pod) for _ in range(2)]
    async with calls[0], calls[1]:
        await kube.pods(name=pod).write_log("last")
        await getattr(kube, name)(resource="pods/log")
        for call in calls:
            await call.wait_for_end()
            assert call.seen.body == b"first\nlast\n"


@pytest.mark.integration
@in_cluster_loop
async def test_a_follower_that_does_not_read_blocks_no_write(kube: AsyncLocalCluster, monkeypatch):
    monkeypatch.setattr(log_followers, "FLUSH_S", None)
    monkeypatch.setattr(log_followers, "STALL_S", 0.01)
    pod = await start_pod(kube)
    url = f"{kube.url}/api/v1/namespaces/default/pods/{pod}/log?follow=true&container=writer"
    async with asyncio.timeout(WAIT_S), aiohttp.ClientSession() as session, session.get(url):
        for _ in range(20):  # more than the sockets buffer
            await kube.pods(name=pod, container="writer").write_log("x" * 1_000_000)
