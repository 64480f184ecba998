"""Faults that let requests fail: which requests, how often, and what the client receives."""

from __future__ import annotations

import asyncio
from typing import Any

import aiohttp
import kubernetes
import pytest

from apiserver.client import Client
from apiserver.errors import StatusError
from apiserver.server import ApiServer
from apiserver.server.fault_injection import ApiFaultInjector, ApiFaults
from tests.helpers.builders import config_map
from tests.helpers.repetitions import integration_after_rows


async def status_of(call: Any) -> int:
    """The status of an error, or 200 without one."""
    try:
        await call
    except StatusError as error:
        return error.code
    return 200


async def test_the_given_number_of_requests_fail(client: Client, faults: ApiFaults):
    rule = faults.fail(verb="create", resource="configmaps", status=500, times=2)
    codes = [await status_of(client.create("configmaps", config_map("a"))) for _ in range(3)]
    assert codes == [500, 500, 200]
    assert (rule.hits, rule.is_over) == (2, True)


async def test_a_failed_write_changes_nothing(client: Client, faults: ApiFaults):
    with faults.fail(verb="create"), pytest.raises(StatusError, match="Internal error occurred"):
        await client.create("configmaps", config_map("a"))
    assert await status_of(client.get("configmaps", "a", "default")) == 404


async def test_a_rule_ends_with_its_with_block(client: Client, faults: ApiFaults):
    with faults.fail(resource="secrets", status=503) as rule:
        assert await status_of(client.list("secrets")) == 503
        assert await status_of(client.list("pods")) == 200
    assert await status_of(client.list("secrets")) == 200
    assert rule.hits == 1


async def test_clear_ends_every_rule(client: Client, faults: ApiFaults):
    rules = [faults.fail(verb="list", optional=True), faults.fail(verb="get", optional=True)]
    faults.clear()
    assert await status_of(client.list("pods")) == 200
    assert all(rule.is_over for rule in rules)


@pytest.mark.parametrize(
    ("status", "reason", "message"),
    integration_after_rows(
        4,
        [
            (400, "BadRequest", "the server rejected our request for an unknown reason"),
            (401, "Unauthorized", "Unauthorized"),
            (
                403,
                "Forbidden",
                'configmaps "a" is forbidden: User "system:unsecured" cannot update resource "configmaps"',
            ),
            (404, "NotFound", 'configmaps "a" not found'),
            (
                409,
                "Conflict",
                'Operation cannot be fulfilled on configmaps "a": the object has been modified; please apply',
            ),
            (410, "Expired", "The resourceVersion for the provided list is too old."),
            (422, "Invalid", 'ConfigMap "a" is invalid: spec: Forbidden: '),
            (500, "InternalError", "Internal error occurred: "),
            (503, "ServiceUnavailable", "the server is currently unable to handle the request"),
            (504, "Timeout", "Timeout: request did not complete within requested timeout"),
        ],
    ),
)
async def test_each_status_has_the_reason_and_message_of_kubernetes(
    client: Client, faults: ApiFaults, status: int, reason: str, message: str
):
    faults.fail(status=status)
    with pytest.raises(StatusError) as rejected:
        await client.update("configmaps", config_map("a"))
    assert (rejected.value.code, rejected.value.reason) == (status, reason)
    assert rejected.value.message.startswith(message)


async def test_a_create_that_fails_with_409_reports_an_existing_object(client: Client, faults: ApiFaults):
    faults.fail(status=409)
    with pytest.raises(StatusError, match='configmaps "a" already exists') as rejected:
        await client.create("configmaps", config_map("a"))
    assert rejected.value.reason == "AlreadyExists"


async def test_reason_and_message_can_be_chosen(client: Client, faults: ApiFaults):
    faults.fail(status=403, reason="Forbidden", message="exceeded quota: pods=3")
    with pytest.raises(StatusError, match="^exceeded quota: pods=3$"):
        await client.list("pods")


async def test_retry_after_is_in_the_header_and_in_the_body(server: ApiServer, faults: ApiFaults):
    faults.fail(verb="list", status=429, retry_after_s=7, message="slow down")
    async with aiohttp.ClientSession() as session, session.get(f"{server.url}/api/v1/pods") as response:
        body = await response.json()
        assert (response.status, response.headers["Retry-After"]) == (429, "7")
        assert (body["reason"], body["details"]) == ("TooManyRequests", {"retryAfterSeconds": 7})


@pytest.mark.parametrize(("path", "media_type"), [("", "text/plain"), ("/web/eviction", "application/json")])
async def test_the_429_of_the_rate_limiter_is_plain_text(server: ApiServer, faults: ApiFaults, path, media_type):
    faults.fail(status=429, retry_after_s=7)
    url = f"{server.url}/api/v1/namespaces/default/pods{path}"
    async with aiohttp.ClientSession() as session, session.post(url, json={}) as response:
        assert (response.status, response.content_type, response.headers["Retry-After"]) == (429, media_type, "7")


async def test_the_kubernetes_package_retries_a_request_after_429(server: ApiServer, faults: ApiFaults):
    """urllib3 retries it, but only if the response has the header Retry-After."""
    rule = faults.fail(verb="list", resource="pods", status=429, retry_after_s=1, times=1)
    configuration = kubernetes.client.Configuration(host=server.url)

    def list_pods() -> int:
        with kubernetes.client.ApiClient(configuration) as api:
            return len(kubernetes.client.CoreV1Api(api).list_pod_for_all_namespaces().items)

    assert await asyncio.to_thread(list_pods) == 0
    assert rule.hits == 1


