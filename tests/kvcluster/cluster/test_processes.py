"""`ProcessCluster`: killed members, status, ports, start-up errors and cleanup."""

from __future__ import annotations

import asyncio
import fcntl
import os
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from kvcluster import ProcessCluster, connect, prefix_end
from kvcluster.client import Client, Watcher
from kvcluster.cluster import ClusterError, MemberProcess
from kvcluster.cluster.processes.children import Children
from kvcluster.cluster.processes.links import wait_applied
from kvcluster.cluster.processes.member_specs import MemberPlanner
from kvcluster.cluster.processes.readiness import PortInUseError
from kvcluster.cluster.processes.state import StateDir, default_state_dir, terminate_cluster
from kvcluster.cluster.status.members import cluster_status
from kvcluster.errors import ConfigError, KvClusterError
from kvcluster.links import Links
from kvcluster.peer.handshake import fetch_membership
from kvcluster.peer.secret import read_secret
from kvcluster.support.files.private_files import TEMP_SUFFIX
from kvcluster.support.process.child import read_log
from kvcluster.support.process.daemon import LOCK_SUFFIX
from kvcluster.support.process.inspection import is_alive, is_paused
from tests.helpers.ports import free_ports
from tests.helpers.processes import delay_sigstop
from tests.helpers.repetitions import slow_after
from tests.helpers.waiting import WAIT_S

PREFIX = b"writes/"


class Writer:
    """Puts numbered keys sequentially. `acknowledged` maps each successful put's number to its revision."""

    def __init__(self, client: Client, prefix: bytes = PREFIX) -> None:
        self._client = client
        self.prefix = prefix
        self._changed = asyncio.Event()
        self.acknowledged: dict[int, int] = {}
        self.attempts = 0

    async def run(self) -> None:
        while True:
            self.attempts += 1
            try:
                put = await self._client.put(self.prefix + b"%06d" % self.attempts, b"%d" % self.attempts)
            except KvClusterError, OSError:
                continue  # the outcome is unknown, so this key is not used again
            self.acknowledged[self.attempts] = put.revision
            self._changed.set()

    async def wait_acknowledged(self, more: int) -> None:
        """Returns when that many more writes are acknowledged."""
        goal = len(self.acknowledged) + more
        while len(self.acknowledged) < goal:
            self._changed.clear()
            await self._changed.wait()


LAST = b"last"


async def read_watch(watcher: Watcher) -> list[tuple[int, int]]:
    """Returns (revision, number) of every event before the put of LAST."""
    seen: list[tuple[int, int]] = []
    async for batch in watcher:
        for event in batch.events:
            if event.kv.value == LAST:
                return seen
            seen.append((event.kv.mod_revision, int(event.kv.value)))
    raise AssertionError("the watch ended")


def urls_beginning_with(cluster: ProcessCluster, name: str) -> list[str]:
    """The client URLs of all members, first that of the member `name`, so that clients connect to it."""
    return [member.client_url for member in sorted(cluster.members, key=lambda member: member.name != name)]


@pytest.mark.integration
async def test_killing_the_leader_loses_no_acknowledged_write(tmp_path: Path):
    async with ProcessCluster(members=3, base_port=0, state_dir=tmp_path / "state") as cluster:
        killed = await cluster.wait_leader()
        urls = urls_beginning_with(cluster, killed)
        async with await connect(urls) as client, await connect(urls, timeout_s=1.0) as short_timeout:
            watcher = await client.watch(PREFIX, prefix_end(PREFIX))
            reading = asyncio.ensure_future(read_watch(watcher))
            writer = Writer(
                short_timeout
            )  # a write that a follower forwards to the killed leader is lost, and times out
            writing = asyncio.ensure_future(writer.run())
            await writer.wait_acknowledged(200)
            await cluster.member(killed).kill()
            assert await cluster.wait_exited(killed) == -signal.SIGKILL
            await writer.wait_acknowledged(200)
            writing.cancel()
            await asyncio.gather(writing, return_exceptions=True)

            # The cancelled write may still be applied, before or after this one.
            last = await client.put(PREFIX + LAST, LAST)
            found = await client.range(PREFIX, prefix_end(PREFIX), revision=last.revision)
            seen = await reading
            stored = {int(kv.value): kv.mod_revision for kv in found.kvs if kv.value != LAST}
            assert writer.acknowledged.items() <= stored.items(), "an acknowledged write is missing"
            assert seen == sorted((revision, number) for number, revision in stored.items()), (
                "the watch has missed or repeated events"
            )

        await check_old_identity_is_rejected(cluster, killed)


