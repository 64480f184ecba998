"""Data directories on volumes, whose owners and modes the user cannot choose. etcd starts on them with a warning."""

from __future__ import annotations

import json
import os
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from kvcluster import AsyncCluster, ProcessCluster, connect
from kvcluster.cluster import ClusterError
from kvcluster.config import ServerConfig
from kvcluster.errors import ConfigError
from kvcluster.server import extract_database, restore_snapshot
from kvcluster.support.files.own_dir import UnsafePathError, make_data_dir
from tests.helpers.waiting import WAIT_S

from .conftest import StartServer

NOBODY = 65534
WARNING = "the data directory is not private"
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a directory away")


def make_volume(parent: Path, mode: int = 0o777, owner: int = -1, group: int = -1) -> Path:
    volume = parent / "volume"
    volume.mkdir()
    os.chown(volume, owner, group)
    volume.chmod(mode)
    return volume


async def make_database() -> bytes:
    """Returns the database of a snapshot that has the key "a"."""
    async with AsyncCluster() as source, await connect(await source.listen()) as client:
        await client.put(b"a", b"1")
        return extract_database(b"".join([piece async for piece in client.snapshot()]))


@pytest.mark.parametrize(
    ("mode", "owner", "group", "warnings"),
    [
        pytest.param(0o755, -1, -1, 0, id="own"),
        pytest.param(0o777, -1, -1, 1, id="emptyDir"),
        pytest.param(0o1777, -1, -1, 1, id="tmpfs"),
        pytest.param(0o2775, 0, NOBODY, 1, id="fsGroup", marks=as_root),
        pytest.param(0o755, NOBODY, NOBODY, 1, id="bind mount", marks=as_root),
        pytest.param(0o770, NOBODY, 0, 1, id="arbitrary UID", marks=as_root),
    ],
)
async def test_a_member_starts_on_a_volume_with_a_warning(
    start: StartServer,
    public_dir: Path,
    caplog: pytest.LogCaptureFixture,
    mode: int,
    owner: int,
    group: int,
    warnings: int,
):
    volume = make_volume(public_dir, mode, owner, group)
    server = await start(data_dir=str(volume))
    async with await connect(server.client_url) as client:
        await client.put(b"a", b"1")
    assert caplog.text.count(WARNING) == warnings
    assert stat.S_IMODE(volume.stat().st_mode) == mode
    assert {stat.S_IMODE(file.stat().st_mode) for file in volume.iterdir()} == {0o600}


def test_a_volume_that_is_not_writable_is_rejected_with_a_way_out(public_dir: Path):
    volume, user = make_volume(public_dir, 0o555), os.geteuid()
    os.seteuid(user or NOBODY)  # root can write anywhere
    try:
        with pytest.raises(PermissionError, match="cannot write to .*volume; name another data directory .--data-dir"):
            make_data_dir(volume)
    finally:
        os.seteuid(user)


async def test_a_restore_keeps_the_volume(start: StartServer, public_dir: Path):
    """A mount point cannot be replaced with another directory."""
    volume = make_volume(public_dir)
    before = volume.stat()
    restore_snapshot(ServerConfig(data_dir=str(volume)), await make_database())
    assert (volume.stat().st_ino, volume.stat().st_mode) == (before.st_ino, before.st_mode)
    assert all(path.is_file() for path in volume.iterdir())
    server = await start(data_dir=str(volume))
    async with await connect(server.client_url) as client:
        assert (await client.get(b"a")).kv


async def test_a_restore_removes_no_files_through_a_link(public_dir: Path, tmp_path: Path):
    (letter := tmp_path / "letter").write_text("precious")
    volume = make_volume(public_dir)
    (volume / ".restoring").symlink_to(tmp_path)
    with pytest.raises(ConfigError, match="is not empty"):
        restore_snapshot(ServerConfig(data_dir=str(volume)), await make_database())
    assert letter.exists()


@as_root
async def test_a_link_of_another_user_may_lead_only_to_a_directory_of_that_user(
    start: StartServer, public_dir: Path, tmp_path: Path
):
    (link := make_volume(public_dir) / "m0").symlink_to(tmp_path)
    os.lchown(link, NOBODY, NOBODY)
    with pytest.raises(UnsafePathError, match="symlink of another user; remove it, or name the directory"):
        await start(data_dir=str(link))
    assert os.listdir(tmp_path) == []
    os.chown(tmp_path, NOBODY, NOBODY)
    await start(data_dir=str(link))


async def test_the_members_of_a_cluster_stay_inside_its_data_directory(public_dir: Path, tmp_path: Path):
    volume = make_volume(public_dir)
    member = {"name": "../other", "client_urls": ["http://127.0.0.1:0"], "peer_url": "http://127.0.0.1:0"}
    (volume / "members.json").write_text(json.dumps([member]))
    with pytest.raises(ClusterError, match="is not the name of a member"):
        await ProcessCluster(base_port=0, state_dir=tmp_path / "state", data_dir=volume).start()


@pytest.mark.integration
@pytest.mark.parametrize(
    "command",
    ["kvcluster run --members 1 --data-dir volume -- true", "apiserver run --nodes 0 --data-dir volume -- true"],
)
def test_a_cluster_starts_on_a_volume_with_a_warning(public_dir: Path, command: str):
    volume = make_volume(public_dir)
    result = subprocess.run(
        [sys.executable, "-m", *command.split()], cwd=public_dir, capture_output=True, text=True, timeout=WAIT_S
    )
    assert (result.returncode, result.stderr.count(WARNING)) == (0, 1), result.stderr
    assert (volume / "m0/member.json").exists()
