"""Our controllers play the histories that were recorded from kube-controller-manager 1.34.3."""

from __future__ import annotations

import copy
from functools import cache
from pathlib import Path

import pytest

from tests.apiserver.differential import recordings
from tests.apiserver.differential.histories.recorder import Recording
from tests.apiserver.differential.histories.replay import replay
from tests.apiserver.differential.histories.scenarios import WORKLOADS


@cache
def load(name: str) -> list[Recording]:
    return list(recordings.load(Path(__file__).parent / "testdata" / f"{name}.jsonl.xz"))


def assert_no_differences(histories: list[Recording]) -> None:
    assert histories
    different = [str(outcome) for outcome in replay(histories) if outcome.differences]
    assert not different, "\n".join(different)


@pytest.mark.parametrize("kind", WORKLOADS)
def test_each_step_ends_as_on_kube_controller_manager(kind: str):
    """The sample has the shortest histories that have shown a fault, up to that fault, and a few for the other features."""
    assert_no_differences([history for history in load("sample") if history["kind"] == kind])


@pytest.mark.slow(of="test_each_step_ends_as_on_kube_controller_manager")
@pytest.mark.parametrize("kind", WORKLOADS)
def test_all_recorded_histories(kind: str):
    assert_no_differences([history for history in load("all") if history["kind"] == kind])


def test_a_difference_is_reported_with_the_steps_that_lead_to_it():
    history = copy.deepcopy(next(history for history in load("sample") if len(history["steps"]) > 2))
    _, state = history["steps"][1]
    state["response"] = 418

    [outcome] = replay([history])

    setup, first_step, second_step, difference = str(outcome).splitlines()
    assert setup.startswith(f"seed {history['seed']}: ")
    assert first_step.startswith('   0 ["create"] -> ')
    assert second_step.startswith("   1 ")
    assert difference.startswith("  DIFFERS response: real 418, ours ")
