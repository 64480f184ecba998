"""`make bench NAME=large` passes only if every kind has succeeded on both roles, under one leader."""

from __future__ import annotations

import sys

import pytest

from benchmarks.large_requests import Attempt, Silence, list_problems, main

pytestmark = pytest.mark.integration

CALM = Silence(begin_s=0, end_s=1, cpu_s=0, term=2, leader=7)
ON_LEADER = Attempt("range", "leader", begin_s=0, end_s=1, error="")
ON_BOTH = [ON_LEADER, ON_LEADER._replace(role="follower")]


@pytest.mark.parametrize(
    ("attempts", "silence", "problem"),
    [
        (ON_BOTH, CALM._replace(term=3), "there was an election"),
        (ON_BOTH, CALM._replace(leader=0), "lost its leader"),
        ([*ON_BOTH, ON_LEADER._replace(error="timeout")], CALM, "range (leader): timeout"),
        ([ON_LEADER], CALM, "range (follower): never succeeded"),
    ],
)
def test_each_problem_fails_a_run(attempts: list[Attempt], silence: Silence, problem: str):
    (found,) = list_problems(["range"], attempts, [CALM, silence])
    assert problem in found


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_every_kind_succeeds_on_a_small_store():
    assert main(["--keys=1000", "--seconds=0"]) == 0
