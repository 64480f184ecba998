"""Faults for one user: fences, lost responses and stale caches; and the tracking of that user's activity."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from apiserver.client import Client, HttpTransport, ServerUnreachableError, WatchStream
from apiserver.config import AccessConfig, ApiServerConfig
from apiserver.errors import StatusError
from apiserver.objects import protobuf
from apiserver.server import ApiServer
from apiserver.server.fault_injection import ApiFaultInjector, ApiFaults, RequestLog
from kvcluster import AsyncCluster
from tests.apiserver.servers import running
from tests.helpers.builders import config_map
from tests.helpers.clocks import ManualTimerClock
from tests.helpers.waiting import WAIT_S

CONFIG_MAPS = "configmaps"
LEASES = "coordination.k8s.io/v1/leases"
USERS = ("operator-1", "operator-2", "tester")


@pytest.fixture
async def server(clock: ManualTimerClock, tmp_path: Path) -> AsyncIterator[ApiServer]:
    """A server on which the name of each user is also its token."""
    tokens = tmp_path / "tokens.csv"
    tokens.write_text("".join(f"{user},{user},{user}\n" for user in USERS))
    config = ApiServerConfig(access=AccessConfig(token_auth_file=str(tokens)))
    async with AsyncCluster(members=1) as store, running(ApiServer(config, store.client(), clock)) as server:
        yield server


@pytest.fixture
async def log_in(server: ApiServer) -> AsyncIterator[Callable[[str], Client]]:
    async with AsyncExitStack() as stack:

        def new_client(user: str) -> Client:
            transport = HttpTransport(server.url, token=user)
            stack.push_async_callback(transport.close)
            return Client(transport, user_agent="the-same-for-all")

        yield new_client


@pytest.fixture
def operator(log_in: Callable[[str], Client]) -> Client:
    return log_in("operator-1")


@pytest.fixture
def tester(log_in: Callable[[str], Client]) -> Client:
    return log_in("tester")


async def list_names(client: Client, **options: Any) -> list[str]:
    return [each["metadata"]["name"] for each in (await client.list(CONFIG_MAPS, "default", **options))["items"]]


async def watch_after(client: Client, **options: Any) -> WatchStream:
    listed = await client.list(CONFIG_MAPS, "default", **options)
    return await client.watch(CONFIG_MAPS, "default", resource_version=listed["metadata"]["resourceVersion"])


async def read_events(stream: WatchStream, count: int) -> list[str]:
    events = aiter(stream)
    found = [await anext(events) for _ in range(count)]
    await stream.close()
    return [f"{event.type} {event.object['metadata']['name']}" for event in found]


async def test_a_fault_selects_by_user(operator: Client, tester: Client, faults: ApiFaults, requests: RequestLog):
    faults.fail(503, user="operator-*", verb="create")
    await tester.create(CONFIG_MAPS, config_map("a"))
    with pytest.raises(StatusError):
        await operator.create(CONFIG_MAPS, config_map("b"))
    assert [(each.name, each.status) for each in requests.filter(user="operator-1")] == [("b", 503)]


async def test_a_foreign_origin_is_rejected_although_the_user_is_known(server: ApiServer, injector: ApiFaultInjector):
    headers = {"Authorization": "Bearer tester", "Origin": "null"}
    async with aiohttp.ClientSession() as session, session.get(f"{server.url}/api", headers=headers) as response:
        assert response.status == 403


async def test_a_lost_response_has_no_status_line(server: ApiServer, faults: ApiFaults, requests: RequestLog):
    faults.lose_response(verb="create", name="web-*")
    url = f"{server.url}/api/v1/namespaces/default/configmaps"
    async with aiohttp.ClientSession(headers={"Authorization": "Bearer tester"}) as session:
        with pytest.raises(aiohttp.ClientConnectionError):
            await session.post(url, json={"metadata": {"generateName": "web-"}})
    (logged,) = requests.filter(name="web-*")
    assert (logged.status, logged.faults) == (201, ["lose_response"])


async def test_a_name_beside_a_generate_name_is_not_generated(tester: Client, requests: RequestLog):
    for metadata in ({"generateName": "db-"}, {"generateName": "db-", "name": "db-0"}):
        await tester.create(CONFIG_MAPS, {"metadata": {"namespace": "default", **metadata}})
    assert [each.has_generated_name for each in requests.filter(verb="create", name="db-*")] == [True, False]


async def test_a_fence_commits_one_write_and_nothing_after_it(
    log_in: Callable[[str], Client], operator: Client, faults: ApiFaults, requests: RequestLog
):
    fence = faults.fence(user="operator-*", verb="create", nth=2)
    await operator.create(CONFIG_MAPS, config_map("before"))
    last = asyncio.create_task(operator.create(CONFIG_MAPS, config_map("last")))
    await fence.wait(timeout_s=WAIT_S)
    late = asyncio.create_task(operator.create(CONFIG_MAPS, config_map("late")))
    await requests.wait(3, WAIT_S, verb="create")
    await log_in("operator-2").create(CONFIG_MAPS, config_map("successor"))
    assert not last.done()
    assert not late.done()
    fence.end()
    for request in (last, late):
        with pytest.raises(ServerUnreachableError):
            await request
    assert await list_names(operator) == ["before", "last", "successor"]
    assert [each.status for each in requests.filter(verb="create")] == [201, 201, 0, 201]


async def test_clearing_the_faults_ends_a_fence_that_was_not_reached(operator: Client, faults: ApiFaults):
    fence = faults.fence(user="operator-1", optional=True)
    faults.clear()
    await operator.create(CONFIG_MAPS, config_map())
    assert (fence.is_over, fence.hits) == (True, 0)


async def test_events_are_held_from_a_write_on(operator: Client, faults: ApiFaults):
    held = faults.hold_events(resource=CONFIG_MAPS, user="operator-1", after={"verb": "create", "name": "b"})
    stream = await watch_after(operator)
    for name in "abc":
        await operator.create(CONFIG_MAPS, config_map(name))
    await held.wait(2, WAIT_S)
    held.end()
    assert await read_events(stream, 3) == ["ADDED a", "ADDED b", "ADDED c"]
    assert held.hits == 2


async def test_a_lagging_server_shows_an_older_state_and_then_catches_up(
    operator: Client, tester: Client, faults: ApiFaults
):
    await list_names(tester)  # starts the watch cache
    old = await tester.create(CONFIG_MAPS, config_map("old"))
    await tester.delete(CONFIG_MAPS, "old", "default")
    await tester.create(CONFIG_MAPS, config_map("new"))
    with await faults.lag(old["metadata"]["resourceVersion"], user="operator-1") as lag:
        assert await list_names(operator, resource_version="0") == ["old"]
        assert await operator.get(CONFIG_MAPS, "new", "default")  # a consistent read is never stale
        assert await list_names(tester, resource_version="0") == ["new"]
        stream = await watch_after(operator, resource_version="0")
        await lag.wait(3, WAIT_S)  # two lists, and held events
    assert await read_events(stream, 2) == ["DELETED old", "ADDED new"]


@pytest.mark.parametrize(
    ("start", "message"),
    [
        (lambda faults: faults.fence(verb="create"), "fence needs user="),
        (lambda faults: faults.fence(user="tester", times=2), "omit times"),
        (lambda faults: faults.hold_events(after={"verb": "make"}), "unknown verb"),
    ],
)
async def test_invalid_arguments(faults: ApiFaults, start: Callable[[ApiFaults], object], message: str):
    with pytest.raises(ValueError, match=message):
        start(faults)
    assert not faults.are_active


async def test_a_user_is_not_idle_while_a_request_is_in_flight(operator: Client, injector: ApiFaultInjector):
    activity = injector.track("operator-1")
    with injector.faults.hang(verb="create") as hang:
        request = asyncio.create_task(operator.create(CONFIG_MAPS, config_map()))
        await hang.wait(timeout_s=WAIT_S)
        assert await activity.idle_s() == 0
    await request
    assert await activity.idle_s() > 0


async def test_events_are_activity_and_leases_are_not(
    operator: Client, tester: Client, injector: ApiFaultInjector, monkeypatch: pytest.MonkeyPatch
):
    now_s = 0.0
    monkeypatch.setattr("apiserver.server.fault_injection.activity.monotonic", lambda: now_s)
    activity = injector.track("operator-1")
    stream = await watch_after(operator)
    now_s = 10.0
    await operator.create(LEASES, {"metadata": {"name": "leader", "namespace": "default"}})
    assert await activity.idle_s() == 10
    await list_names(operator)
    assert (await activity.idle_s(), await activity.idle_s(ignore_reads=True)) == (0, 10)
    with injector.faults.hold_events():
        await tester.create(CONFIG_MAPS, config_map())
        assert (await activity.idle_s(ignore_reads=True), activity.has_held_events) == (10, True)
    assert (await activity.idle_s(ignore_reads=True), activity.has_held_events) == (0, False)
    await stream.close()


async def test_only_the_leases_of_the_user_are_released(operator: Client, tester: Client, injector: ApiFaultInjector):
    activity = injector.track("operator-1")
    for client, name in ((operator, "leader"), (operator, "deleted"), (tester, "other")):
        spec = {"holderIdentity": "me", "leaseDurationSeconds": 15}
        await client.create(LEASES, {"metadata": {"name": name, "namespace": "default"}, "spec": spec})
    await tester.delete(LEASES, "deleted", "default")
    await activity.release_leases()
    leases = (await tester.list(LEASES, "default"))["items"]
    assert {each["metadata"]["name"]: each["spec"]["holderIdentity"] for each in leases} == {
        "leader": "",
        "other": "me",
    }


MINE, THEIRS = {"holderIdentity": "me"}, {"holderIdentity": "them"}
RENEWAL = {"renewTime": "2025-01-01T00:00:00.000000Z"}


@pytest.mark.parametrize(
    ("duration_s", "writes", "holder"),
    [
        pytest.param(60, [("operator", MINE)], "", id="an election"),
        pytest.param(61, [("operator", MINE)], "me", id="a long lock"),
        pytest.param(None, [("operator", MINE)], "me", id="a lock without an end"),
        pytest.param(3600, [("operator", MINE), ("operator", RENEWAL)], "", id="a long election"),
        pytest.param(3600, [("operator", MINE), ("tester", RENEWAL)], "me", id="a lock that its holder renews"),
        pytest.param(3600, [("operator", MINE), ("operator", RENEWAL), ("operator", THEIRS)], "them", id="handed on"),
        pytest.param(15, [("operator", MINE), ("tester", THEIRS)], "them", id="taken over"),
        pytest.param(15, [("tester", THEIRS), ("operator", {"leaseTransitions": 1})], "them", id="another field"),
        pytest.param(15, [("tester", THEIRS), ("operator", THEIRS)], "them", id="a write without an effect"),
        pytest.param(15, [("tester", THEIRS), ("dry run", RENEWAL)], "them", id="a dry run"),
    ],
)
async def test_only_the_lease_of_an_election_is_released(
    operator: Client,
    tester: Client,
    injector: ApiFaultInjector,
    duration_s: int | None,
    writes: list[tuple[str, dict[str, Any]]],
    holder: str,
):
    activity = injector.track("operator-1")
    await tester.create(LEASES, {"metadata": {"name": "lock"}, "spec": {"leaseDurationSeconds": duration_s}}, "default")
    for writer, spec in writes:
        client = tester if writer == "tester" else operator
        await client.patch(LEASES, "lock", {"spec": spec}, "default", dry_run=writer == "dry run")
    await activity.release_leases()
    assert (await tester.get(LEASES, "lock", "default"))["spec"]["holderIdentity"] == holder


async def test_the_lease_of_a_client_that_speaks_protobuf_is_released(
    server: ApiServer, tester: Client, injector: ApiFaultInjector
):
    activity = injector.track("operator-1")
    spec = {**MINE, "leaseDurationSeconds": 15}
    lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "leader"}, "spec": spec}
    url = f"{server.url}/apis/coordination.k8s.io/v1/namespaces/default/leases"
    headers = {"Authorization": "Bearer operator-1", "Accept": protobuf.MEDIA_TYPE}
    async with aiohttp.ClientSession() as session, session.post(url, json=lease, headers=headers) as response:
        assert (response.status, response.content_type) == (201, protobuf.MEDIA_TYPE)
    await activity.release_leases()
    assert (await tester.get(LEASES, "leader", "default"))["spec"]["holderIdentity"] == ""