@pytest.mark.integration
@pytest.mark.parametrize("writes", slow_after(1, [30, 100]))
async def test_killing_all_members_with_disks_loses_no_acknowledged_write(tmp_path: Path, writes: int):
    options = {"base_port": 0, "state_dir": tmp_path / "state", "data_dir": tmp_path / "data"}
    async with (
        ProcessCluster(members=3, serve_args=["--snapshot-count=100"], **options) as cluster,
        AsyncExitStack() as stack,
    ):
        clients = [await stack.enter_async_context(await connect(cluster.client_urls)) for _ in range(10)]
        writers = [Writer(client, PREFIX + b"%d/" % number) for number, client in enumerate(clients)]
        writing = [asyncio.ensure_future(writer.run()) for writer in writers]
        await asyncio.gather(*(writer.wait_acknowledged(writes) for writer in writers))
        names = [member.name for member in cluster.members]
        await asyncio.gather(*(cluster.member(name).kill() for name in names))
        for task in writing:
            task.cancel()
        await asyncio.gather(*writing, return_exceptions=True)
        await asyncio.gather(*(cluster.member(name).start() for name in names))
        for writer, client in zip(writers, clients, strict=True):
            found = await client.range(writer.prefix, prefix_end(writer.prefix))
            stored = {int(kv.value): kv.mod_revision for kv in found.kvs}
            assert writer.acknowledged.items() <= stored.items()


@pytest.mark.integration
def test_an_exited_process_is_never_reported_alive():
    """This holds even while its parent reaps it."""
    with ThreadPoolExecutor(1) as executor:
        for _ in range(50):
            process = subprocess.Popen(["true"])
            while is_alive(process.pid, ""):
                pass
            waiting = executor.submit(process.wait)
            assert not any(is_alive(process.pid, "") for _ in range(50))
            waiting.result()


async def check_old_identity_is_rejected(cluster: ProcessCluster, killed: str) -> None:
    """Starts the killed member again with its old flags. It has lost its vote and log, so its peers must reject it."""
    flags = next(member.flags for member in cluster.members if member.name == killed)
    command = ["-m", "kvcluster", "serve", "--in-memory", *(f"--{name}={value}" for name, value in flags.items())]
    member = await asyncio.create_subprocess_exec(sys.executable, *command, stderr=asyncio.subprocess.PIPE)
    _, log = await member.communicate()
    assert member.returncode == 1
    last = log.decode().splitlines()[-1]
    assert last.startswith("kvcluster: member ")
    assert "may not rejoin the cluster under its old identity" in last
    rows = await cluster.status()
    assert sum(row.alive for row in rows) == 2 and sum(row.is_leader for row in rows) == 1
    async with await connect(cluster.client_urls) as client:
        await client.put(b"after", b"1")


@pytest.mark.integration
@pytest.mark.parametrize("writes", slow_after(1, [10, 50]))
async def test_killing_followers_during_writes_affects_no_other_member(tmp_path: Path, writes: int):
    async with (
        ProcessCluster(members=5, base_port=0, state_dir=tmp_path / "state") as cluster,
        AsyncExitStack() as stack,
    ):
        leader = await cluster.wait_leader()
        url = urls_beginning_with(cluster, leader)[0]
        clients = [await stack.enter_async_context(await connect(url)) for _ in range(20)]
        writers = [Writer(client, PREFIX + b"%d/" % number) for number, client in enumerate(clients)]
        followers = [member.name for member in cluster.members if member.name != leader]
        async with asyncio.TaskGroup() as group:
            writing = [group.create_task(writer.run()) for writer in writers]
            for name in followers[:2]:
                await writers[0].wait_acknowledged(writes)
                await cluster.member(name).kill()
            await writers[0].wait_acknowledged(writes)
            for task in writing:
                task.cancel()
        assert [row.name for row in await cluster.status() if not row.alive] == followers[:2]


