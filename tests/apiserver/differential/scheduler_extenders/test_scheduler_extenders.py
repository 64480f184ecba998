"""Our scheduler treats the responses of extenders as kube-scheduler 1.34.3 did, and the comparison finds planted bugs."""

from __future__ import annotations

from functools import cache
from pathlib import Path
from typing import Any

import pytest

from apiserver.scheduler.plugins import extender
from tests.apiserver.differential import recordings
from tests.apiserver.differential.scheduler_extenders.player import replay
from tests.helpers.repetitions import divide_seeds

SCENARIOS = 24


@cache
def load() -> list[Any]:
    return list(recordings.load(Path(__file__).parent / "testdata" / "sample.jsonl.xz"))


@pytest.mark.parametrize("number", divide_seeds(test=2, ci=SCENARIOS, total=SCENARIOS))
async def test_each_pod_ends_as_on_kube_scheduler(number: int):
    differences = await replay(load()[number])
    assert not differences, "\n".join(differences)


@pytest.mark.integration
@pytest.mark.pure  # compiled code does not see the planted values
@pytest.mark.parametrize(
    ("name", "wrong_value"),
    [("POINTS_PER_SCORE", 1), ("unresolvable", extender.unschedulable)],
    ids=["scores are not scaled", "no node is unresolvable"],
)
async def test_a_planted_bug_is_found(monkeypatch: pytest.MonkeyPatch, name: str, wrong_value: object):
    monkeypatch.setattr(extender, name, wrong_value)
    for recording in load():
        if await replay(recording):
            return
    pytest.fail("no scenario differs")
