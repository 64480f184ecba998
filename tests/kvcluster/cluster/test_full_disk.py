"""A cluster whose state directory is on a full disk can start again."""

from __future__ import annotations

import errno
import json
from pathlib import Path
from types import SimpleNamespace

import pytest

from kvcluster import ProcessCluster, connect
from kvcluster.cluster.processes import state
from kvcluster.cluster.processes.reserve import PIECE_BYTES, RESERVE_BYTES, fill_reserve, retry_with_reserve
from kvcluster.support.process import daemon


async def test_a_crashed_cluster_starts_with_a_piece_of_its_reserve(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    options = {"members": 1, "base_port": 0, "state_dir": tmp_path / "state", "data_dir": tmp_path / "data"}
    reserve, write = tmp_path / "state" / "cluster.reserve", state.write_private_file

    def write_on_full_disk(path: Path, data: bytes | str) -> None:
        if reserve.stat().st_size == RESERVE_BYTES:
            raise OSError(errno.ENOSPC, "No space left on device")
        write(path, data)

    async with ProcessCluster(**options) as first:
        async with connect(first.client_urls) as client:
            await client.put(b"a", b"1")
        await first.member("m0").kill()
        monkeypatch.setattr(state, "write_private_file", write_on_full_disk)
        monkeypatch.setattr(state, "fill_reserve", lambda path: None)
        async with ProcessCluster(**options) as second, connect(second.client_urls) as client:
            assert (await client.get(b"a")).kv.value == b"1"
            assert reserve.stat().st_size == RESERVE_BYTES - PIECE_BYTES
    assert not reserve.exists()


async def test_a_member_starts_again_if_its_lock_file_needs_the_reserve(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    reserve = tmp_path / "state" / "cluster.reserve"

    def dump_on_full_disk(holder: daemon.Holder) -> str:
        if reserve.stat().st_size == RESERVE_BYTES:
            raise OSError(errno.ENOSPC, "No space left on device")
        return json.dumps(holder)

    monkeypatch.setattr(daemon, "json", SimpleNamespace(dumps=dump_on_full_disk, loads=json.loads))
    cluster = ProcessCluster(members=1, base_port=0, state_dir=tmp_path / "state", data_dir=tmp_path / "data")
    async with cluster, connect(cluster.client_urls) as client:
        await client.put(b"a", b"1")
        assert reserve.stat().st_size == RESERVE_BYTES - PIECE_BYTES


@pytest.mark.parametrize(("code", "left_bytes"), [(errno.ENOSPC, 0), (errno.EACCES, RESERVE_BYTES)])
def test_an_error_that_the_reserve_does_not_cure_is_raised(tmp_path: Path, code: int, left_bytes: int):
    def write() -> None:
        raise OSError(code, "failed")

    fill_reserve(reserve := tmp_path / "reserve")
    with pytest.raises(OSError, match="failed"):
        retry_with_reserve(reserve, write)
    assert reserve.stat().st_size == left_bytes