@pytest.mark.integration
async def test_reads_continue_while_the_leader_is_paused(tmp_path: Path):
    async with ProcessCluster(members=3, base_port=0, state_dir=tmp_path / "state") as cluster:
        paused = await cluster.wait_leader()
        async with await connect(urls_beginning_with(cluster, paused)) as client:
            put = await client.put(b"a", b"1")
            await cluster.member(paused).pause()
            found = await client.get(b"a")
            assert found.kv is not None and found.kv.mod_revision == put.revision
            await cluster.member(paused).resume()


@pytest.mark.integration
async def test_pause_returns_only_when_the_member_has_stopped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    async with ProcessCluster(members=1, base_port=0, state_dir=tmp_path / "state") as cluster:
        delay_sigstop(monkeypatch)
        await cluster.member("m0").pause()
        assert is_paused(cluster.process("m0").pid)


@pytest.mark.integration
async def test_a_leader_transfers_leadership_before_it_stops(tmp_path: Path):
    async with ProcessCluster(members=3, base_port=0, state_dir=tmp_path / "state") as cluster:
        leader = await cluster.move_leader(0)
        assert leader == "m0" and cluster.environment(0) == cluster.environment("m0") != cluster.environment()
        with pytest.raises(TypeError, match="expected a number"):
            await cluster.wait_leader(other_than=True)
        await cluster.member(0).stop()
        assert await cluster.wait_exited(leader) == 0
        assert any("open calls have 7 s to end" in line for line in read_log(cluster.process(leader).log))
        running = [row for row in await cluster.status() if row.alive]
        assert {row.leader for row in running} <= {row.id for row in running}, (
            "a member still follows the stopped leader"
        )


@pytest.mark.integration
async def test_a_leader_stops_even_if_no_member_can_take_over(tmp_path: Path):
    async with ProcessCluster(members=3, base_port=0, state_dir=tmp_path / "state") as cluster:
        leader = await cluster.wait_leader()
        others = [member.name for member in cluster.members if member.name != leader]
        for name in others:
            await cluster.member(name).pause()
        await cluster.member(leader).stop()
        assert await cluster.wait_exited(leader) == 0


@pytest.mark.integration
async def test_members_require_the_secret_in_the_state_directory(tmp_path: Path):
    async with ProcessCluster(members=1, base_port=0, state_dir=tmp_path / "state") as cluster:
        assert cluster.peer_secret_file.stat().st_mode & 0o777 == 0o600
        url = cluster.members[0].peer_url
        with pytest.raises(ValueError, match="start this member with --peer-secret-file"):
            await fetch_membership(url)
        assert b"members" in await fetch_membership(url, secret=read_secret(str(cluster.peer_secret_file)))
    assert not cluster.peer_secret_file.exists()


@pytest.mark.integration
async def test_a_killed_member_is_replaced_by_one_with_all_data(tmp_path: Path):
    async with ProcessCluster(members=3, base_port=0, state_dir=tmp_path / "state") as cluster:
        lost = await cluster.wait_leader()
        with pytest.raises(ClusterError, match=f"member {lost} is running"):
            await cluster.member(lost).start()
        async with await connect(cluster.client_urls) as client:
            await client.put(b"a", b"1")
        url = urls_beginning_with(cluster, lost)[0]
        await cluster.member(lost).kill()
        assert await cluster.member(lost).start(), "the member was not replaced, although it had lost its data"
        async with await connect(url) as client:
            found = await client.get(b"a")
            assert found.kv is not None and found.kv.value == b"1"
            assert [member.is_learner for member in await client.members()] == [False] * 3


