"""Changes of membership over real sockets: adding, removing and replacing members, learners, and joining."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from pathlib import Path
from typing import Any

import aiohttp
import grpc
import pytest

from kvcluster.client import RemoteClient, connect
from kvcluster.errors import ConfigError, MemberRemovedError, UnhealthyClusterError
from kvcluster.member import membership
from kvcluster.peer import tcp
from kvcluster.peer.handshake import dial
from kvcluster.server import MemberServer
from tests.helpers.ports import free_ports
from tests.helpers.repetitions import integration_after
from tests.helpers.task_failures import plant_lasting_bug
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.member.network import Network

from .conftest import Stubs, build_member_config, grpc_channel

UNHEALTHY = ("UNAVAILABLE", "unhealthy cluster")


class Cluster:
    """The servers of a cluster, by name. Calls go to the first server unless another one is given."""

    def __init__(self, ports: list[int], directory: Path | None = None) -> None:
        """Keeps the members' data in `directory`, or in memory if that is None."""
        self._ports = ports
        self._directory = directory
        self.urls: dict[str, str] = {}
        self.servers: dict[str, MemberServer] = {}

    def add_url(self, name: str) -> str:
        """Chooses the peer URL of a member that will be added."""
        self.urls[name] = f"http://127.0.0.1:{self._ports.pop()}"
        return self.urls[name]

    async def start(self, name: str, state: str = "existing", **fields: Any) -> MemberServer:
        data_dir = str(self._directory / name) if self._directory else ""
        server = MemberServer(
            build_member_config(name, self.urls, data_dir=data_dir, initial_cluster_state=state, **fields)
        )
        self.servers[name] = server
        await server.start()
        return server

    @property
    def first(self) -> MemberServer:
        return next(iter(self.servers.values()))

    async def call(self, rpc: str, server: MemberServer | None = None, **fields: Any) -> Any:
        async with grpc_channel(server or self.first) as channel:
            return await getattr(Stubs(channel), rpc)(**fields)

    async def change(self, rpc: str, **fields: Any) -> Any:
        """Changes the members, as soon as enough have been connected for a while."""
        member = self.first.member
        while True:
            try:
                return await self.call(rpc, **fields)
            except grpc.aio.AioRpcError as error:
                if UNHEALTHY[1] not in str(error.details()):
                    raise
            now_tick = member.now_tick
            await self.first.driver.until(lambda tick=now_tick: member.now_tick > tick)

    async def error_of(self, rpc: str, server: MemberServer | None = None, **fields: Any) -> tuple[str, str]:
        """Returns the code and message of a call that fails."""
        with pytest.raises(grpc.aio.AioRpcError) as raised:
            await self.call(rpc, server, **fields)
        return raised.value.code().name, raised.value.details().removeprefix("etcdserver: ")

    async def add(self, name: str, learner: bool = False) -> Any:
        """Adds a member to the cluster without starting its server."""
        return (await self.change("MemberAdd", peerURLs=[self.add_url(name)], isLearner=learner)).member

    async def join(self, name: str, learner: bool = False) -> MemberServer:
        """Adds a member and starts its server."""
        await self.add(name, learner)
        server = await self.start(name)
        await server.ready()
        return server

    def id_of(self, name: str) -> int:
        return self.servers[name].member.id

    async def stop(self) -> None:
        for server in self.servers.values():
            await server.stop()

    async def names(self) -> list[str]:
        listed = await self.call("MemberList", linearizable=True)
        return sorted(member.name for member in listed.members)


@asynccontextmanager
async def running(cluster: Cluster, **fields: Any) -> AsyncIterator[Cluster]:
    """Starts the first member, m0, and stops all members at the end."""
    cluster.add_url("m0")
    try:
        server = await cluster.start("m0", state="new", **fields)
        await server.ready()
        yield cluster
    finally:
        await cluster.stop()


@pytest.fixture
async def cluster() -> AsyncIterator[Cluster]:
    """A cluster of one member, m0."""
    async with running(Cluster(free_ports(8))) as cluster:
        yield cluster


@pytest.fixture
async def durable_cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    """A cluster of one member, with the data on disk in tmp_path/NAME."""
    async with running(Cluster(free_ports(8), tmp_path)) as cluster:
        yield cluster


