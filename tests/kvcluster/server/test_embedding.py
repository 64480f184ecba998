"""The public class `Server`: what its start waits for, what its clients see, and how everything ends at its stop."""

from __future__ import annotations

import asyncio
import os
import socket
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from kvcluster import (
    AsyncCluster,
    Client,
    Election,
    LeaseLost,
    Lock,
    Namespaced,
    PutOp,
    Server,
    ServerConfig,
    Session,
    connect,
    keep_alive,
)
from kvcluster.errors import (
    CompactedError,
    ConfigError,
    MemberRemovedError,
    StoppedError,
    TooManyOpsError,
    UnhealthyClusterError,
)
from tests.helpers.cancellations import PHASES, Phase, cancel_at_every_turn, list_resources
from tests.helpers.ports import free_ports
from tests.helpers.repetitions import integration_after
from tests.helpers.waiting import WAIT_S

from .conftest import address_of, build_config, build_member_config

LONG_TTL_S = 100_000
"""No renewal is due during a test, so only the stop can end a keep-alive."""


def build_cluster(directory: Path, **changes: Any) -> list[ServerConfig]:
    urls = {name: f"http://127.0.0.1:{port}" for name, port in zip("abc", free_ports(3), strict=True)}
    return [
        build_member_config(name, urls, data_dir=directory / name, unsafe_no_fsync=True, **changes) for name in urls
    ]


@pytest.fixture
async def stack() -> AsyncIterator[AsyncExitStack]:
    async with AsyncExitStack() as stack:
        yield stack


# ---- the start ----


def test_the_public_attributes():
    names = {name for name in dir(Server(ServerConfig())) if not name.startswith("_")}
    assert names == {"client", "client_url", "ready", "start", "stop", "wait_stopped"}


async def test_three_members_start_one_after_the_other_in_one_loop(tmp_path: Path):
    a, b, c = map(Server, build_cluster(tmp_path))
    async with asyncio.timeout(WAIT_S), a:
        early_read = asyncio.create_task(a.client().get(b"k"))
        async with b, c:
            assert (await early_read).kv is None
            for server in (a, b, c):
                await server.ready()
            async with await connect(c.client_url) as remote:
                assert {member.name for member in await remote.members()} == {"a", "b", "c"}


async def test_a_restarted_member_has_its_data_when_the_start_returns(tmp_path: Path):
    config = build_config(data_dir=tmp_path)
    async with Server(config) as server:
        await server.client().put(b"k", b"old")
    async with Server(config) as server:
        client = server.client()
        watcher = await client.watch(b"k")
        assert (await client.get(b"k", serializable=True)).kv.value == b"old"
        await client.put(b"k", b"new")
        assert [event.kv.value for event in (await anext(watcher)).events] == [b"new"]


async def test_a_member_restarts_without_its_peers(tmp_path: Path):
    configs = build_cluster(tmp_path)
    async with Server(configs[0]) as a, Server(configs[1]):
        await a.ready()
    async with asyncio.timeout(WAIT_S), Server(configs[0]) as a:
        assert (await a.client().get(b"k", serializable=True)).kv is None


async def test_a_failed_start_releases_its_ports_and_its_directory(tmp_path: Path):
    client_url, peer_url = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    fields = {"data_dir": tmp_path, "listen_client_urls": (client_url,), "listen_peer_urls": (peer_url,)}
    async with Server(build_config()) as other:
        with pytest.raises(ConfigError, match="listen-metrics-urls: cannot listen"):
            await Server(build_config(listen_metrics_urls=(other.client_url,), **fields)).start()
    async with Server(build_config(**fields)):
        pass


# ---- the configuration ----


@pytest.mark.parametrize(
    "fields", [{"listen_client_urls": "http://127.0.0.1:0"}, {"unsafe_no_fsync": "false"}, {"election_timeout": 1.5}]
)
def test_a_field_of_the_wrong_type_is_rejected(fields: dict[str, Any]):
    with pytest.raises(TypeError, match=next(iter(fields))):
        Server(ServerConfig(**fields))