@pytest.mark.integration
async def test_a_new_cluster_is_only_advised_if_the_quorum_is_lost_for_good(tmp_path: Path):
    """A user who followed that advice would lose the data, which is in memory."""
    async with ProcessCluster(members=3, base_port=0, state_dir=tmp_path / "state") as cluster:
        await cluster.member("m0").kill()
        with pytest.raises(ClusterError, match=r"too few to replace it\. First run: kvcluster start m0 --state-dir "):
            await cluster.member("m1").restart()
        await cluster.member("m1").pause()
        with pytest.raises(ClusterError, match=r"too few to replace it\. First run: kvcluster resume m1 --state-dir "):
            await cluster.member("m0").start()
        await cluster.member("m2").kill()
        with pytest.raises(ClusterError, match=r"too few to replace it\. For a new cluster"):
            await cluster.member("m0").start()


@pytest.mark.integration
async def test_status_shows_exited_members(tmp_path: Path):
    directory = StateDir(tmp_path / "state")
    async with ProcessCluster(members=3, base_port=0, state_dir=directory.path) as cluster:
        rows = await cluster_status(directory)
        assert [row.name for row in rows] == ["m0", "m1", "m2"]
        assert all(row.alive and row.id and row.term and row.revision == 1 and not row.error for row in rows)
        follower = next(row.name for row in rows if not row.is_leader)
        await cluster.member(follower).kill()
        ended = next(row for row in await cluster_status(directory) if row.name == follower)
        assert (ended.alive, ended.id, ended.error) == (False, 0, "the process exited")


@pytest.mark.integration
async def test_no_process_or_file_is_left_after_the_end(tmp_path: Path):
    directory = tmp_path / "state"
    async with ProcessCluster(members=1, base_port=0, state_dir=directory) as cluster:
        (member,) = cluster.members
        assert is_alive(member.pid, member.started) and (directory / "m0.log").exists()
    assert not is_alive(member.pid, member.started)
    assert not directory.exists()
    with pytest.raises(ClusterError, match="no cluster is running"):
        await cluster_status(StateDir(directory))
    with pytest.raises(ClusterError, match="no cluster is running"):
        await terminate_cluster(StateDir(directory))


@pytest.mark.parametrize("name", ["cluster.json", "links.json", "member-data/notes.txt"])
async def test_a_state_directory_with_files_of_the_user_is_rejected(tmp_path: Path, name: str):
    (tmp_path / name).parent.mkdir(exist_ok=True)
    (tmp_path / name).write_text('{"mine": true}')
    with pytest.raises(ClusterError, match=name.partition("/")[0]):
        await ProcessCluster(members=1, base_port=0, state_dir=tmp_path, on_disk=True).start()
    assert (tmp_path / name).read_text() == '{"mine": true}'


@pytest.mark.integration
async def test_a_second_cluster_in_the_same_directory_is_rejected(tmp_path: Path):
    directory = tmp_path / "state"
    async with ProcessCluster(members=1, base_port=0, state_dir=directory) as cluster:
        second = ProcessCluster(members=1, base_port=0, state_dir=directory)
        with pytest.raises(ClusterError, match=rf"already running \(m0 pid {cluster.members[0].pid}\).*kvcluster down"):
            await second.start()
        await second.stop()
        assert [row.alive for row in await cluster.status()] == [True], "the first cluster was affected"


@pytest.mark.integration
async def test_a_cluster_can_start_after_one_that_was_killed(tmp_path: Path):
    directory = tmp_path / "state"
    first = ProcessCluster(members=1, base_port=0, state_dir=directory)
    await first.start()
    await first.member("m0").kill()
    async with ProcessCluster(members=1, base_port=0, state_dir=directory) as second:
        assert [row.alive for row in await second.status()] == [True]


@pytest.mark.parametrize("text", ["not json", "[]", '{"members": [{"name": 1}]}', '{"members": 3}', '{"members": [4]}'])
async def test_a_corrupt_state_file_is_reported_and_kept(tmp_path: Path, text: str):
    (tmp_path / "cluster.json").write_text(text)
    with pytest.raises(ClusterError, match=r"cluster\.json"):
        await cluster_status(StateDir(tmp_path))
    with pytest.raises(ClusterError, match=r"cluster\.json"):
        await ProcessCluster(members=1, base_port=0, state_dir=tmp_path).start()
    assert (tmp_path / "cluster.json").read_text() == text, "the corrupt file was changed"