@pytest.fixture
async def client(cluster: Cluster) -> AsyncIterator[RemoteClient]:
    async with await connect(cluster.first.client_url) as client:
        yield client


async def until_applied(server: MemberServer, other: MemberServer) -> None:
    """Waits until `server` has applied all that `other` has applied now."""
    index = other.member.applied_index
    await server.driver.until(lambda: server.member.applied_index >= index)


@pytest.mark.integration
async def test_members_that_join_receive_the_data(cluster: Cluster, client: RemoteClient):
    await client.put(b"before", b"1")
    for name in ("m1", "m2"):
        await cluster.join(name)
        await client.put(name.encode(), b"v")
    assert await cluster.names() == ["m0", "m1", "m2"]
    for name in ("m1", "m2"):
        server = cluster.servers[name]
        await until_applied(server, cluster.first)
        assert [kv.key for kv in server.member.store.range(b"\0", b"\0").kvs] == [b"before", b"m1", b"m2"]
        assert server.member.cluster_id == cluster.first.member.cluster_id
    assert len(cluster.first.member.membership.voters) == 3


@pytest.mark.integration
async def test_joining_member_receives_a_snapshot_if_the_log_is_truncated(cluster: Cluster, client: RemoteClient):
    for number in range(7000):
        if number % 500 == 0:
            await asyncio.gather(*(client.put(b"k%05d" % each, b"v") for each in range(number, number + 500)))
    assert cluster.first.driver.storage.first_index() > 1
    server = await cluster.join("m1")
    await until_applied(server, cluster.first)
    assert server.member.store.range(b"k", b"l", count_only=True).count == 7000
    await client.put(b"after", b"1")


async def test_peer_url_can_be_added_only_once(cluster: Cluster):
    added = await cluster.add("m1")
    assert (added.name, list(added.clientURLs), list(added.peerURLs)) == ("", [], [cluster.urls["m1"]])
    # As in etcd, the cluster has no quorum until m1 starts.
    server = await cluster.start("m1")
    await server.ready()
    taken = ("FAILED_PRECONDITION", "Peer URLs already exists")
    assert await cluster.error_of("MemberAdd", peerURLs=[cluster.urls["m1"]]) == taken
    assert await cluster.error_of("MemberUpdate", ID=cluster.id_of("m0"), peerURLs=[cluster.urls["m1"]]) == taken


@pytest.mark.integration
async def test_joining_needs_only_one_member_that_knows_the_new_one(cluster: Cluster, monkeypatch: pytest.MonkeyPatch):
    """Another one may be behind."""
    await cluster.join("m1")
    assert cluster.first._peers is not None
    behind = cluster.first._peers.describe()
    await cluster.add("m2")
    monkeypatch.setattr(cluster.first._peers, "describe", lambda: behind)
    server = await cluster.start("m2")
    await server.ready()
    assert await cluster.names() == ["m0", "m1", "m2"]


BAD_URLS = ("INVALID_ARGUMENT", "given member URLs are invalid")
NOT_FOUND = ("NOT_FOUND", "member not found")


@pytest.mark.parametrize(
    ("rpc", "fields", "error"),
    [
        ("MemberAdd", {}, BAD_URLS),
        ("MemberAdd", {"peerURLs": ["x"]}, BAD_URLS),
        ("MemberAdd", {"peerURLs": ["http://a"]}, BAD_URLS),
        ("MemberAdd", {"peerURLs": ["http://a:1/path"]}, BAD_URLS),
        ("MemberAdd", {"peerURLs": ["ftp://a:1"]}, BAD_URLS),
        ("MemberUpdate", {"ID": 7}, NOT_FOUND),
        ("MemberUpdate", {"ID": 7, "peerURLs": ["http://a:1"]}, NOT_FOUND),
        ("MemberRemove", {"ID": 7}, NOT_FOUND),
        ("MemberPromote", {"ID": 7}, NOT_FOUND),
    ],
)
async def test_invalid_membership_changes_are_rejected(
    cluster: Cluster, rpc: str, fields: dict[str, Any], error: tuple[str, str]
):
    assert await cluster.error_of(rpc, **fields) == error


