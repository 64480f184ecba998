"""A restore is complete or plainly unfinished, and no file is deleted or read because of its name alone."""

import itertools
import os
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from kvcluster import Server, ServerConfig
from kvcluster.errors import ConfigError, CorruptLogError, CorruptSnapshotError
from kvcluster.server import marking_restore, restore_snapshot
from kvcluster.server.data_dir import DataDir

from .test_snapshot_file import build_database

KEYS = 3


def configure(data_dir: Path) -> ServerConfig:
    any_port = ("http://127.0.0.1:0",)
    return ServerConfig(
        data_dir=str(data_dir), listen_client_urls=any_port, listen_peer_urls=any_port, unsafe_no_fsync=True
    )


def restore(data_dir: Path) -> None:
    restore_snapshot(ServerConfig(data_dir=str(data_dir), unsafe_no_fsync=True), build_database(KEYS, 10, KEYS))


def list_names(directory: Path) -> list[str]:
    """A snapshot's name is the same for each restore."""
    return sorted(os.listdir(directory))


def test_a_kill_at_any_step_of_a_restore_leaves_a_directory_that_is_rejected_and_can_be_completed(
    tmp_path, monkeypatch
):
    target, numbers = tmp_path / "data", itertools.count()

    def copy_before(function):
        def call(*arguments, **options):
            if target.exists() and os.listdir(target):  # this is what a kill would leave
                shutil.copytree(target, tmp_path / f"killed-{next(numbers)}")
            return function(*arguments, **options)

        return call

    with monkeypatch.context() as patch:
        for name in ("write", "replace", "unlink"):
            patch.setattr(os, name, copy_before(getattr(os, name)))
        restore(target)
    killed = list(tmp_path.glob("killed-*"))
    assert len(killed) > 5
    for directory in killed:
        with pytest.raises(ConfigError, match="restore .* was interrupted"):
            DataDir(configure(directory))
        restore(directory)
        assert list_names(directory) == list_names(target)


def test_a_second_restore_that_fails_leaves_the_directory_unfinished(tmp_path):
    (tmp_path / "restore.kvcluster-unfinished").touch()
    with pytest.raises(CorruptSnapshotError):
        restore_snapshot(ServerConfig(data_dir=str(tmp_path)), b"no snapshot")
    with pytest.raises(ConfigError, match="was interrupted"):
        DataDir(configure(tmp_path))


def test_a_member_of_an_unfinished_cluster_is_rejected(tmp_path):
    with marking_restore(tmp_path):
        restore(tmp_path / "m0")
        with pytest.raises(ConfigError, match="was interrupted or is still running"):
            DataDir(configure(tmp_path / "m0"))
    DataDir(configure(tmp_path / "m0")).close()


def test_the_killed_restore_of_an_earlier_release_is_rejected_and_can_be_completed(tmp_path):
    restore(tmp_path / ".restoring")
    with pytest.raises(ConfigError, match="was interrupted"):
        DataDir(configure(tmp_path))
    restore(tmp_path)
    assert "member.json" in list_names(tmp_path) and ".restoring" not in list_names(tmp_path)


def test_a_restore_leaves_a_starting_member_alone(tmp_path):
    with closing(DataDir(configure(tmp_path))), pytest.raises(ConfigError, match="in use"):
        restore(tmp_path)
    assert list_names(tmp_path) == ["lock"]


@pytest.mark.parametrize("name", ["data/.restoring/notes", "data/m0/notes", "data/notes"])
def test_a_second_restore_deletes_no_file_of_the_user(tmp_path, name):
    (tmp_path / name).parent.mkdir(parents=True)
    (tmp_path / name).write_text("mine")
    (tmp_path / "data/restore.kvcluster-unfinished").touch()
    with pytest.raises(ConfigError, match="is not empty"):
        restore(tmp_path / "data")
    assert (tmp_path / name).exists()


@pytest.mark.parametrize(
    "name", ["20270105.log", "synced", "reserve", "disk-alarm", "lock", "member.json.unfinished", "member.json"]
)
def test_a_new_member_rejects_a_file_with_one_of_its_names(tmp_path, name):
    (tmp_path / name).write_text("{}")
    with pytest.raises((ConfigError, CorruptLogError), match=name):
        DataDir(configure(tmp_path))
    assert (tmp_path / name).read_text() == "{}"


async def test_a_member_leaves_later_files_of_the_user_alone_and_removes_its_own_drafts(tmp_path):
    async with Server(configure(tmp_path)) as server:
        await server.client().put(b"a", b"kept")
    mine = ["20270105.log", "20270106.log", "00000000001.log", "notes.unfinished"]
    for name in (*mine, "member.json.unfinished"):
        (tmp_path / name).write_text("mine")
    async with Server(configure(tmp_path)) as server:
        assert (await server.client().get(b"a")).kv.value == b"kept"
    assert [(tmp_path / name).read_text() for name in mine] == ["mine"] * len(mine)
    assert not (tmp_path / "member.json.unfinished").exists()
