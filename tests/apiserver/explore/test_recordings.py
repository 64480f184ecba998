"""Each planted bug is found and each correct operator passes, from recorded samples. `make explore-recordings` records them."""

from __future__ import annotations

from pathlib import Path

import pytest

from apiserver.explore.running import waiting
from tests.apiserver.explore.recordings.files import TESTDATA, name_directory
from tests.apiserver.explore.recordings.subjects import SUBJECTS, check_replay, check_subject
from tests.helpers.repetitions import integration_after


@pytest.mark.recorded
@pytest.mark.parametrize("name", integration_after(4, SUBJECTS))
def test_a_recorded_exploration_has_the_right_result(name: str):
    check_subject(name)


@pytest.mark.integration
@pytest.mark.logs_errors("The state machine chooses another action")
def test_a_replay_fails_if_the_state_machine_chooses_another_action(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(waiting, "QUIET_S", 0.01)
    with pytest.raises(AssertionError, match="(?s)chooses another action.*StartScenario.*record again"):
        check_replay(SUBJECTS["crash"])


def test_a_replay_fails_if_the_exploration_chooses_another_run():
    crash = SUBJECTS["crash"]
    with pytest.raises(AssertionError, match="(?s)lacks this run: run, 500:.*record again"):
        check_replay(crash._replace(options={**crash.options, "faults": ["500"]}))


def test_a_replay_fails_if_the_operator_is_another_one():
    with pytest.raises(AssertionError, match="(?s)of another operator.*record again"):
        check_replay(SUBJECTS["crash-corrected"]._replace(name="crash"))


def test_each_recording_belongs_to_a_subject_or_a_test_or_a_fixture():
    test_files = {name_directory(file): file for file in Path(__file__).parent.glob("test_*.py")}
    for path in TESTDATA.glob("*/*"):
        name = path.name.partition(".")[0]
        if path.parent.name == "subjects":
            assert name in SUBJECTS, path
        else:
            source = test_files[path.parent.name].read_text()
            function = name.partition("-")[0]
            assert f"def test_{function}(" in source or f"def {function}(" in source, path