async def test_urls_that_only_python_would_parse_are_rejected(cluster: Cluster):
    for host in ("a\0", "a\tb", "a b", "a|b", "a%41", "a%", "us er@a", "[fe80::1%eth0]", "[::1]a"):
        urls = ["http://good:1", f"https://{host}:1"]
        assert await cluster.error_of("MemberAdd", peerURLs=urls, isLearner=True) == BAD_URLS
        assert await cluster.error_of("MemberUpdate", ID=cluster.id_of("m0"), peerURLs=urls) == BAD_URLS


async def test_a_member_with_a_stored_invalid_url_survives_a_restart_and_can_be_removed(durable_cluster, monkeypatch):
    cluster = durable_cluster
    url = cluster.urls["m0"].replace("http://127.0.0.1", "https://127.0.0.1\0")
    with monkeypatch.context() as patch:
        patch.setattr(membership, "check_urls", tuple)
        added = await cluster.change("MemberAdd", peerURLs=[url], isLearner=True)
    await cluster.stop()
    await (await cluster.start("m0")).ready()
    with pytest.raises(OSError, match="invalid host name"):
        await dial(url, None)
    await cluster.change("MemberRemove", ID=added.member.ID)
    assert await cluster.names() == ["m0"]


@pytest.mark.logs_errors("planted")
async def test_a_link_that_keeps_failing_does_not_stop_its_member(cluster: Cluster, monkeypatch):
    has_outlasted = plant_lasting_bug(monkeypatch, tcp, "dial")
    await cluster.add("m1", learner=True)
    await asyncio.wait_for(has_outlasted.wait(), WAIT_S)
    await (await cluster.start("m1")).ready()
    assert await cluster.names() == ["m0", "m1"]


async def test_last_member_cannot_be_removed_or_promoted(cluster: Cluster):
    error = await cluster.error_of("MemberRemove", ID=cluster.id_of("m0"))
    assert error == ("UNKNOWN", "re-configuration failed due to not enough started members")
    assert await cluster.error_of("MemberPromote", ID=cluster.id_of("m0")) == (
        "FAILED_PRECONDITION",
        "can only promote a learner member",
    )


@pytest.mark.integration
async def test_removed_member_stops(cluster: Cluster, client: RemoteClient):
    for name in ("m1", "m2"):
        await cluster.join(name)
    left = (await cluster.change("MemberRemove", ID=cluster.id_of("m2"))).members
    assert sorted(member.name for member in left) == ["m0", "m1"]
    with pytest.raises(MemberRemovedError, match="permanently removed"):
        await cluster.servers["m2"].failed
    assert await cluster.error_of("MemberRemove", ID=cluster.id_of("m2")) == NOT_FOUND
    await client.put(b"k", b"v")


@pytest.mark.integration
async def test_leader_can_be_removed(cluster: Cluster):
    for name in ("m1", "m2"):
        await cluster.join(name)
    removed = cluster.servers.pop("m0")
    assert removed.member.is_leader
    await cluster.change("MemberRemove", ID=removed.member.id)
    with pytest.raises(MemberRemovedError):
        await removed.failed
    await removed.stop()
    await cluster.first.driver.until(lambda: cluster.first.member.leader not in (0, removed.member.id))
    async with await connect(cluster.first.client_url) as client:
        await client.put(b"k", b"v")
        assert (await client.get(b"k")).kv is not None
    assert await cluster.names() == ["m1", "m2"]


@pytest.mark.integration
async def test_lost_member_is_replaced_at_the_same_url(cluster: Cluster, client: RemoteClient):
    """A member without a data directory cannot restart: it has lost its log. So it is removed, and a new one is added."""
    for name in ("m1", "m2"):
        await cluster.join(name)
    lost = cluster.servers["m2"]
    await lost.stop()
    await client.put(b"k", b"v")
    await cluster.change("MemberRemove", ID=lost.member.id)
    url = cluster.urls["m2"]
    added = (await cluster.change("MemberAdd", peerURLs=[url])).member
    assert lost.member.id != added.ID
    server = await cluster.start("m2")
    await server.ready()
    await until_applied(server, cluster.first)
    assert server.member.store.get(b"k") is not None
    assert await cluster.names() == ["m0", "m1", "m2"]


