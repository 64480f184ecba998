"""The logs of simulated containers: their lines, the options for reading them, and the errors."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from urllib.request import urlopen

import pytest

from apiserver import LocalCluster
from apiserver.client import Client, LoopClock
from apiserver.diagnosis.assumptions import describe_assumptions
from apiserver.errors import StatusError
from apiserver.testing.access import backend_of, thread_of
from tests.apiserver.changes import changed
from tests.helpers.repetitions import integration_after
from tests.helpers.waiting import WAIT_S

STARTED = "c started"


@pytest.fixture
def clock() -> LoopClock:
    return LoopClock()


@pytest.fixture
async def client(client, fleet) -> Client:
    await fleet(1)
    return client


async def add_pod(client: Client, *containers: str, node: str = "node-0", phase: str = "Running", **metadata) -> None:
    """Creates the pod "p" and waits until it has this phase, unless `phase` is ""."""
    spec = {"containers": [{"name": name, "image": "i"} for name in containers or ("c",)]}
    spec["tolerations"] = [{"operator": "Exists"}]
    if node:
        spec["nodeName"] = node
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "default", **metadata}}
    await client.create("pods", {**pod, "spec": spec})
    if node and phase:
        await wait_for_phase(client, phase)


async def wait_for_phase(client: Client, phase: str) -> None:
    await changed(client, "pods", "p", lambda pod: pod["status"].get("phase") == phase)


async def lines(client: Client, **options) -> list[str]:
    async with asyncio.timeout(WAIT_S):
        return [line async for line in client.logs("p", "default", **options)]


async def rejection(client: Client, **options) -> tuple[int, str]:
    with pytest.raises(StatusError) as caught:
        await lines(client, **options)
    return caught.value.code, caught.value.message


async def test_a_log_has_a_start_line_and_the_lines_of_annotations(client):
    annotations = {"nodes.kvcluster/logs": "one\ntwo", "nodes.kvcluster/logs.c": "three\n"}
    await add_pod(client, annotations=annotations)
    assert await lines(client) == [STARTED, "one", "two", "three"]
    assert await lines(client, tail=1) == ["three"]
    assert await lines(client, tail=0) == []
    (stamped,) = await lines(client, tail=1, timestamps=True)
    assert stamped.endswith("Z three") and len(stamped.split()[0]) == len("2023-11-14T22:13:20.000000000Z")


async def test_a_followed_log_continues_until_the_container_exits(client):
    await add_pod(client)
    followed = client.logs("p", "default", follow=True)
    async with asyncio.timeout(WAIT_S):
        assert await anext(followed) == STARTED
        for text in ("one", "one\ntwo"):
            patch = {"metadata": {"annotations": {"nodes.kvcluster/logs": text}}}
            await client.patch("pods", "p", patch, "default")
            assert await anext(followed) == text.rpartition("\n")[2]
        await client.delete("pods", "p", "default")
        assert [line async for line in followed] == []


async def test_a_pod_with_several_containers_needs_a_container_name(client):
    await add_pod(client, "a", "b")
    text = "a container name must be specified for pod p, choose one of: [a b]"
    assert await rejection(client) == (400, text)
    assert await rejection(client, container="x") == (400, "container x is not valid for pod p")
    assert await lines(client, container="b") == ["b started"]


async def test_a_container_that_has_not_started_has_no_log(client):
    await add_pod(client, node="")
    assert await lines(client) == [], "a pod without a node has a log"
    await client.delete("pods", "p", "default")
    await add_pod(client, phase="", annotations={"nodes.kvcluster/simulate": "hold"})
    await changed(client, "pods", "p", lambda pod: pod["status"].get("containerStatuses"))
    assert await rejection(client) == (400, 'container "c" in pod "p" is waiting to start: ContainerCreating')
    await client.patch("pods", "p", {"metadata": {"annotations": None}}, "default")
    await wait_for_phase(client, "Running")
    assert await rejection(client, previous=True) == (400, 'previous terminated container "c" in pod "p" not found')


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ({"tailLines": "-1"}, "tailLines: Invalid value: -1: must be greater than or equal to 0"),
        ({"limitBytes": "0"}, "limitBytes: Invalid value: 0: must be greater than 0"),
        ({"sinceSeconds": "0"}, "sinceSeconds: Invalid value: 0: must be greater than 0"),
        (
            {"sinceSeconds": "1", "sinceTime": "2023-11-14T22:13:20Z"},
            "at most one of `sinceTime` or `sinceSeconds` may be specified",
        ),
    ],
)
async def test_options_out_of_range_are_rejected(client, query, message):
    await add_pod(client)
    path = "/api/v1/namespaces/default/pods/p/log"
    response = await client.transport.request("GET", path, query=list(query.items()))
    assert response.status == 422 and message in response.body.decode()


async def test_a_log_can_be_limited_by_size_and_time(client):
    await add_pod(client)
    path = "/api/v1/namespaces/default/pods/p/log"

    async def read(**query: str) -> str:
        response = await client.transport.request("GET", path, query=list(query.items()))
        assert response.headers["Content-Type"] == "text/plain"
        return response.body.decode()

    assert await read(limitBytes="3") == STARTED[:3]
    assert await read(sinceTime="2200-01-01T00:00:00Z") == ""
    assert await read(sinceSeconds="3600") == f"{STARTED}\n"


async def test_attach_and_port_forward_are_rejected(client):
    await add_pod(client)
    for name in ("attach", "portforward"):
        with pytest.raises(StatusError) as caught:
            await client.get_subresource("pods", "p", name, "default")
        assert caught.value.code == 400 and "simulated pods have no" in caught.value.message
    assert "`kube.pods(…).run(…)`" in caught.value.message


async def test_annotations_set_the_exit_code_and_message_of_a_container(client):
    annotations = {
        "nodes.kvcluster/complete-after-seconds": "0",
        "nodes.kvcluster/exit-code": "3",
        "nodes.kvcluster/termination-message": "out of paper",
    }
    spec = {"containers": [{"name": "c", "image": "i"}], "restartPolicy": "Never", "nodeName": "node-0"}
    spec["initContainers"] = [
        {"name": "first", "image": "i"},
        {"name": "beside", "image": "i", "restartPolicy": "Always"},
    ]
    metadata = {"name": "p", "namespace": "default", "annotations": annotations}
    await client.create("pods", {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    await wait_for_phase(client, "Failed")
    status = (await client.get("pods", "p", "default"))["status"]
    ended = status["containerStatuses"][0]["state"]["terminated"]
    assert (ended["exitCode"], ended["reason"], ended["message"]) == (3, "Error", "out of paper")
    assert [c["name"] for c in status["initContainerStatuses"]] == ["first", "beside"]
    assert await lines(client, container="c") == [STARTED]


@pytest.mark.parametrize("path", ["/run/docker.sock", "/tmp/kubelet.sock/other", "..", ""])
async def test_a_node_cannot_direct_the_api_server_to_other_sockets(client, fleet, path):
    await add_pod(client)
    await fleet.end()  # the node would repair its addresses
    patch = {"metadata": {"annotations": {"nodes.kvcluster/kubelet-socket": path}}}
    await client.patch("nodes", "node-0", patch)
    await client.patch_status("nodes", "node-0", {"status": {"addresses": None}})
    code, text = await rejection(client)
    assert code == 500 and "no preferred addresses found" in text


@pytest.mark.parametrize(
    "query",
    integration_after(
        3,
        [
            {"sinceTime": "yesterday"},
            {"sinceTime": "9999-99-99T00:00:00Z"},
            {"tailLines": "many"},
            {"limitBytes": "1e3"},
            {"sinceSeconds": "9" * 40},
            {"container": "a/../b"},
            {"container": "\x00"},
        ],
    ),
)
async def test_invalid_log_requests_are_rejected(client, query):
    await add_pod(client)
    response = await client.transport.request("GET", "/api/v1/namespaces/default/pods/p/log", query=list(query.items()))
    assert 400 <= response.status < 500, response.body


async def test_closing_a_followed_log_closes_its_connections(client):
    """No task of the API server or the kubelet continues."""
    await add_pod(client)
    before = asyncio.all_tasks()
    followers = [client.logs("p", "default", follow=True) for _ in range(5)]
    for follower in followers:
        assert await anext(follower) == STARTED
    started = asyncio.all_tasks() - before
    assert started
    for follower in followers:
        await follower.aclose()
    _, unfinished = await asyncio.wait(started, timeout=WAIT_S)
    assert not unfinished


def command_pod(name: str, script: str, **metadata) -> dict:
    container = {
        "name": "c",
        "image": "busybox",
        "command": ["sh", "-c", script],
        "env": [{"name": "WHO", "value": "you"}],
    }
    spec = {"restartPolicy": "Never", "containers": [container]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, **metadata}, "spec": spec}


def test_a_log_has_the_output_so_far_and_what_was_assumed():
    with LocalCluster(time="manual") as kube:

        def log(name: str) -> str:
            return urlopen(f"{kube.url}/api/v1/namespaces/default/pods/{name}/log").read().decode()

        kube.apply(command_pod("known", "echo hello $(WHO); sleep 60; printf bye"))
        kube.apply(command_pod("guessed", "./migrate && echo done"))
        kube.apply(command_pod("decided", "./migrate", annotations={"nodes.kvcluster/exit-code": "0"}))
        kube.settle()
        assert log("known") == "hello you\n"
        kube.advance(61)
        kube.settle()
        assert log("known") == "hello you\nbye"
        assert log("guessed") == "c started\nsimulated node: assuming that `./migrate` succeeds\ndone\n"
        assert log("decided") == "c started\n"
        report = describe_assumptions(thread_of(kube).run(backend_of(kube).reports.read_assumptions))
        assert report.splitlines()[1:] == [
            "  pod default/guessed, container c: `sh -c ./migrate && echo done` succeeds"
        ]


@pytest.mark.integration
async def test_a_followed_log_gets_the_lines_of_a_loop(client):
    pod = command_pod("p", "i=0; while true; do i=$((i + 1)); echo $i; sleep 0.01; done", namespace="default")
    pod["spec"] |= {"nodeName": "node-0", "tolerations": [{"operator": "Exists"}]}
    await client.create("pods", pod)
    await wait_for_phase(client, "Running")
    async with asyncio.timeout(WAIT_S), aclosing(client.logs("p", "default", follow=True, tail=0)) as followed:
        first = int(await anext(followed))
        assert int(await anext(followed)) == first + 1