async def test_lists_and_relative_paths_work(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.chdir(tmp_path)
    os.mkdir("elsewhere")
    async with Server(build_config(data_dir="data", listen_client_urls=["http://127.0.0.1:0"])) as server:
        monkeypatch.chdir("elsewhere")
        await server.client().put(b"k", b"v")
        await server.client().defragment()
    assert list((tmp_path / "data").glob("*.snapshot"))


async def test_the_limits_of_the_configuration_apply_to_the_embedded_client():
    puts = [PutOp(b"%d" % number, b"") for number in range(201)]
    async with Server(build_config(max_txn_ops=200)) as server:
        client = server.client()
        await client.txn([], puts[:200])
        with pytest.raises(TooManyOpsError):
            await client.txn([], puts)


async def test_the_embedded_client_cannot_endanger_the_quorum(tmp_path: Path):
    configs = build_cluster(tmp_path)
    async with Server(configs[0]) as a, Server(configs[1]) as b:
        await a.ready()
        await b.ready()
        async with Server(configs[2]) as c:
            await c.ready()
            await a.client().get(b"k")  # now a knows that all three have started
        # The third member is down, so without b there would be no quorum.
        with pytest.raises(UnhealthyClusterError):
            await a.client().member_remove((await b.client().status()).member_id)


async def test_an_embedded_member_compacts_its_history():
    async with asyncio.timeout(WAIT_S), Server(build_config(auto_compaction_retention="10ms")) as server:
        client = server.client()
        first = await client.put(b"k", b"")
        with pytest.raises(CompactedError):
            while True:
                await client.put(b"k", b"")
                await client.get(b"k", revision=first.revision)


async def test_the_disk_needs_no_thread_of_the_applications_executor(tmp_path: Path):
    loop = asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(max_workers=1))
    is_done = threading.Event()
    busy = loop.run_in_executor(None, is_done.wait)
    try:
        async with asyncio.timeout(WAIT_S), Server(build_config(data_dir=tmp_path)) as server:
            await server.client().defragment()
    finally:
        is_done.set()
        await busy


# ---- the stop ----

Waiter = Callable[[Client, asyncio.Event], Awaitable[object]]


async def watch(client: Client, is_waiting: asyncio.Event) -> None:
    watcher = await client.watch(b"k")
    is_waiting.set()
    await anext(watcher)


async def hold_session(client: Client, is_waiting: asyncio.Event) -> None:
    async with Session(client, ttl_s=LONG_TTL_S):
        is_waiting.set()
        await asyncio.Event().wait()


async def hold_lock_in_namespace(client: Any, is_waiting: asyncio.Event) -> None:
    async with Session(Namespaced(client, b"app/"), ttl_s=LONG_TTL_S) as session, Lock(session, b"held"):
        is_waiting.set()
        await asyncio.Event().wait()


async def wait_for_lost_lease(client: Client, is_waiting: asyncio.Event) -> None:
    async with keep_alive(client, await client.grant(LONG_TTL_S), interrupt=False) as kept:
        is_waiting.set()
        reason = await kept.lost()
    assert isinstance(reason, LeaseLost)
    raise reason


async def wait_for_lock(client: Client, is_waiting: asyncio.Event) -> None:
    await client.put(b"lock/holder", b"")
    async with Session(client, ttl_s=LONG_TTL_S) as session:
        is_waiting.set()
        await Lock(session, b"lock").acquire()


async def campaign(client: Client, is_waiting: asyncio.Event) -> None:
    await client.put(b"election/leader", b"")
    async with Session(client, ttl_s=LONG_TTL_S) as session:
        is_waiting.set()
        await Election(session, b"election").campaign(b"me")


async def observe(client: Client, is_waiting: asyncio.Event) -> None:
    is_waiting.set()
    await anext(Election(Session(client), b"empty").observe())


WAITERS: list[Waiter] = [
    watch, hold_session, hold_lock_in_namespace, wait_for_lost_lease, wait_for_lock, campaign, observe,
]  # fmt: skip


async def start_waiters(client: Client) -> list[asyncio.Future[object]]:
    tasks = []
    for waiter in WAITERS:
        is_waiting = asyncio.Event()
        tasks.append(asyncio.ensure_future(waiter(client, is_waiting)))
        await asyncio.wait_for(is_waiting.wait(), WAIT_S)
    for _ in range(10):  # more round trips than a contender needs to begin its watch
        await client.put(b"other", b"")
    assert not any(task.done() for task in tasks)
    return tasks


async def assert_all_stopped(client: Client, tasks: list[asyncio.Future[object]]) -> None:
    later_calls = [client.put(b"k", b""), client.get(b"k", serializable=True), client.watch(b"k"), client.status()]
    async with asyncio.timeout(WAIT_S):
        results = await asyncio.gather(*tasks, *later_calls, return_exceptions=True)
    assert all(isinstance(result, StoppedError) for result in results), results


@pytest.mark.parametrize("kind", ["Server", "AsyncCluster"])
async def test_everything_that_waits_ends_at_the_stop(kind: str, tmp_path: Path):
    async with Server(build_config(data_dir=tmp_path)) if kind == "Server" else AsyncCluster(members=1) as store:
        client = store.client()
        tasks = await start_waiters(client)
    await assert_all_stopped(client, tasks)
    await assert_all_stopped(store.client(), [])


async def test_a_restore_of_a_cluster_is_no_stop():
    async with AsyncCluster(members=1) as cluster:
        client = cluster.client()
        await cluster.restore(await cluster.snapshot())
        async with Session(client, ttl_s=LONG_TTL_S):
            for _ in range(10):  # more round trips than the first renewal needs
                await client.put(b"k", b"")