async def test_a_used_port_is_reported_before_anything_is_started(tmp_path: Path):
    port = free_ports(1)[0]
    with socket.create_server(("127.0.0.1", port)):
        cluster = ProcessCluster(members=1, base_port=port, state_dir=tmp_path / "state")
        with pytest.raises(ClusterError, match=f"port {port} on 127.0.0.1: .*in use.*--base-port"):
            await cluster.start()
    assert not (tmp_path / "state").exists()


@pytest.mark.integration
async def test_outgoing_connections_do_not_take_the_ports_of_members(tmp_path: Path):
    """A member that has exited needs its port again. Systems give outgoing connections ports from 32768 on."""
    async with ProcessCluster(members=1, base_port=0, state_dir=tmp_path) as cluster:
        flags = cluster.members[0].flags
        assert all(urlsplit(flags[name]).port < 32768 for name in ("listen-client-urls", "listen-peer-urls"))


@pytest.mark.integration
async def test_port_0_in_a_client_url_means_any_free_port(tmp_path: Path):
    urls = [f"unix://{tmp_path}/m0.sock", "http://127.0.0.1:0"]
    async with ProcessCluster(members=1, base_port=0, state_dir=tmp_path / "state", client_urls=[urls]) as cluster:
        listening = cluster.members[0].flags["listen-client-urls"].split(",")
        assert listening[0] == urls[0] and urlsplit(listening[1]).port
        async with await connect(listening[1]) as client:
            await client.put(b"k", b"v")


@pytest.mark.integration
async def test_the_error_of_a_member_that_fails_to_start_is_reported(tmp_path: Path):
    cluster = ProcessCluster(
        members=1, base_port=0, state_dir=tmp_path / "state", serve_args=["--heartbeat-interval", "0"]
    )
    with pytest.raises(ClusterError, match=r"exited with code 2:\n.*--heartbeat-interval: 0 is not between"):
        await cluster.start()
    assert not (tmp_path / "state").exists()


def test_invalid_members_and_ports_are_rejected():
    with pytest.raises(ConfigError, match="members must be from 1 to 5"):
        ProcessCluster(members=0)
    with pytest.raises(ConfigError, match="base port 40000: with 3 members it must be from 1 to 35534"):
        ProcessCluster(members=3, base_port=40_000)


