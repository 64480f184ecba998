"""Our scheduler plays the scenarios that were recorded from kube-scheduler 1.34.3, and the comparison finds planted bugs."""

from __future__ import annotations

from functools import cache
from pathlib import Path
from typing import Any

import pytest

from apiserver.scheduler import scheduler
from apiserver.scheduler.queue import event_handlers
from apiserver.scheduler.runtime.profile import SchedulingProfile
from tests.apiserver.differential import recordings
from tests.apiserver.differential.scheduler_queue.player import replay
from tests.helpers.repetitions import divide_seeds

SCENARIOS, SCENARIOS_IN_CI = 30, 16


@cache
def load(name: str = "sample") -> list[Any]:
    return list(recordings.load(Path(__file__).parent / "testdata" / f"{name}.jsonl.xz"))


@pytest.mark.parametrize("number", divide_seeds(test=3, ci=SCENARIOS_IN_CI, total=SCENARIOS))
def test_each_step_ends_as_on_kube_scheduler(number: int):
    differences = replay(load()[number])
    assert not differences, "\n".join(differences)


@pytest.mark.parametrize("number", [0, pytest.param(1, marks=pytest.mark.integration)])
def test_a_batch_queue_is_served_in_the_order_of_kube_scheduler(number: int):
    differences = replay(load("batch")[number])
    assert not differences, "\n".join(differences)


@pytest.mark.integration
@pytest.mark.pure  # compiled code does not see the planted functions
@pytest.mark.parametrize(
    ("owner", "name", "wrong_value"),
    [
        (scheduler, "is_enabled", lambda gate: False),
        (event_handlers, "nomination_of", lambda pod: ""),
        (SchedulingProfile, "may_help", lambda *arguments: True),
    ],
    ids=["a backoff is never skipped", "nominations of clients are ignored", "no queueing hints"],
)
def test_a_planted_bug_is_found(monkeypatch: pytest.MonkeyPatch, owner: object, name: str, wrong_value: object):
    monkeypatch.setattr(owner, name, wrong_value)
    assert any(replay(recording) for recording in load()[:SCENARIOS_IN_CI])
