"""An administrator's mistake loses no write, and never stops the healthy members (docs/store-systemd.md)."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from kvcluster import Server, ServerConfig, connect
from kvcluster.config import TlsFiles
from kvcluster.errors import ConfigError, PeerRejectedError, UnhealthyClusterError
from kvcluster.server import extract_database, restore_snapshot
from tests.helpers.ports import free_ports
from tests.helpers.repetitions import integration_after, integration_after_rows

from .conftest import build_member_config

pytestmark = pytest.mark.logs_errors("the server stops: .*(lost its log|the voters reject|permanently removed)")


class Administrator:
    """Runs the members a, b and c, and perhaps a member d, each with its own data directory."""

    def __init__(self, directory: Path, caplog: pytest.LogCaptureFixture) -> None:
        self.directory = directory
        self.urls = {name: f"http://127.0.0.1:{port}" for name, port in zip("abcd", free_ports(4), strict=True)}
        self.flags: dict[str, Any] = {}
        """The flags that all members get."""
        self.servers: dict[str, Server] = {}
        self.caplog = caplog

    def config(self, name: str, cluster: str = "abc", **flags: Any) -> ServerConfig:
        urls = {member: self.urls[member] for member in cluster}
        config = build_member_config(name, urls, data_dir=self.directory / name, unsafe_no_fsync=True, **self.flags)
        return replace(config, **flags)

    async def start(self, names: str, cluster: str = "abc", **flags: Any) -> None:
        for name in names:
            self.servers[name] = Server(self.config(name, cluster, **flags))
            await self.servers[name].start()

    async def stop(self, names: str) -> None:
        for name in names:
            await self.servers.pop(name).stop()

    async def found(self) -> None:
        """Starts a, b and c, and waits until each has met the other two."""
        await self.start("abc")
        await self.assert_serving("abc")
        await until(lambda: all(len(self.read_identity(name)["peer_log_ids"]) == 2 for name in "abc"))

    def read_identity(self, name: str) -> Any:
        return json.loads((self.directory / name / "member.json").read_text())["identity"]

    def delete_directory(self, name: str) -> None:
        shutil.rmtree(self.directory / name)

    async def assert_serving(self, names: str) -> None:
        """Each of these members accepts a write."""
        for name in names:
            await self.servers[name].ready()
            await self.put(name, b"serving")

    async def put(self, name: str, key: bytes) -> None:
        while True:
            await self.servers[name].client().get(key)  # waits for a leader
            with suppress(TimeoutError):  # a write is lost if its leader has just stopped
                async with asyncio.timeout(1):
                    await self.servers[name].client().put(key, b"")
                    return

    async def has_key(self, name: str, key: bytes) -> bool:
        return (await self.servers[name].client().get(key)).kv is not None

    async def start_rejected(self, name: str, cluster: str = "abc", **flags: Any) -> str:
        """Starts a member that must stop by itself, and returns the reason."""
        try:
            await self.start(name, cluster, **flags)
            await self.servers[name].wait_stopped()
        except (PeerRejectedError, ConfigError) as error:
            return str(error)
        finally:
            await self.stop(name)
        raise AssertionError(f"{name} has stopped without an error")

    async def wait_for_warning(self, name: str, text: str) -> str:
        """Waits for a warning of a member that contains `text`, and returns it. It must be the only one."""

        def find() -> list[str]:
            return [line for line in self.caplog.messages if line.startswith(f"member {name} ") and text in line]

        await until(find)
        (warning,) = find()
        return warning

    async def change_members(self, change: Callable[[], Awaitable[object]]) -> None:
        """Changes the membership as soon as the members have been connected for long enough."""
        while True:
            with suppress(UnhealthyClusterError):
                await change()
                return
            await asyncio.sleep(0.02)

    async def find_id(self, name: str, via: str) -> int:
        members = await self.servers[via].client().members()
        return next(member.id for member in members if member.peer_urls == [self.urls[name]])

    async def replace(self, name: str, via: str) -> None:
        """Takes the steps that the messages and docs/store-systemd.md name."""
        client = self.servers[via].client()
        await client.get(b"waits for a leader")
        id = await self.find_id(name, via)
        await self.change_members(lambda: client.member_remove(id))
        await self.change_members(lambda: client.member_add([self.urls[name]]))
        self.delete_directory(name)
        await self.start(name, initial_cluster_state="existing")

    async def save_snapshot(self, name: str) -> bytes:
        async with await connect(self.servers[name].client_url) as client:
            return extract_database(b"".join([chunk async for chunk in client.snapshot()]))

    def restore(self, names: str, database: bytes) -> None:
        for name in names:
            self.delete_directory(name)
            restore_snapshot(self.config(name), database)


async def until(condition: Callable[[], object]) -> None:
    while not condition():  # noqa: ASYNC110 - logs and files have no event
        await asyncio.sleep(0.01)


@pytest.fixture
async def admin(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> AsyncIterator[Administrator]:
    admin = Administrator(tmp_path, caplog)
    yield admin
    await admin.stop("".join(admin.servers))


def write_secret(path: Path) -> Path:
    path.touch(0o600)
    path.write_bytes(os.urandom(32))
    return path


# ---- a member without its data ----


@pytest.mark.parametrize(
    ("flags", "cause"),
    integration_after_rows(
        1,
        [
            ({}, "was emptied or replaced"),
            ({"data_dir": ""}, "only in memory"),
            ({"initial_cluster_state": "existing"}, "is empty"),
        ],
    ),
    ids=["empty directory", "no directory", "existing"],
)
async def test_a_restarted_peer_rejects_a_member_without_its_data(admin: Administrator, flags: dict, cause: str):
    admin.flags = {"peer_secret_file": write_secret(admin.directory / "secret")}
    await admin.found()
    await admin.stop("c")
    await admin.put("a", b"order")
    await admin.stop("ab")
    admin.delete_directory("b")

    await admin.start("c")
    reason = await admin.start_rejected("b", **flags)
    assert "member b " in reason and cause in reason and f"etcdctl member add b --peer-urls={admin.urls['b']}" in reason
    await admin.start("a")
    assert await admin.has_key("c", b"order")


@pytest.mark.integration
async def test_a_member_returns_with_its_directory_after_a_start_without_it(admin: Administrator):
    await admin.found()
    await admin.stop("b")
    await admin.start_rejected("b", data_dir="")
    await admin.start("b")
    await admin.assert_serving("abc")


@pytest.mark.integration
async def test_a_new_member_rejects_an_emptied_one_that_only_its_sponsor_has_met(admin: Administrator):
    await admin.found()
    await admin.stop("b")
    await admin.assert_serving("a")
    id = await admin.find_id("b", via="a")
    await admin.stop("ac")
    await admin.start("ac", strict_reconfig_check=False)
    client = admin.servers["a"].client()
    await admin.assert_serving("ac")
    await admin.change_members(lambda: client.member_add([admin.urls["d"]], is_learner=True))
    await admin.start("d", "abcd", initial_cluster_state="existing")
    await admin.stop("ac")
    admin.delete_directory("b")
    # b does not know d, so it is d that dials.
    assert f"member b ({id:x}) lost its log" in await admin.start_rejected("b")


async def test_the_emptied_first_member_of_a_cluster_that_has_grown_from_one_stops(admin: Administrator):
    await admin.start("a", "a")
    await admin.assert_serving("a")
    await admin.change_members(lambda: admin.servers["a"].client().member_add([admin.urls["b"]]))
    await admin.start("b", "ab", initial_cluster_state="existing")
    await admin.assert_serving("ab")
    await admin.stop("a")
    admin.delete_directory("a")
    assert "lost its log" in await admin.start_rejected("a", "a")


async def test_an_emptied_member_cannot_join_through_a_peer_that_has_never_met_it(admin: Administrator):
    await admin.start("ab")
    await admin.assert_serving("ab")
    await admin.stop("b")
    await admin.start("c")
    await admin.assert_serving("c")
    reason = await admin.start_rejected("b", data_dir=admin.directory / "wrong", initial_cluster_state="existing")
    assert "it ran before" in reason
    await admin.start("b")
    await admin.assert_serving("abc")


# ---- strangers ----


@pytest.mark.integration
async def test_a_member_of_another_cluster_stops_no_healthy_member(admin: Administrator):
    await admin.found()
    await admin.stop("c")
    admin.delete_directory("c")
    await admin.start("c", initial_cluster="")
    await admin.wait_for_warning("c", "serves another cluster")
    for _ in range(2):
        for name in "ab":
            assert "cluster ID mismatch" in await admin.wait_for_warning(name, admin.urls["c"])
        await admin.assert_serving("ab")
        await admin.stop("ab")
        admin.caplog.clear()
        await admin.start("ab")


@pytest.mark.parametrize("voters", integration_after(1, ["a", "abc"]))
async def test_a_learner_with_the_url_of_a_stranger_stops_no_voter(admin: Administrator, voters: str):
    await admin.start("d", "d", peer_secret_file=write_secret(admin.directory / "secret"))
    await admin.start(voters, voters)
    await admin.assert_serving(voters)
    await admin.change_members(lambda: admin.servers["a"].client().member_add([admin.urls["d"]], is_learner=True))
    await admin.wait_for_warning("a", admin.urls["d"])
    await admin.assert_serving(voters)
    await admin.stop(voters)
    admin.caplog.clear()
    await admin.start(voters, voters)
    await admin.wait_for_warning("a", admin.urls["d"])
    await admin.assert_serving(voters)


async def test_a_new_founder_with_another_token_stops_and_says_why(admin: Administrator):
    await admin.start("ab")
    reason = await admin.start_rejected("c", initial_cluster_token="another")
    assert "a majority of the voters reject member c " in reason and "--initial-cluster-token" in reason
    assert str(admin.directory / "c") in reason
    await admin.assert_serving("ab")


@pytest.mark.integration
async def test_a_member_that_has_been_accepted_outlasts_a_majority_with_another_secret(admin: Administrator):
    await admin.found()
    await admin.stop("abc")
    await admin.start("bc", peer_secret_file=write_secret(admin.directory / "secret"))
    await admin.start("a")
    for name in "bc":
        await admin.wait_for_warning("a", f"{admin.urls[name]}: the secrets differ")
    await admin.stop("bc")
    await admin.start("bc")
    await admin.assert_serving("abc")


async def test_swapped_directories_are_rejected_at_the_start(admin: Administrator):
    await admin.found()
    await admin.stop("bc")
    reason = await admin.start_rejected("b", data_dir=admin.directory / "c")
    assert str(admin.directory / "c") in reason and admin.urls["b"] in reason and admin.urls["c"] in reason


async def test_a_copy_of_the_only_voter_cannot_join(admin: Administrator):
    await admin.start("a", "a")
    await admin.assert_serving("a")
    await admin.stop("a")
    shutil.copytree(admin.directory / "a", admin.directory / "b")
    assert "needs an empty data directory" in await admin.start_rejected("b", "ab", initial_cluster_state="existing")


@pytest.mark.integration
async def test_a_program_that_closes_each_connection_causes_one_warning(admin: Administrator):
    port = int(admin.urls["c"].rpartition(":")[2])
    async with await asyncio.start_server(lambda reader, writer: writer.close(), "127.0.0.1", port):
        await admin.start("ab")
        await admin.wait_for_warning("a", f"{admin.urls['c']}: it closes each connection")
        await admin.assert_serving("ab")


# ---- other histories ----


@pytest.mark.integration
async def test_the_directory_of_an_earlier_cluster_with_the_same_flags_gets_no_entries(admin: Administrator):
    await admin.found()
    await admin.stop("abc")
    admin.delete_directory("a")
    admin.delete_directory("b")
    await admin.start("ab")
    await admin.assert_serving("ab")
    await admin.start("c")
    for name in "ab":
        assert "another history" in await admin.wait_for_warning(name, admin.urls["c"])
    await admin.put("a", b"new")
    assert (await admin.servers["c"].client().get(b"new", serializable=True)).kv is None


@pytest.mark.integration
async def test_a_member_that_was_restored_from_another_snapshot_stops(admin: Administrator):
    await admin.found()
    older = await admin.save_snapshot("a")
    await admin.put("a", b"newer")
    newer = await admin.save_snapshot("a")
    await admin.stop("abc")
    admin.restore("ab", newer)
    admin.restore("c", older)
    await admin.start("ab")
    assert "restored from another snapshot" in await admin.start_rejected("c")
    admin.restore("c", newer)
    await admin.start("c")
    assert await admin.has_key("c", b"newer")


@pytest.mark.parametrize("is_second_restore", integration_after(1, [False, True]))
async def test_a_member_that_has_missed_the_restore_stops_no_restored_member(admin: Administrator, is_second_restore):
    await admin.found()
    database = await admin.save_snapshot("a")
    if is_second_restore:
        await admin.stop("abc")
        admin.restore("abc", database)
        await admin.found()
    await admin.stop("abc")
    admin.restore("ab", database)
    await admin.start("ab")
    await admin.assert_serving("ab")
    await admin.start("c")
    for name in "ab":
        assert "another history" in await admin.wait_for_warning(name, admin.urls["c"])
    await admin.assert_serving("ab")


async def test_new_founders_do_not_serve_an_empty_store_beside_a_member_that_has_the_data(admin: Administrator):
    """They cannot tell a new founding from the loss of their directories."""
    await admin.found()
    await admin.stop("ab")
    admin.delete_directory("a")
    assert "If you founded or restored the cluster anew, stop that peer" in await admin.start_rejected("a")


# ---- what is no mistake ----


@pytest.mark.integration
async def test_the_scheme_of_each_peer_url_decides_on_tls(admin: Administrator):
    """Each rolling change to TLS passes through this state. The last member joins through an http URL."""
    admin.flags["peer_tls"] = TlsFiles(is_auto=True, prefix="peer-")
    admin.urls["b"] = admin.urls["b"].replace("http:", "https:")
    await admin.start("ab")
    await admin.assert_serving("ab")
    await admin.stop("b")
    await admin.start("c", initial_cluster_state="existing")
    await admin.assert_serving("ac")
    assert admin.caplog.text.count("are not encrypted") == 3


@pytest.mark.integration
async def test_each_member_is_replaced_in_turn_at_its_old_address(admin: Administrator):
    await admin.found()
    await admin.put("a", b"order")
    for name, via in ("ca", "ba", "ab"):
        await admin.stop(name)
        await admin.replace(name, via)
        await admin.assert_serving(name)
    await admin.stop("abc")
    await admin.start("abc")
    assert [await admin.has_key(name, b"order") for name in "abc"] == [True] * 3
    assert "cannot use" not in admin.caplog.text


@pytest.mark.parametrize("state", integration_after(1, ["new", "existing"]))
async def test_a_founder_that_starts_late_is_a_voter(admin: Administrator, state: str):
    await admin.start("ab")
    await admin.assert_serving("ab")
    await admin.start("c", initial_cluster_state=state)
    await admin.assert_serving("c")
    await admin.stop("b")
    await admin.put("c", b"order")
    await admin.stop("a")
    await admin.start("b")  # only c has the newest write, so c must campaign
    assert await admin.has_key("b", b"order")


async def test_a_restart_needs_none_of_the_initial_flags(admin: Administrator):
    """The default of --initial-advertise-peer-urls may be the URL of another member."""
    await admin.found()
    await admin.stop("c")
    defaults = ServerConfig()
    flags = {"initial_advertise_peer_urls": defaults.initial_advertise_peer_urls, "initial_cluster": ""}
    admin.servers["c"] = Server(replace(admin.config("c"), name="renamed", initial_cluster_token="another", **flags))
    await admin.servers["c"].start()
    await admin.assert_serving("c")


async def test_a_member_moves_to_a_url_that_it_was_given_while_it_was_down(admin: Administrator):
    await admin.found()
    await admin.stop("c")
    await admin.assert_serving("a")
    await admin.servers["a"].client().member_update(await admin.find_id("c", via="a"), [admin.urls["d"]])
    admin.urls["c"] = admin.urls["d"]
    await admin.start("c")
    await admin.assert_serving("c")


async def test_a_moved_member_may_keep_an_initial_url_that_another_member_has_now(admin: Administrator):
    await admin.found()
    await admin.stop("c")
    await admin.start("c", initial_advertise_peer_urls=(admin.urls["a"],))
    await admin.assert_serving("c")


async def test_a_directory_from_before_history_ids_is_rejected_and_left_alone(admin: Administrator):
    await admin.start("a", "a")
    await admin.stop("a")
    path = admin.directory / "a" / "member.json"
    member = json.loads(path.read_text())
    member["log_id"] = member.pop("identity")["log_id"]
    path.write_text(json.dumps(member))
    reason = await admin.start_rejected("a", "a")
    assert str(path.parent) in reason and "has no history ID" in reason
    assert "kvcluster snapshot save FILE" in reason and "--from-snapshot FILE --data-dir NEW_DIR" in reason
    assert json.loads(path.read_text()) == member