def test_the_default_state_directory_follows_xdg_state_home(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("XDG_STATE_HOME", "/somewhere")
    assert default_state_dir() == Path("/somewhere/kvcluster")
    monkeypatch.delenv("XDG_STATE_HOME")
    assert default_state_dir() == Path.home() / ".local/state/kvcluster"


@pytest.mark.integration
async def test_restarts_of_a_member_need_no_more_files(tmp_path: Path):
    """Each process has a pipe, which makes it exit with its parent."""
    children = Children()
    process = MemberProcess("m0", 0, "", "", "", str(tmp_path / "log"))
    open_files = []
    for _ in range(3):
        children.run(process, "this")
        await children.wait_exited("m0")
        open_files.append(len(os.listdir("/dev/fd")))
    assert len(set(open_files)) == 1


@pytest.mark.integration
async def test_a_port_that_the_proxy_finds_taken_is_reported_as_such(tmp_path: Path):
    """`start` then tries other ports."""
    directory = StateDir(tmp_path)
    with socket.create_server(("127.0.0.1", 0)) as other:
        url = f"http://127.0.0.1:{other.getsockname()[1]}"
        directory.wanted_links_file.write_text(Links({"m0": (url, url)}).to_json())
        proxy = MemberProcess("proxy", 0, "", "", "", str(tmp_path / "proxy.log"))
        proxy = Children().run(proxy, "kvcluster.peer.proxy", str(tmp_path))
        with pytest.raises(PortInUseError, match="in use"):
            await wait_applied(directory, proxy)


@pytest.mark.integration
async def test_a_new_member_gets_other_ports_if_another_process_takes_them_first(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    """The proxy loses its port in the first attempt, and the member in the second."""
    plan_additional = MemberPlanner.plan_additional
    taken: list[socket.socket] = []

    def plan_and_take_a_port(planner: MemberPlanner, names: list[str], *, has_proxy: bool):
        spec, listen_peer_url = plan_additional(planner, names, has_proxy=has_proxy)
        if len(taken) < 2:
            url = listen_peer_url if taken else spec.peer_url
            taken.append(sockets.enter_context(socket.create_server(("127.0.0.1", urlsplit(url).port))))
        return spec, listen_peer_url

    monkeypatch.setattr(MemberPlanner, "plan_additional", plan_and_take_a_port)
    with ExitStack() as sockets:
        async with ProcessCluster(
            members=1,
            base_port=0,
            state_dir=tmp_path / "state",
            data_dir=tmp_path / "data",
            faults=True,
            ready_s=WAIT_S,
        ) as cluster:
            assert await cluster.add_member() == "m1"
            assert len(taken) == 2
            async with await connect(cluster.client_urls[1]) as client:
                await client.put(b"a", b"1")
                assert sorted(member.name for member in await client.members()) == ["m0", "m1"]


async def test_only_one_process_at_a_time_claims_a_state_directory(tmp_path: Path):
    """Otherwise a process could mistake another one's new record for that of a cluster that has exited."""
    descriptor = os.open(tmp_path, os.O_RDONLY)
    try:
        async with StateDir(tmp_path).claim():
            with pytest.raises(BlockingIOError):
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    finally:
        os.close(descriptor)


async def test_unrelated_files_stay_in_a_state_directory(tmp_path: Path):
    directory = StateDir(tmp_path)
    async with directory.claim():
        pass
    for name in (
        "m0.log",
        "m12.log",
        "proxy.log",
        "links.json",
        f".cluster.json.a{TEMP_SUFFIX}",
        "notes.log",
        "package.json.new",
        "m0.kvcluster-lock",
        "proxy.kvcluster-lock",
        "uv.lock",
    ):
        (tmp_path / name).touch()
    directory.clear()
    assert sorted(os.listdir(tmp_path)) == ["m12.log", "notes.log", "package.json.new", "uv.lock"]


@pytest.mark.integration
async def test_members_advertise_a_host_name_and_listen_on_its_address(tmp_path: Path):
    # To etcd, this short form is a name. The system resolves it without DNS.
    async with ProcessCluster(members=1, host="127.1", base_port=0, state_dir=tmp_path) as cluster:
        flags = cluster.members[0].flags
    assert urlsplit(flags["advertise-client-urls"]).hostname == "127.1"
    assert urlsplit(flags["listen-client-urls"]).hostname == "127.0.0.1"


async def test_down_keeps_no_log_that_the_next_cluster_would_take_for_a_file_of_the_user(tmp_path: Path):
    directory = StateDir(tmp_path / "state")
    async with directory.claim():
        for name, content in [("apiserver", ""), ("m0", "serving on a port"), ("m1", "Segmentation fault")]:
            (directory.path / f"{name}{LOCK_SUFFIX}").touch()
            (directory.path / f"{name}.log").touch(mode=0o600)
            (directory.path / f"{name}.log").write_text(content)
    await terminate_cluster(directory, keep_logs=True)
    assert os.listdir(directory.path) == ["m0.log"]
    async with directory.claim():
        assert directory.has_record()


async def test_a_start_succeeds_although_every_query_takes_longer_than_its_first_timeout(tmp_path: Path, monkeypatch):
    monkeypatch.setattr("kvcluster.cluster.processes.readiness.QUERY_TIMEOUT_S", 1e-5)
    async with ProcessCluster(members=1, base_port=0, state_dir=tmp_path, ready_s=WAIT_S) as cluster:
        assert await cluster.wait_leader()
