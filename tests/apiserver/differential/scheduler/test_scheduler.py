"""Our scheduler makes the decisions that were recorded from kube-scheduler 1.34.3, and the comparison finds planted bugs."""

from __future__ import annotations

from functools import cache
from pathlib import Path
from typing import Any

import pytest

from apiserver.scheduler.plugins import default_preemption, image_locality
from tests.apiserver.differential import recordings
from tests.apiserver.differential.scheduler.coverage import INPUTS, without
from tests.apiserver.differential.scheduler.decisions import Decision, compare
from tests.apiserver.differential.scheduler.replay import replay
from tests.helpers.repetitions import integration_after, integration_after_rows

TESTDATA = Path(__file__).parent / "testdata"


@cache
def load(sample: str) -> list[Any]:
    return list(recordings.load(TESTDATA / f"{sample}.jsonl.xz"))


@pytest.mark.parametrize("sample", integration_after(1, ["small", "large"]))
def test_generated_pods_get_the_recorded_decisions(sample: str):
    assert load(sample)
    differences = [difference for recording in load(sample) for difference in replay(recording)]
    assert not differences, "\n".join(map(str, differences))


@pytest.mark.integration
@pytest.mark.parametrize("input_name", INPUTS)
def test_a_scheduler_that_ignores_an_input_is_found(input_name: str):
    assert any(replay(without(recording, input_name)) for recording in load("small") + load("large"))


@pytest.mark.parametrize(
    ("module", "name", "wrong_value"),
    integration_after_rows(
        1,
        [
            (image_locality, "MIN_BYTES", 0),
            (default_preemption, "_importance", lambda pod: (-pod.priority, pod.name)),
        ],
    ),
    ids=["threshold of a score", "order of victims"],
)
def test_a_planted_bug_is_found(monkeypatch: pytest.MonkeyPatch, module: object, name: str, wrong_value: object):
    monkeypatch.setattr(module, name, wrong_value)
    assert any(replay(recording) for recording in load("small"))


def test_only_a_choice_among_the_best_nodes_may_differ():
    real = Decision("a", {"a": {"Fit": 2}, "b": {"Fit": 1, "Images": 1}, "c": {"Fit": 1}})
    assert not compare(real, real._replace(node="b"))
    assert compare(real, real._replace(node="c")) == ['.node: real "a", ours "c"']
