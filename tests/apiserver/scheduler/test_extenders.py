"""Scheduler extenders: HTTP webhooks that speak kube-scheduler's extender protocol."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import pytest
from aiohttp import web

from apiserver.scheduler import SchedulerConfig, parse_config
from tests.apiserver.scheduler.configurations import HEADER
from tests.apiserver.scheduler.conftest import add_node, node_of, pod_with_cpu, unscheduled_because

GPU = "example.com/gpu"


class Extender:
    """A fake extender.

    Attributes:
        responses: The response for each verb. Without one, the status is 500.
        requests: The received requests of each verb.
    """

    def __init__(self) -> None:
        self.responses: dict[str, Any] = {}
        self.requests: dict[str, list[Any]] = {}
        self.url = ""

    async def handle(self, request: web.Request) -> web.Response:
        verb = request.match_info["verb"]
        self.requests.setdefault(verb, []).append(await request.json())
        return web.json_response(self.responses[verb]) if verb in self.responses else web.Response(status=500)


@pytest.fixture
async def extender() -> AsyncIterator[Extender]:
    app, extender = web.Application(), Extender()
    app.router.add_post("/gpus/{verb}", extender.handle)
    runner = web.AppRunner(app)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    extender.url = f"{site.name.rsplit(':', 1)[0]}:{runner.addresses[0][1]}/gpus"
    yield extender
    await runner.cleanup()


def config(url: str, **extender: Any) -> SchedulerConfig:
    return parse_config({**HEADER, "extenders": [{"urlPrefix": url, "weight": 1, **extender}]})


async def test_an_extender_filters_scores_and_binds(api, client, run, extender, eventually):
    for name in ("a", "b", "c"):
        await add_node(client, name)
    extender.responses = {
        "filter": {"nodenames": ["a", "b"], "failedNodes": {"c": "no gpu left"}},
        "prioritize": [{"host": "a", "score": 1}, {"Host": "b", "Score": 9}],
        "bind": {"error": "not yet"},
    }
    run(
        config=config(
            extender.url, filterVerb="filter", prioritizeVerb="prioritize", bindVerb="bind", nodeCacheCapable=True
        )
    )
    await client.create("pods", pod_with_cpu("p"))
    await eventually(lambda: "not yet" in unscheduled_because(api, "p"))
    (filter_request, *_), (bind_request, *_) = extender.requests["filter"], extender.requests["bind"]
    assert filter_request["Pod"]["metadata"]["name"] == "p"
    assert sorted(filter_request["NodeNames"]) == ["a", "b", "c"] and filter_request["Nodes"] is None
    assert sorted(extender.requests["prioritize"][0]["NodeNames"]) == ["a", "b"]
    uid = api.one("pods", "p")["metadata"]["uid"]
    assert bind_request == {"PodName": "p", "PodNamespace": "default", "PodUID": uid, "Node": "b"}
    extender.responses["filter"] = {
        "nodenames": [],
        "failedNodes": {"a": "no gpu", "b": "no gpu"},
        "failedAndUnresolvableNodes": {"c": "broken"},
    }
    await eventually(
        lambda: "0/3 nodes are available: 1 broken, 2 no gpu." in unscheduled_because(api, "p"), step_s=0.1
    )


async def test_an_extender_with_managed_resources_sees_only_their_pods(api, client, run, extender, eventually):
    """Nodes do not report the resource. `ignoredByScheduler` leaves counting it to the extender."""
    await add_node(client, "a")
    managed = [{"name": GPU, "ignoredByScheduler": True}]
    run(config=config(extender.url, filterVerb="filter", managedResources=managed))
    gpu_pod = pod_with_cpu("gpu")
    gpu_pod["spec"]["containers"][0]["resources"] = {"requests": {GPU: "1"}, "limits": {GPU: "1"}}
    await client.create("pods", gpu_pod)
    why = f'running "extender {extender.url}" filter plugin: filter responded with status 500'
    await eventually(lambda: unscheduled_because(api, "gpu") == why)
    await client.create("pods", pod_with_cpu("other"))
    await eventually(lambda: node_of(api, "other") == "a")
    assert {each["Pod"]["metadata"]["name"] for each in extender.requests["filter"]} == {"gpu"}
    extender.responses["filter"] = {"nodes": {"items": [{"metadata": {"name": "a"}}]}}
    await eventually(lambda: node_of(api, "gpu") == "a", step_s=0.1)


async def test_an_unreachable_extender_is_skipped_if_it_is_ignorable(api, client, run, eventually):
    await add_node(client, "a")
    run(config=config("http://127.0.0.1:1/gone", filterVerb="filter", prioritizeVerb="prioritize", ignorable=True))
    await client.create("pods", pod_with_cpu("p"))
    await eventually(lambda: node_of(api, "p") == "a")


async def test_an_extender_restricts_the_victims_of_preemption(api, client, run, extender, eventually):
    await client.create("scheduling.k8s.io/v1/priorityclasses", {"metadata": {"name": "high"}, "value": 1000})
    for name in ("a", "b"):
        await add_node(client, name)
        low = await client.create("pods", pod_with_cpu(f"low-{name}", cpu="1"))
        await client.bind(f"low-{name}", "default", name, uid=low["metadata"]["uid"])
        extender.responses["preempt"] = {"NodeNameToMetaVictims": {name: {"Pods": [{"UID": low["metadata"]["uid"]}]}}}
    run(config=config(extender.url, preemptVerb="preempt"))
    await client.create("pods", pod_with_cpu("high", cpu="1", priorityClassName="high"))
    await eventually(lambda: api.one("pods", "low-b")["metadata"].get("deletionTimestamp"))
    assert "deletionTimestamp" not in api.one("pods", "low-a")["metadata"]
    assert sorted(extender.requests["preempt"][0]["NodeNameToVictims"]) == ["a", "b"]


async def test_an_invalid_url_fails_only_the_requests(client, api, run, eventually):
    await add_node(client, "a")
    run(config=config("example.com", filterVerb="filter"))
    await client.create("pods", pod_with_cpu("p"))
    await eventually(lambda: "unsupported protocol scheme" in str(api.one("pods", "p").get("status")))


async def test_an_extender_that_has_rejected_all_nodes_is_asked_again(api, client, run, extender, eventually):
    await add_node(client, "a")
    extender.responses["filter"] = {"nodenames": [], "failedNodes": {"a": "no gpu"}}
    run(config=config(extender.url, filterVerb="filter", nodeCacheCapable=True))
    await client.create("pods", pod_with_cpu("p"))
    await eventually(lambda: "1 no gpu" in unscheduled_because(api, "p"))
    extender.responses["filter"] = {"nodenames": ["a"]}
    await client.patch("nodes", "a", {"metadata": {"labels": {"gpu": "free"}}})
    await eventually(lambda: node_of(api, "p") == "a", step_s=0.1)