async def test_learner_serves_only_serializable_reads_until_promoted(
    cluster: Cluster, client: RemoteClient, session: aiohttp.ClientSession
):
    await client.put(b"k", b"v")
    learner = await cluster.join("m1", learner=True)

    async def is_listed_as_learner() -> bool:
        members = (await cluster.call("MemberList")).members
        return next(bool(member.isLearner) for member in members if learner.member.id == member.ID)

    assert await is_listed_as_learner()
    await until_applied(learner, cluster.first)
    assert await cluster.error_of("MemberList", learner) == ("FAILED_PRECONDITION", "rpc not supported for learner")
    async with session.get(f"{learner.client_url}/metrics") as response:
        assert "etcd_server_is_learner 1\n" in await response.text()
    async with grpc_channel(learner) as channel:
        stubs = Stubs(channel)
        assert (await stubs.Range(key=b"k", serializable=True)).count == 1
        for _ in range(3):  # the later calls send the same header bytes, which the server has cached
            with pytest.raises(grpc.aio.AioRpcError, match="not supported for learner"):
                await stubs.Range(key=b"k")
        assert (await stubs.Status()).isLearner
        check_health = channel.unary_unary("/grpc.health.v1.Health/Check")
        with pytest.raises(grpc.aio.AioRpcError, match="not supported for learner"):
            await check_health(b"")
        with pytest.raises(grpc.aio.AioRpcError, match="not supported for learner"):
            await channel.unary_stream("/grpc.health.v1.Health/Watch")(b"").read()
        await cluster.call("MemberPromote", ID=learner.member.id)
        assert not await is_listed_as_learner()
        await learner.driver.until(lambda: not learner.member.is_learner)
        assert (await stubs.MemberList()).members
        assert (await stubs.Range(key=b"k")).count == 1
        assert await check_health(b"") == b"\x08\x01"  # SERVING


async def test_second_learner_is_rejected(cluster: Cluster):
    """The default of --max-learners is 1."""
    await cluster.add("m1", learner=True)
    error = await cluster.error_of("MemberAdd", peerURLs=["http://127.0.0.1:1"], isLearner=True)
    assert error == ("FAILED_PRECONDITION", "too many learner members in cluster")


async def test_learner_that_has_not_started_cannot_be_promoted(cluster: Cluster):
    added = await cluster.add("m1", learner=True)
    error = await cluster.error_of("MemberPromote", ID=added.ID)
    assert error == ("FAILED_PRECONDITION", "can only promote a learner member which is in sync with leader")


@pytest.mark.integration
async def test_learner_can_be_promoted_through_a_follower(cluster: Cluster):
    for name in ("m1", "m2"):
        await cluster.join(name)
    learner = await cluster.join("m3", learner=True)
    await until_applied(learner, cluster.first)
    follower = next(
        server for server in cluster.servers.values() if not server.member.is_leader and server is not learner
    )
    await cluster.call("MemberPromote", follower, ID=learner.member.id)


@pytest.mark.parametrize("is_learner", [False, True])
@pytest.mark.parametrize(("members", "needed"), [(1, 0), (2, 2), (3, 3), (4, 3), (5, 4), (6, 4)])
def test_adding_a_member_needs_a_connected_quorum_that_includes_it(members: int, needed: int, is_learner: bool):
    known = Network(members)[1].membership
    names = dict.fromkeys(known.members, "started")
    for connected in range(members + 1):
        with nullcontext() if connected >= needed else pytest.raises(UnhealthyClusterError):
            membership.add(known, names, 9, ("http://new:1",), is_learner, lambda id, limit=connected: id <= limit)


async def test_members_can_be_added_only_after_the_others_have_been_connected_for_a_while(cluster: Cluster):
    await cluster.join("m1")
    new = {"peerURLs": ["http://127.0.0.1:1"]}
    assert await cluster.error_of("MemberAdd", **new) == UNHEALTHY
    await cluster.join("m2")
    await cluster.servers["m2"].stop()
    for is_learner in (False, True):
        assert await cluster.error_of("MemberAdd", **new, isLearner=is_learner) == UNHEALTHY


@pytest.mark.integration
async def test_member_that_was_down_follows_a_leader_that_it_does_not_know(tmp_path: Path):
    async with running(Cluster(free_ports(4), tmp_path), strict_reconfig_check=False) as cluster:
        for name in ("m1", "m2"):
            await cluster.join(name)
        known = dict(cluster.urls)
        await cluster.servers.pop("m2").stop()
        leader = await cluster.join("m3")
        await cluster.call("MoveLeader", targetID=leader.member.id)
        cluster.urls = known
        returned = await cluster.start("m2")
        await returned.driver.until(lambda: returned.member.leader == leader.member.id)
        async with await connect(returned.client_url) as client:
            await client.put(b"k", b"v")


