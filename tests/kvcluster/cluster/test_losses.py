"""What a cluster of processes has lost, and which processes belong to a deleted state directory, decided from values."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvcluster.cluster.processes.losses import Copy, DataLocation, Loss, Storage, find_loss
from kvcluster.cluster.processes.orphans import Launch, is_orphan_of, parse_launch
from kvcluster.support.process.child import child_command

VOTER, LOST_VOTER = Copy(exists=True), Copy(exists=False)
LEARNER, LOST_LEARNER = Copy(exists=True, is_learner=True), Copy(exists=False, is_learner=True)
LOST_UNKNOWN = Copy(exists=False, is_learner=None)


@pytest.mark.parametrize(
    ("copies", "expected"),
    [
        ([VOTER], Loss.NOTHING),
        ([LOST_VOTER], Loss.DATA),
        ([VOTER, LOST_VOTER], Loss.QUORUM),
        ([VOTER, VOTER, LOST_VOTER], Loss.NOTHING),
        ([VOTER, LOST_VOTER, LOST_VOTER], Loss.QUORUM),
        ([VOTER, LOST_LEARNER], Loss.NOTHING),
        ([LOST_VOTER, LEARNER], Loss.QUORUM),
        ([VOTER, LOST_VOTER, LEARNER], Loss.QUORUM),
        ([LOST_VOTER, LOST_LEARNER], Loss.DATA),
        ([VOTER, LOST_UNKNOWN], Loss.MAYBE_QUORUM),
        ([VOTER, VOTER, LOST_UNKNOWN], Loss.NOTHING),
        ([VOTER, LOST_VOTER, LOST_UNKNOWN], Loss.QUORUM),
    ],
)
def test_only_voters_count_for_the_quorum_and_any_member_for_the_data(copies: list[Copy], expected: Loss):
    assert find_loss(copies) is expected


@pytest.mark.parametrize("storage", Storage)
def test_down_reports_a_loss_unless_the_data_stays(storage: Storage):
    data = DataLocation(storage, Path("/data"), is_running=True)
    assert data.survives_down is (storage is Storage.DATA_DIR)
    assert ("lost" in data.describe_after_down()) is not data.survives_down
    assert "lost" not in data.describe()


def test_only_the_command_lines_of_up_are_recognized():
    flags = ["--name=m0", "--peer-secret-file=/my state/peer-secret"]
    member = parse_launch(child_command("kvcluster", "serve", *flags))
    assert member is not None and (member.name, member.state_dir) == ("m0", Path("/my state"))
    assert parse_launch(child_command("kvcluster.peer.proxy", "/state")) == Launch("proxy", Path("/state"), {})
    assert parse_launch(["python", "-m", "kvcluster", "serve", *flags]) is None
    assert parse_launch(["grep", *flags]) is None
    assert parse_launch(child_command("kvcluster", "serve", "--name=m0", f"{flags[1]}.old")) is None
    assert parse_launch([]) is None


@pytest.mark.parametrize(
    ("given", "real", "started_in", "deleted_file", "expected"),
    [
        pytest.param("/a", "/a", "/a", "/a/m0.kvcluster-lock", True, id="deleted"),
        pytest.param("/link", "/a", "/b/../a", "/a/m0.kvcluster-lock", True, id="other spellings"),
        pytest.param("/link", "/link", "/link", "/a/m0.kvcluster-lock", True, id="deleted with its symlink"),
        pytest.param("/link", "/b", "/link", "/a/m0.kvcluster-lock", False, id="the symlink leads elsewhere now"),
        pytest.param("/a", "/a", "/a", "/a/m0.log", False, id="its lock file exists"),
        pytest.param("/a", "/a", "/a2", "/a2/m0.kvcluster-lock", False, id="another directory"),
        pytest.param("/a", "/a", "/a/b", "/a/b/m0.kvcluster-lock", False, id="a subdirectory"),
    ],
)
def test_an_orphan_has_lost_its_lock_file_in_exactly_that_directory(
    given: str, real: str, started_in: str, deleted_file: str, expected: bool
):
    launch = Launch("m0", Path(started_in), {})
    assert is_orphan_of(Path(given), Path(real), launch, [Path(deleted_file)]) is expected