async def test_calls_without_a_quorum_end_at_the_stop(tmp_path: Path):
    async with Server(build_cluster(tmp_path, election_timeout=50_000)[0]) as server:
        client = server.client()
        calls = [server.ready(), client.put(b"k", b""), client.get(b"k"), client.grant(5), client.keep_alive_once(1)]
        tasks = [asyncio.ensure_future(call) for call in [*calls, client.time_to_live(1)]]
        await asyncio.sleep(0)
    await assert_all_stopped(client, tasks)
    await server.wait_stopped()


async def test_a_call_that_waits_for_a_thread_ends_at_the_stop():
    loop = asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(max_workers=1))
    is_done = threading.Event()
    busy = loop.run_in_executor(None, is_done.wait)
    try:
        async with Server(build_config(bcrypt_cost=4)) as server:
            client = server.client()
            hashing = asyncio.ensure_future(client.user_add("alice", "secret"))
            await client.put(b"k", b"")
        await assert_all_stopped(client, [hashing])
    finally:
        is_done.set()
        await busy


@pytest.mark.logs_errors("permanently removed")
async def test_a_removed_member_stops_by_itself(tmp_path: Path, stack: AsyncExitStack):
    # No election is wanted, and the first member campaigns without waiting for the timeout.
    configs = build_cluster(tmp_path, strict_reconfig_check=False, election_timeout=5000)
    a, _, c = [await stack.enter_async_context(Server(config)) for config in configs]
    await c.ready()
    client = c.client()
    tasks = await start_waiters(client)

    await a.client().member_remove((await client.status()).member_id)

    with pytest.raises(MemberRemovedError):
        await asyncio.wait_for(c.wait_stopped(), WAIT_S)
    with pytest.raises(MemberRemovedError):
        await c.ready()
    await assert_all_stopped(client, tasks)
    async with Server(build_config(listen_peer_urls=configs[2].listen_peer_urls)):
        pass  # the port is free


@pytest.mark.logs_errors("the disk is broken")
async def test_a_member_whose_disk_fails_stops_by_itself(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    def fail(descriptor: int) -> None:
        raise OSError("the disk is broken")

    config = build_config(data_dir=tmp_path)
    async with Server(config) as server:
        client = server.client()
        tasks = await start_waiters(client)
        with monkeypatch.context() as patch:
            patch.setattr(os, "fsync", fail)
            patch.setattr(os, "fdatasync", fail, raising=False)
            with pytest.raises(StoppedError):
                await client.put(b"other", b"")
            await assert_all_stopped(client, tasks)
            with pytest.raises(OSError, match="the log can no longer be written"):
                await asyncio.wait_for(server.wait_stopped(), WAIT_S)
        async with Server(config):
            pass  # the directory is unlocked


async def test_a_server_starts_only_once():
    server = Server(build_config())
    with pytest.raises(RuntimeError, match="not running yet"):
        await server.ready()
    async with server:
        pass
    await server.stop()
    with pytest.raises(RuntimeError, match="only once"):
        await server.start()


async def test_a_stop_inside_a_session_interrupts_the_session():
    async with Server(build_config()) as server:
        with pytest.raises(StoppedError):
            async with Session(server.client(), ttl_s=LONG_TTL_S):
                await server.stop()
    assert asyncio.current_task().cancelling() == 0


@pytest.mark.parametrize("phase", integration_after(1, PHASES))
async def test_a_cancellation_at_any_turn_leaves_nothing(phase: Phase, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """All servers use the same directory and ports, so each start also shows that the previous server has released them."""
    monkeypatch.chdir(tmp_path)  # for a short path of the Unix socket
    client_url, peer_url, metrics_url = (f"http://127.0.0.1:{port}" for port in free_ports(3))
    config = build_config(
        data_dir="data",
        listen_client_urls=(client_url, "unix://client.sock"),
        listen_peer_urls=(peer_url,),
        listen_metrics_urls=(metrics_url,),
        auto_compaction_retention="1h",
    )
    assert await cancel_at_every_turn(lambda: Server(config), phase) > 5
    assert not (tmp_path / "client.sock").exists()


@pytest.mark.integration
async def test_a_cancelled_start_leaves_no_connection_that_was_just_accepted(tmp_path: Path):
    """The first member connects to the second one during the start of the second one."""
    a, b, _ = build_cluster(tmp_path)

    @asynccontextmanager
    async def run_both() -> AsyncIterator[None]:
        async with Server(a), Server(b):
            yield

    assert await cancel_at_every_turn(run_both, "start") > 5


async def test_a_stop_leaves_no_connection_of_a_member_or_a_client(tmp_path: Path):
    before = list_resources()
    a, b, c = map(Server, build_cluster(tmp_path))
    with socket.socket() as silent_client:
        async with a, b, c:
            await a.ready()
            silent_client.connect(address_of(a))
    assert list_resources() <= before