async def test_without_strict_checks_members_can_be_added_while_others_are_down():
    """m1 and m2 never start. With --strict-reconfig-check, adding m3 would then be rejected."""
    async with running(Cluster(free_ports(4)), strict_reconfig_check=False, max_learners=2) as cluster:
        for name in ("m1", "m2"):
            await cluster.add(name, learner=True)
        assert len((await cluster.call("MemberList")).members) == 3
        await cluster.add("m3")


async def test_member_update_changes_the_peer_urls(cluster: Cluster):
    await cluster.join("m1")
    url = "http://127.0.0.1:1"
    await cluster.call("MemberUpdate", ID=cluster.id_of("m0"), peerURLs=[url])
    listed = {member.ID: list(member.peerURLs) for member in (await cluster.call("MemberList")).members}
    assert listed[cluster.id_of("m0")] == [url]


@pytest.mark.integration
async def test_concurrent_changes_do_not_overwrite_each_other(cluster: Cluster):
    for name in ("m1", "m2"):
        await cluster.join(name)
    ids = [cluster.id_of(name) for name in ("m0", "m1", "m2")]
    updates = [cluster.call("MemberUpdate", server, ID=id, peerURLs=[f"http://127.0.0.1:{10 + at}", cluster.urls[f"m{at}"]])
             for at, (server, id) in enumerate(zip(cluster.servers.values(), ids, strict=True))]  # fmt: skip
    await asyncio.gather(*updates)
    listed = (await cluster.call("MemberList", linearizable=True)).members
    assert all(len(member.peerURLs) == 2 for member in listed)


async def test_member_that_was_not_added_cannot_join(cluster: Cluster):
    cluster.add_url("m1")
    with pytest.raises(ConfigError, match="add it first"):
        await cluster.start("m1")


async def test_joining_member_must_name_all_members(cluster: Cluster):
    await cluster.join("m1")
    await cluster.add("m2")
    cluster.urls.pop("m1")
    with pytest.raises(ConfigError, match="names 2 members, but the cluster has 3"):
        await cluster.start("m2")


async def test_joining_needs_a_member_that_responds():
    cluster = Cluster(free_ports(2))
    cluster.add_url("m0")
    cluster.add_url("m1")
    with pytest.raises(ConfigError, match="no cluster member is reachable"):
        await cluster.start("m1")


async def test_members_restart_from_snapshots_with_all_members(durable_cluster: Cluster, tmp_path: Path):
    """member.json has only the initial members; those added later are in the snapshot."""
    await durable_cluster.join("m1")
    for server in durable_cluster.servers.values():
        server.member.log.snapshot_now()
    await durable_cluster.stop()
    assert all(any((tmp_path / name).glob("*.snapshot")) for name in durable_cluster.servers)
    for server in [await durable_cluster.start(name) for name in ("m0", "m1")]:
        await server.ready()


@pytest.mark.parametrize("has_snapshot", integration_after(1, [False, True]))
async def test_force_new_cluster_continues_with_one_member(durable_cluster: Cluster, has_snapshot: bool, caplog):
    for name in ("m1", "m2"):
        await durable_cluster.join(name)
    async with await connect(durable_cluster.first.client_url) as client:
        await client.put(b"k", b"v")
        await until_applied(durable_cluster.servers["m1"], durable_cluster.first)
    if has_snapshot:
        durable_cluster.servers["m1"].member.log.snapshot_now()
    await durable_cluster.stop()
    for fields in ({"force_new_cluster": True}, {}):
        server = await durable_cluster.start("m1", **fields)
        await server.ready()
        async with await connect(server.client_url) as client:
            assert (await client.put(b"k", b"v", prev_kv=True)).prev_kv.value == b"v"
            assert [member.name for member in await client.members()] == ["m1"]
        if fields:
            await server.stop()

    # A former member stops, and gets no entry of the new history.
    former = await durable_cluster.start("m0")
    with pytest.raises(MemberRemovedError, match=r"was started with --force-new-cluster\. If that was a mistake, stop"):
        await asyncio.shield(former.failed)
    assert "still runs with its old data" in caplog.text
    assert not former.member.leader
