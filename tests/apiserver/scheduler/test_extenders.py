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
        responses: The response for each verb, or its body as bytes. Without one, the status is 500.
        requests: The received requests of each verb.
    """

    def __init__(self) -> None:
        self.responses: dict[str, Any] = {}
        self.requests: dict[str, list[Any]] = {}
        self.url = ""

    async def handle(self, request: web.Request) -> web.Response:
        verb = request.match_info["verb"]
        self.requests.setdefault(verb, []).append(await request.json())
        if isinstance(self.responses.get(verb), bytes):
            return web.Response(body=self.responses[verb])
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
    why = f"failed filter with extender at URL {extender.url}/filter, code 500"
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


async def test_a_pod_of_higher_priority_is_retried_first_after_a_rejection(api, client, run, extender, eventually):
    await client.create("scheduling.k8s.io/v1/priorityclasses", {"metadata": {"name": "high"}, "value": 1000})
    await add_node(client, "a")
    extender.responses["filter"] = {"nodenames": [], "failedNodes": {"a": "no gpu"}}
    run(config=config(extender.url, filterVerb="filter", nodeCacheCapable=True))
    await client.create("pods", pod_with_cpu("low", cpu="1"))
    await eventually(lambda: "1 no gpu" in unscheduled_because(api, "low"))
    await client.create("pods", pod_with_cpu("high", cpu="1", priorityClassName="high"))
    await eventually(lambda: "1 no gpu" in unscheduled_because(api, "high"))
    extender.responses["filter"] = {"nodenames": ["a"]}
    await client.patch("nodes", "a", {"metadata": {"labels": {"gpu": "free"}}})
    await eventually(lambda: node_of(api, "high") == "a", step_s=0.1)
    assert [request["Pod"]["metadata"]["name"] for request in extender.requests["filter"]] == ["low", "high", "high"]


async def test_an_earlier_rejection_does_not_prevent_preemption(api, client, run, extender, eventually):
    await client.create("scheduling.k8s.io/v1/priorityclasses", {"metadata": {"name": "high"}, "value": 1000})
    await add_node(client, "a")
    extender.responses["filter"] = {"nodenames": [], "failedNodes": {"a": "no gpu"}}
    run(config=config(extender.url, filterVerb="filter", nodeCacheCapable=True))
    await client.create("pods", pod_with_cpu("high", cpu="1", priorityClassName="high"))
    await eventually(lambda: "1 no gpu" in unscheduled_because(api, "high"))
    await client.create(
        "pods", pod_with_cpu("low", cpu="1", nodeName="a")
    )  # the extender is not asked about a full node
    await eventually(lambda: api.one("pods", "low")["metadata"].get("deletionTimestamp"), step_s=0.1)


@pytest.mark.parametrize(
    "scores", [(50, 100, 20), (-50, -20, -90), (1, 2**62, 3)], ids=["above 10", "negative", "huge"]
)
async def test_the_scores_of_an_extender_have_no_range(api, client, run, extender, eventually, scores):
    for name in "abc":
        await add_node(client, name)
    extender.responses["prioritize"] = [
        {"Host": name, "Score": score} for name, score in zip("abc", scores, strict=True)
    ]
    run(config=config(extender.url, prioritizeVerb="prioritize", weight=5))
    await client.create("pods", pod_with_cpu("p"))
    await eventually(lambda: node_of(api, "p") == "b")


@pytest.mark.parametrize(
    ("verb", "body", "expected"),
    [
        ("filter", b"[" * 100_000, "invalid response to filter"),
        ("filter", b'{"FailedNodes": {"a": "x\\ud800\xff"}}', "1 x\ufffd\ufffd."),
        ("bind", b"[]", "invalid response to bind: the body is [], but must be an object"),
    ],
    ids=["deep", "not Unicode", "bind"],
)
async def test_an_odd_response_reaches_the_condition(api, client, run, extender, eventually, verb, body, expected):
    await add_node(client, "a")
    extender.responses[verb] = body
    run(config=config(extender.url, **{f"{verb}Verb": verb}))
    await client.create("pods", pod_with_cpu("p"))
    await eventually(lambda: expected in unscheduled_because(api, "p"))


async def test_an_invalid_response_to_preempt_is_ignorable(api, client, run, extender, eventually):
    await client.create("scheduling.k8s.io/v1/priorityclasses", {"metadata": {"name": "high"}, "value": 1000})
    await add_node(client, "a")
    await client.create("pods", pod_with_cpu("low", cpu="1", nodeName="a"))
    extender.responses["preempt"] = {"NodeNameToMetaVictims": ["a"]}
    run(config=config(extender.url, preemptVerb="preempt", ignorable=True))
    await client.create("pods", pod_with_cpu("high", cpu="1", priorityClassName="high"))
    await eventually(lambda: api.one("pods", "low")["metadata"].get("deletionTimestamp"))
