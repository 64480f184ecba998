"""What the commands advise if no cluster is running."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvcluster.cluster.processes.state import NoClusterError, StateDir, terminate_cluster


@pytest.fixture(params=["kvcluster up", "apiserver up --detach"])
def up(request: pytest.FixtureRequest) -> str:
    return request.param


async def start_and_stop(directory: StateDir, data_dir: Path | None, *, owns_data: bool = False) -> None:
    async with directory.claim(data_dir, owns_data=owns_data):
        pass
    await terminate_cluster(directory)


def read_advice(directory: StateDir) -> str:
    """Returns the advice of a command that needs a cluster, such as `status`."""
    with pytest.raises(NoClusterError) as raised:
        directory.require_members()
    return str(raised.value).partition("; ")[2]


@pytest.mark.parametrize("name", [".", "missing"])
async def test_down_does_not_advise_starting_a_cluster(tmp_path: Path, up: str, name: str):
    with pytest.raises(NoClusterError) as raised:
        await terminate_cluster(StateDir(tmp_path / name, up))
    assert str(raised.value) == f"no cluster is running (state directory {tmp_path / name})"


async def test_the_advice_names_the_data_directory_while_it_exists(tmp_path: Path, up: str):
    data_dir = tmp_path / "my data"
    data_dir.mkdir()
    await start_and_stop(StateDir(tmp_path / "state", up), data_dir)
    directory = StateDir(tmp_path / "state", up, flags=["--state-dir", "state"])
    assert f"`{up} --state-dir state --data-dir '{data_dir}'`" in read_advice(directory)
    data_dir.rmdir()
    assert read_advice(directory) == f"start one with: {up} --state-dir state"


@pytest.mark.parametrize("is_on_disk", [False, True])
async def test_a_later_cluster_that_leaves_no_data_leaves_no_advice(tmp_path: Path, is_on_disk: bool):
    directory = StateDir(tmp_path / "state")
    (tmp_path / "data").mkdir()
    await start_and_stop(directory, tmp_path / "data")
    await start_and_stop(directory, directory.own_data_dir if is_on_disk else None, owns_data=is_on_disk)
    assert read_advice(directory) == "start one with: kvcluster up"
    assert not directory.path.exists()
