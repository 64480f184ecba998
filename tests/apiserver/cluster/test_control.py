"""The control API: fault injection and recovery over HTTP, as the dashboard and `apiserver kill` use it."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
import yaml

import kvcluster
from apiserver import LocalCluster
from apiserver.client import Client, HttpTransport, is_ready, load_kubeconfig
from apiserver.cluster.processes import SupervisedCluster
from apiserver.errors import StatusError
from apiserver.testing.local_backend import LocalBackend
from tests.apiserver.changes import changed
from tests.helpers.builders import pod
from tests.helpers.repetitions import integration_after, integration_after_rows
from tests.helpers.waiting import WAIT_S

SCHEDULER_MESSAGES = {
    "kill": 'Get "https://127.0.0.1:10259/healthz": dial tcp 127.0.0.1:10259: connect: connection refused',
    "pause": 'Get "https://127.0.0.1:10259/healthz": net/http: TLS handshake timeout',
}
"""The messages of the ComponentStatus in kube-apiserver 1.34.3, after SIGKILL and SIGSTOP."""


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=2, members=3, time="manual") as cluster:
        yield cluster


def send(url: str, path: str, body: Any = None, method: str = "POST", **headers: str) -> tuple[int, Any]:
    """Returns the status and the decoded body of the response."""
    data = None if body is None else json.dumps(body).encode()
    try:
        with urlopen(Request(f"{url}/kvcluster/{path}", data, headers, method=method), timeout=WAIT_S) as response:
            return response.status, json.load(response)
    except HTTPError as error:
        return error.code, json.load(error)["message"]


def roles(url: str) -> dict[str, str]:
    return {member["name"]: member["role"] for member in send(url, "members", method="GET")[1]["members"]}


@pytest.mark.parametrize("verb", integration_after(1, ["kill", "pause"]))
def test_without_a_scheduler_pods_wait(kube: LocalCluster, verb: str):
    assert send(kube.url, f"scheduler/{verb}") == (200, {})
    kube.apply(pod("waits"))
    kube.settle()
    assert "nodeName" not in kube.get("pod/waits")["spec"]
    assert send(kube.url, "scheduler/start") == (200, {})
    kube.wait("pod/waits", "Running")
    assert send(kube.url, "scheduler/start") == (400, "scheduler is running")


@pytest.mark.integration
def test_a_killed_node_is_noticed_and_comes_back(kube: LocalCluster):
    assert send(kube.url, "node-1/kill") == (200, {})
    assert send(kube.url, "advance", {"seconds": 60}) == (200, {})
    kube.wait("node/node-1", "Ready=Unknown")
    assert send(kube.url, "node-1/start") == (200, {})
    kube.wait("node/node-1", "Ready")


@pytest.mark.parametrize(("deleted_s", "keeps_pod"), integration_after_rows(1, [(0, True), (120, False)]))
def test_a_restarted_node_registers_again_if_it_was_deleted(kube: LocalCluster, deleted_s: int, keeps_pod: bool):
    kube.add_node("small", labels={"size": "s"}, capacity={"cpu": "2"})
    kube.apply(pod("old", nodeSelector={"size": "s"}))
    kube.wait("pod/old", "Running")
    assert send(kube.url, "small/kill") == (200, {})
    kube.delete("node/small")
    kube.advance(deleted_s)
    assert send(kube.url, "small/start") == (200, {})
    kube.apply(pod("new", nodeSelector={"size": "s"}))
    kube.advance(120)
    assert kube.wait("node/small", "Ready")["status"]["capacity"]["cpu"] == "2"
    running = [each for each in kube.list("pods") if is_ready(each)]
    assert [each["metadata"]["name"] for each in running] == (["new", "old"] if keeps_pod else ["new"])
    assert len({each["status"]["podIP"] for each in running}) == len(running)


@pytest.mark.integration
def test_a_rejected_node_does_not_stay_in_the_fleet(kube: LocalCluster):
    with pytest.raises(StatusError, match="metadata.labels"):
        kube.add_node("wrong", labels={"-size": "s"})
    kube.restore(kube.snapshot())
    assert kube.get("node/wrong") is None


@pytest.mark.integration
def test_nothing_counts_as_stopped_after_a_reset(kube: LocalCluster):
    for name, verb in (("scheduler", "kill"), ("controllers", "pause"), ("node-1", "kill")):
        assert send(kube.url, f"{name}/{verb}") == (200, {})
    kube.reset()
    assert send(kube.url, "members", method="GET")[1]["stopped"] == {}
    kube.apply(pod("web"))
    kube.wait("pod/web", "Running")
    assert send(kube.url, "scheduler/kill") == (200, {})


@pytest.mark.integration
def test_members_of_the_store_stop_and_recover(kube: LocalCluster):
    (leader,) = [name for name, role in roles(kube.url).items() if role == "leader"]
    assert send(kube.url, f"{leader}/kill") == (200, {})
    assert roles(kube.url)[leader] == "exited"
    assert send(kube.url, f"{leader}/kill") == (400, f"member {leader} is not running")
    kube.apply(pod("kept"))  # the others elect a leader
    assert send(kube.url, f"{leader}/start") == (200, {})
    assert send(kube.url, f"{leader}/pause") == (200, {})
    assert roles(kube.url)[leader] == "paused"
    assert send(kube.url, f"{leader}/start") == (200, {})
    assert roles(kube.url)[leader] not in ("exited", "paused")


def test_wrong_requests_are_explained(kube: LocalCluster):
    code, message = send(kube.url, "node-7/kill")
    assert code == 400 and "available nodes: node-0, node-1" in message
    assert send(kube.url, "nodes/kill")[0] == 400
    assert send(kube.url, "advance", {"seconds": "many"}) == (400, "seconds 'many': expected a number or timedelta")
    assert send(kube.url, "advance", {}) == (400, 'expected a duration, such as {"seconds": 60}')
    assert send(kube.url, "node-0/kill", method="GET")[0] == 405
    assert send(kube.url, "members")[0] == 405
    assert send(kube.url, "node-0/explode")[0] == 404


def test_cross_origin_requests_are_rejected(kube: LocalCluster):
    assert send(kube.url, "scheduler/kill", Origin="https://evil.example")[0] == 403
    assert send(kube.url, "scheduler/start") == (400, "scheduler is running")


@pytest.mark.integration
async def test_only_an_administrator_may_inject_faults(tmp_path: Path):
    async with LocalBackend(nodes=0, controllers=None, authorization="RBAC") as cluster:
        for user, status in (("ada", 403), ("", 200)):
            file = tmp_path / f"kubeconfig-{user}"
            file.write_text(
                yaml.safe_dump(
                    await cluster.endpoint.kubeconfig_over_tls(user) if user else cluster.endpoint.kubeconfig()
                )
            )
            async with Client(HttpTransport.from_kubeconfig(load_kubeconfig(file))) as client:
                for method, path in (("GET", "members"), ("POST", "scheduler/kill")):
                    response = await client.transport.request(method, f"/kvcluster/{path}")
                    assert response.status == status


@pytest.mark.integration
async def test_a_cluster_whose_store_has_an_alarm_is_not_ready():
    async with LocalBackend(nodes=0, controllers=None, scheduler=None) as cluster:
        client = cluster.client()
        await cluster.store.faults.fill_quota()
        assert (await cluster.objects.why()).startswith("alarm NOSPACE: the store rejects writes")
        assert (await client.transport.request("GET", "/readyz")).status == 500
        assert (await client.transport.request("GET", "/readyz/etcd-readiness")).status == 500
        assert (await client.transport.request("GET", "/livez")).status == 200
        await cluster.store.faults.free_quota()
        assert await cluster.objects.why() == ""
        assert (await client.transport.request("GET", "/readyz")).status == 200


async def find_unhealthy(client: Client) -> dict[str, str]:
    """Returns the message or the error of each ComponentStatus that is not healthy."""
    statuses = (await client.raw("/api/v1/componentstatuses"))["items"]
    assert len(statuses) == 3
    conditions = {status["metadata"]["name"]: status["conditions"][0] for status in statuses}
    return {name: each.get("message") or each["error"] for name, each in conditions.items() if each["status"] != "True"}


@pytest.mark.parametrize("verb", integration_after(1, ["kill", "pause"]))
async def test_component_statuses_follow_the_components(verb: str):
    async with LocalBackend(nodes=1) as cluster:
        client = cluster.client()
        assert await find_unhealthy(client) == {}
        await client.raw(f"/kvcluster/scheduler/{verb}", method="POST")
        assert await find_unhealthy(client) == {"scheduler": SCHEDULER_MESSAGES[verb]}
        await client.raw(f"/kvcluster/controllers/{verb}", method="POST")
        await client.raw("/kvcluster/scheduler/start", method="POST")
        assert list(await find_unhealthy(client)) == ["controller-manager"]
        await client.raw("/kvcluster/controllers/start", method="POST")
        assert await find_unhealthy(client) == {}


def test_dormant_components_are_healthy_and_statuses_can_be_selected(kube: LocalCluster):
    statuses = kube.list("componentstatuses")
    assert [status["conditions"][0]["status"] for status in statuses] == ["True"] * 3
    with urlopen(f"{kube.url}/api/v1/componentstatuses?fieldSelector=metadata.name=etcd-0", timeout=WAIT_S) as response:
        assert [status["metadata"]["name"] for status in json.load(response)["items"]] == ["etcd-0"]


async def test_missing_components_and_a_paused_store_are_unhealthy(monkeypatch: pytest.MonkeyPatch):
    async with LocalBackend(nodes=0, controllers=None, scheduler=None) as cluster:
        client = cluster.client()
        assert list(await find_unhealthy(client)) == ["scheduler", "controller-manager"]
        await client.raw("/kvcluster/m0/pause", method="POST")
        with monkeypatch.context() as patch:
            patch.setattr("apiserver.server.assembly.server.STORE_CHECK_S", 0.01)
            assert (await find_unhealthy(client))["etcd-0"] == "context deadline exceeded"
        await client.raw("/kvcluster/m0/start", method="POST")
        assert "etcd-0" not in await find_unhealthy(client)


@pytest.mark.integration
async def test_the_members_of_another_store_are_shown():
    async with kvcluster.AsyncCluster(members=3) as store:
        urls = [await store.listen(member) for member in range(3)]
        async with LocalBackend(nodes=0, controllers=None, scheduler=None, etcd_servers=urls) as cluster:
            shown = await cluster.client().raw("/kvcluster/members")
            assert [member["name"] for member in shown["members"]] == ["m0", "m1", "m2"]
            assert sorted(member["role"] for member in shown["members"]) == ["follower", "follower", "leader"]
            with pytest.raises(StatusError, match="the cluster runs no nodes"):
                await cluster.client().raw("/kvcluster/m0/kill", method="POST")


@pytest.mark.integration
async def test_processes_stay_killed_until_they_are_started(tmp_path: Path):
    async with SupervisedCluster(nodes=1, members=3, port=0, socket_dir=tmp_path) as cluster:
        client = cluster.client()

        async def change(name: str, verb: str) -> None:
            await client.raw(f"/kvcluster/{name}/{verb}", method="POST")

        await changed(client, "nodes", "node-0", is_ready)
        for verb in ("kill", "pause"):
            await change("scheduler", verb)
            assert await find_unhealthy(client) == {"scheduler": SCHEDULER_MESSAGES[verb]}
            await client.create("pods", pod(verb))
            await change("scheduler", "start")
            await changed(client, "pods", verb, is_ready)
            assert await find_unhealthy(client) == {}
        with pytest.raises(StatusError, match="scheduler is running"):
            await change("scheduler", "start")
        await change("node-0", "kill")
        await change("node-0", "start")
        with pytest.raises(StatusError, match="available nodes: node-0"):
            await change("node-7", "kill")

        await change("m1", "kill")
        with pytest.raises(StatusError, match="pause m2 instead"):
            await change("m2", "kill")
        members = (await client.raw("/kvcluster/members"))["members"]
        assert [member["role"] for member in members if member["name"] == "m1"] == ["exited"]
        await change("m1", "start")
        await change("m2", "pause")
        await change("m2", "start")
        await change("follower", "pause")
        await change("follower", "start")