# Which requests -------------------------------------------------------------------------------------------------------


async def test_a_rule_for_a_resource_does_not_apply_to_its_subresources(client: Client, faults: ApiFaults):
    node = {"metadata": {"name": "n"}}
    await client.create("nodes", node)
    with faults.fail(verb="patch", resource="nodes", optional=True):
        assert await status_of(client.patch_status("nodes", "n", {"status": {"phase": "Pending"}})) == 200
    with faults.fail(verb="patch", resource="nodes/status"):
        assert await status_of(client.patch_status("nodes", "n", {"status": {"phase": "Running"}})) == 500
        assert await status_of(client.patch("nodes", "n", {"metadata": {"labels": {"a": "b"}}})) == 200
    with faults.fail(resource="nodes/*"):
        assert await status_of(client.patch_status("nodes", "n", {"status": {"phase": "Running"}})) == 500
        assert await status_of(client.get("nodes", "n")) == 500


@pytest.mark.parametrize("name", ["configmaps", "configmap", "ConfigMap", "cm", "configm*"])
async def test_a_rule_can_use_all_names_of_a_resource(client: Client, faults: ApiFaults, name: str):
    faults.fail(resource=name)
    assert [await status_of(client.list("configmaps")), await status_of(client.list("pods"))] == [500, 200]


async def test_names_can_be_patterns(client: Client, faults: ApiFaults):
    """The name in a create request is that in its body."""
    faults.fail(verb="create", name="web-*", namespace="default")
    assert await status_of(client.create("configmaps", config_map("web-0"))) == 500
    assert await status_of(client.create("configmaps", config_map("db-0"))) == 200


async def test_a_client_is_selected_by_its_name_without_version(connect: Any, faults: ApiFaults):
    faults.fail(user_agent="my-operator")
    assert await status_of(connect("my-operator/2.1 (linux/amd64)").list("pods")) == 500
    assert await status_of(connect("my-operator-tests/2.1").list("pods")) == 200


async def test_cluster_components_are_affected_only_if_they_are_named(
    server: ApiServer, client: Client, faults: ApiFaults
):
    scheduler = Client(server.in_process_transport(), user_agent="kube-scheduler/kvcluster")
    in_process = Client(server.in_process_transport())
    with faults.fail():
        assert await status_of(scheduler.list("pods")) == 200
        assert await status_of(in_process.list("pods")) == 500
    with faults.fail(user_agent="kube-scheduler"):
        assert await status_of(scheduler.list("pods")) == 500
        assert await status_of(client.list("pods")) == 200


async def test_only_the_nth_request_fails(client: Client, faults: ApiFaults):
    faults.fail(verb="list", nth=3)
    assert [await status_of(client.list("pods")) for _ in range(5)] == [200, 200, 500, 200, 200]


async def test_the_same_seed_lets_the_same_requests_fail(server: ApiServer, client: Client, clock: Any):
    async def send_requests(seed: int) -> list[int]:
        injector = ApiFaultInjector(server, clock, seed)
        injector.faults.fail(verb="list", probability=0.5)
        codes = [await status_of(client.list("pods")) for _ in range(20)]
        injector.detach()
        return codes

    first = await send_requests(1)
    assert set(first) == {200, 500}
    assert await send_requests(1) == first
    assert await send_requests(2) != first


async def test_the_oldest_rule_applies_first(client: Client, faults: ApiFaults):
    faults.fail(status=503, times=2)
    faults.fail(status=409, times=1)
    assert [await status_of(client.list("pods")) for _ in range(4)] == [503, 503, 409, 200]


async def test_discovery_fails_only_by_a_rule_without_selection(client: Client, faults: ApiFaults):
    with faults.fail(verb="get", optional=True):
        assert await status_of(client.raw("/version")) == 200
    with faults.fail(status=503):
        assert await status_of(client.raw("/version")) == 503


@pytest.mark.parametrize(
    ("arguments", "message"),
    integration_after_rows(
        6,
        [
            ({"verb": "post"}, "unknown verb 'post'; expected one of get, list, watch, create"),
            ({"resource": "deplyments"}, "no resource 'deplyments' is served. Did you mean deployments"),
            ({"resource": "pdos"}, "Did you mean pods\\?"),
            ({"resource": "podz"}, "Write a custom resource as NAME.GROUP if its CRD comes later"),
            ({"verb": "upd*x"}, "unknown verb"),
            ({"subresource": "statuss"}, "the resources have no subresource 'statuss'"),
            ({"resource": "pods/log", "subresource": "log"}, "already names a subresource"),
            ({"status": 999}, "status 999: it must be from 400 to 599"),
            ({"status": 200}, "status 200"),
            ({"retry_after_s": 0.5}, "whole seconds"),
            ({"times": -1}, "times -1: it must be a whole number, at least 0"),
            ({"nth": 1, "times": 2}, "omit times"),
            ({"probability": 30}, "above 0 and at most 1"),
        ],
    ),
)
async def test_the_error_for_an_invalid_argument_names_it(faults: ApiFaults, arguments: dict[str, Any], message: str):
    with pytest.raises(ValueError, match=message):
        faults.fail(**arguments)


async def test_after_detach_no_rule_applies(server: ApiServer, client: Client, injector: ApiFaultInjector):
    injector.faults.fail()
    injector.detach()
    assert await status_of(client.list("pods")) == 200
    assert server.interceptor is None
    assert len(injector.requests) == 0
