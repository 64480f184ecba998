"""Serves the responses of a scenario, plays its pods on any API server, and replays a recording on our scheduler.

A recording is a row [name, extenders, bound pods, cases, outcomes], with an `Outcome` for each case.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager, suppress
from typing import Any, NamedTuple

from aiohttp import web

from apiserver.client import Client, Object, find_condition, wait_for
from apiserver.config import ApiServerConfig
from apiserver.scheduler import Scheduler, parse_config
from apiserver.server import ApiServer
from apiserver.server.auth import User
from kvcluster import AsyncCluster
from kvcluster.support.concurrency.tasks import cancel_tasks
from tests.apiserver.differential.fields import differing_fields
from tests.apiserver.differential.scheduler_extenders.scenarios import NODES, Case, Scenario, configuration, node
from tests.apiserver.differential.scheduler_queue.player import DISABLED_ADMISSION, NAMESPACE
from tests.apiserver.differential.versions import compared_version
from tests.apiserver.servers import running
from tests.helpers.clocks import ManualTimerClock
from tests.helpers.waiting import WAIT_S

NO_RETRY_S = 3600
"""A backoff with which each pod gets one attempt."""
FEATURE_GATES = {"SchedulerPopFromBackoffQ": False}


class Outcome(NamedTuple):
    """The pod's node, or the reason and message of its condition. `requests` has the nodes that were sent, by path."""

    node: str
    reason: str
    message: str
    requests: dict[str, list[str]]


class Extenders:
    """The server of all extenders of a scenario. It gives the `responses` of a case, and notes the `requests`."""

    def __init__(self) -> None:
        self.url = ""
        self.responses: dict[str, tuple[int, str]] = {}
        self.requests: dict[str, list[str]] = {}

    async def handle(self, request: web.BaseRequest) -> web.Response:
        arguments = await request.json()
        names = arguments["NodeNames"] or [item["metadata"]["name"] for item in arguments["Nodes"]["items"]]
        self.requests[request.path] = sorted(names)
        status, body = self.responses[request.path]
        return web.Response(status=status, text=body, content_type="application/json")


@asynccontextmanager
async def serve_extenders() -> AsyncIterator[Extenders]:
    extenders = Extenders()
    runner = web.ServerRunner(web.Server(extenders.handle, access_log=None))
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        extenders.url = f"http://127.0.0.1:{runner.addresses[0][1]}"
        yield extenders
    finally:
        await runner.cleanup()


async def create_objects(client: Client, scenario: Scenario) -> None:
    for name in NODES:
        await client.create("nodes", node(name))
    for pod in scenario.bound_pods:
        await client.create("pods", pod, NAMESPACE)


def _are_decided(pods: Collection[Object]) -> bool:
    return any(find_condition(pod, "PodScheduled") for pod in pods)


async def play(client: Client, extenders: Extenders, case: Case) -> Outcome:
    """Creates the pod, waits for the scheduler's decision, and deletes the pod."""
    extenders.responses, extenders.requests = case.responses, {}
    name = (await client.create("pods", case.pod, NAMESPACE))["metadata"]["name"]
    async with asyncio.timeout(WAIT_S):
        [pod] = await wait_for(client, "pods", _are_decided, NAMESPACE, field_selector=f"metadata.name={name}")
    condition = find_condition(pod, "PodScheduled") or {}
    await client.delete("pods", name, NAMESPACE, grace_period_s=0)
    message = condition.get("message", "").replace(extenders.url, "URL")
    return Outcome(pod["spec"].get("nodeName", ""), condition.get("reason", ""), message, extenders.requests)


async def replay(recording: list[Any]) -> list[str]:
    """Describes the cases that end differently on our scheduler."""
    scenario = Scenario(*recording[:-1])
    differences = []
    config = ApiServerConfig(version=compared_version(), disabled_admission=DISABLED_ADMISSION)
    async with (
        AsyncCluster(members=1) as store,
        running(ApiServer(config, store.client())) as server,
        serve_extenders() as extenders,
    ):
        client = Client(server.in_process_transport(User("admin", groups=("system:masters",))))
        await create_objects(client, scenario)
        profiles = parse_config(
            configuration(scenario.extenders, extenders.url, NO_RETRY_S), version=compared_version()
        )
        scheduler = Scheduler(
            client, profiles, clock=ManualTimerClock(), version=compared_version(), feature_gates=FEATURE_GATES
        )
        task = asyncio.create_task(scheduler.run())
        try:
            for number, (row, outcome) in enumerate(zip(scenario.cases, recording[-1], strict=True)):
                case, real = Case(*row), Outcome(*outcome)
                ours = await play(client, extenders, case)
                if adds_a_node(scenario, case, real):
                    continue
                for field in differing_fields(*_comparable(real, ours)):
                    differences.append(f"scenario {scenario.name}, pod {number}: {field}\n    {case.responses}")
        finally:
            await cancel_tasks([task])
    return differences


def adds_a_node(scenario: Scenario, case: Case, real: Outcome) -> bool:
    """Returns whether kube-scheduler got a node in `Nodes` that it had not sent. It may choose that node, and we do not."""
    for path, sent in real.requests.items():
        _, number, verb = path.split("/")
        status, body = case.responses[path]
        if verb != "filter" or status != 200:
            continue
        with suppress(ValueError, AttributeError, KeyError, TypeError):  # it has another shape
            result = {key.lower(): value for key, value in json.JSONDecoder().raw_decode(body.lstrip())[0].items()}
            if scenario.extenders[int(number)]["nodeCacheCapable"] and result.get("nodenames") is not None:
                continue
            names = [item["metadata"]["name"] for item in result["nodes"]["items"]]
            if not result.get("error") and any(isinstance(name, str) and name not in sent for name in names):
                return True
    return False


def _comparable(real: Outcome, ours: Outcome) -> tuple[Object, Object]:
    # kube-scheduler passes on a node that was returned twice, and then has it scored even if it is the only one.
    requests = {path: sorted(set(names)) for path, names in real.requests.items()}
    requests = {path: names for path, names in requests.items() if path.endswith("filter") or len(names) > 1}
    # We do not reproduce the messages of Go's JSON decoder.
    is_from_decoder = real.message.endswith("EOF") or real.message.startswith(("json: ", "invalid character "))
    if is_from_decoder and " gave an invalid response to " in ours.message:
        ours = ours._replace(message=real.message)
    # Nor an empty reason, as in "1 , 2 busy".
    if found := re.fullmatch(r"(0/\d nodes are available): (\d.*?)\. (.*)", real.message):
        reasons = [reason for reason in found[2].split(", ") if not reason.strip().isdigit()]
        summary = f" {', '.join(reasons)}." if reasons else ""
        real = real._replace(message=f"{found[1]}:{summary} {found[3]}")
    # kube-scheduler's preemption ignores `filter`, and fails on a node that needs no victims. Ours gives the extender's reason.
    if "preemption: expected at least one victim" in real.message:
        real = real._replace(message=real.message.partition(" preemption: ")[0])
        ours = ours._replace(message=re.split(" (?:no new claims to deallocate, )?preemption: ", ours.message)[0])
    return real._replace(requests=requests)._asdict(), ours._asdict()
