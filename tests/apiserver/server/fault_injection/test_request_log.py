"""The request log: its entries, selection, waiting for requests, and its table."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from apiserver.client import Client
from apiserver.errors import StatusError
from apiserver.server import ApiServer
from apiserver.server.fault_injection import ApiFaults, RequestLog
from tests.helpers.builders import config_map
from tests.helpers.clocks import ManualClock, ManualTimerClock


async def test_requests_can_be_counted_by_verb_resource_name_and_client(
    client: Client, connect: Any, requests: RequestLog
):
    await client.create("configmaps", config_map("a"))
    await client.create("configmaps", config_map("b"))
    await connect("my-operator/2.0").patch("configmaps", "a", {"data": {"k": "v"}}, "default")
    assert requests.count(verb="create", resource="configmaps") == 2
    assert requests.count(verb="patch", user_agent="my-operator") == 1
    assert requests.count(name="a") == 2
    assert [logged.verb for logged in requests] == ["create", "create", "patch"]


async def test_an_entry_describes_client_request_and_response(
    client: Client, clock: ManualTimerClock, requests: RequestLog
):
    with pytest.raises(StatusError):
        await client.patch("apps/v1/deployments", "web", {"spec": {"replicas": 2}}, "shop", field_manager="me")
    (logged,) = requests.filter(resource="deployments")
    assert (logged.verb, logged.group, logged.resource, logged.subresource) == ("patch", "apps", "deployments", "")
    assert (logged.namespace, logged.name, logged.status) == ("shop", "web", 404)
    assert (logged.method, logged.path) == ("PATCH", "/apis/apps/v1/namespaces/shop/deployments/web")
    assert (logged.query, logged.user_agent) == ({"fieldManager": "me"}, "tester/1.0")
    assert (logged.time_s, logged.duration_s) == (clock.now_s(), 0.0)
    assert logged.json() == {"spec": {"replicas": 2}}
    assert repr(logged) == (
        '2023-11-14T22:13:20.000000Z system:unsecured "PATCH /apis/apps/v1/namespaces/shop/deployments/web'
        '?fieldManager=me" 404 0ms "tester/1.0"'
    )


async def test_an_entry_has_the_generated_name_of_its_object(client: Client, requests: RequestLog):
    created = await client.create("configmaps", {"metadata": {"generateName": "job-", "namespace": "default"}})
    (logged,) = requests.filter(name="job-*")
    assert logged.name == created["metadata"]["name"]


async def test_failed_requests_are_logged_with_their_body(client: Client, requests: RequestLog, faults: ApiFaults):
    faults.fail(verb="create", status=503)
    with pytest.raises(StatusError):
        await client.create("configmaps", config_map("a", k="v"))
    (logged,) = requests
    assert (logged.status, logged.name, logged.json()["data"]) == (503, "a", {"k": "v"})


@pytest.mark.parametrize(
    ("media_type", "body"),
    [
        ("application/apply-patch+yaml", b""),
        ("application/apply-patch+yaml", b"a: ["),
        ("application/merge-patch+json", b"{"),
        ("application/vnd.kubernetes.protobuf", b"k8s\x00"),
    ],
)
async def test_a_body_that_cannot_be_decoded_raises_value_error(
    server: ApiServer, requests: RequestLog, media_type: str, body: bytes
):
    path = "/api/v1/namespaces/default/configmaps/a"
    await server.in_process_transport().request("PATCH", path, headers=[("content-type", media_type)], body=body)
    (logged,) = requests
    with pytest.raises(ValueError):
        logged.json()


async def test_requests_of_the_cluster_are_hidden_unless_selected(
    server: ApiServer, client: Client, requests: RequestLog
):
    await Client(server.in_process_transport(), user_agent="kubelet/kvcluster").list("pods")
    await client.list("pods")
    assert [logged.user_agent for logged in requests] == ["tester/1.0"]
    assert requests.count(resource="pods") == 1
    assert requests.count(resource="pods", user_agent="kubelet") == 1
    assert [logged.user_agent for logged in requests.filter(user_agent="*")] == ["kubelet/kvcluster", "tester/1.0"]


async def test_requests_are_ordered_by_their_arrival(client: Client, requests: RequestLog, faults: ApiFaults):
    with faults.hang(resource="pods") as hanging:
        first = asyncio.create_task(client.list("pods"))
        await hanging.wait()
        await client.list("nodes")
    await first
    assert [logged.resource for logged in requests] == ["pods", "nodes"]


async def test_waiting_counts_earlier_requests_and_new_ones(client: Client, requests: RequestLog):
    await client.list("pods")
    waiting = asyncio.create_task(requests.wait(2, verb="list"))
    await client.list("nodes")
    assert [logged.resource for logged in await waiting] == ["pods", "nodes"]


async def test_the_error_after_a_timeout_shows_the_latest_requests(client: Client, requests: RequestLog):
    await client.list("pods")
    with pytest.raises(TimeoutError, match=r"(?s)0 of 1 requests .*verb='create'.*list +pods"):
        await requests.wait(timeout_s=0, verb="create")


async def test_the_last_requests_can_be_shown_as_a_table(client: Client, requests: RequestLog, faults: ApiFaults):
    await client.list("pods")
    await client.create("secrets", {"metadata": {"name": "s", "namespace": "default"}, "stringData": {"key": "hidden"}})
    with faults.fail(503), pytest.raises(StatusError):
        await client.patch_status("pods", "web-0", {"status": {}}, "default")
    assert (
        requests.tail(2)
        == """\
TIME          CLIENT  API VERSION  VERB    RESOURCE     NAME           STATUS  FAULT
22:13:20.000  tester  v1           create  secrets      default/s      201
22:13:20.000  tester  v1           patch   pods/status  default/web-0  503     fail 503"""
    )
    assert requests.tail(verb="list").endswith("tester  v1           list  pods            200")


async def test_the_table_contains_requests_that_hang(client: Client, requests: RequestLog, faults: ApiFaults):
    with faults.hang() as hanging:
        listing = asyncio.create_task(client.list("pods"))
        await hanging.wait()
        assert requests.tail().endswith("list  pods            none    hang")
    await listing
    assert requests.tail().endswith("list  pods            200     hang")


async def test_an_unknown_resource_is_an_error(requests: RequestLog):
    with pytest.raises(ValueError, match="Did you mean jobs"):
        requests.count(resource="jbos")


async def test_clear_deletes_all_entries(client: Client, requests: RequestLog):
    await client.list("pods")
    requests.clear()
    assert (len(requests), requests.count()) == (0, 0)


async def test_a_full_request_log_drops_its_oldest_entries(server: ApiServer, client: Client):
    request_log = RequestLog(server.registry, ManualClock(), size=2)
    server.interceptor = request_log
    for resource in ("pods", "nodes", "secrets"):
        await client.list(resource)
    assert [logged.resource for logged in await request_log.wait()] == ["nodes", "secrets"]
