"""Clients with all endpoints work while one member stays broken, and a round fails if they do not."""

from __future__ import annotations

import pytest

from kvcluster.client import TlsConfig, connect
from tests.connections.etcdctl import Etcdctl
from tests.connections.in_process import LoopHost, with_shortened_waits
from tests.connections.plan import Certificates, Defect, LastingPlan, Restart, draw_lasting_plan
from tests.connections.run import run_round
from tests.processes import find_binary
from tests.simulation import Violation
from tests.waiting import WAIT_S

pytestmark = [pytest.mark.integration, pytest.mark.pure]

SEEDS = (2, 3, 4, 15, 26)
MORE_SEEDS = [pytest.param(seed, marks=pytest.mark.slow) for seed in range(100, 150)]


@pytest.mark.parametrize("seed", [*SEEDS, *MORE_SEEDS])
def test_a_broken_member_harms_no_client(tmp_path, seed):
    plan = draw_lasting_plan(seed)
    print(plan)
    assert with_shortened_waits(run_round(plan, LoopHost(tmp_path))).acknowledged


def test_the_seeds_of_ci_have_every_defect_and_restart():
    plans = [draw_lasting_plan(seed) for seed in SEEDS]
    assert {plan.defect for plan in plans} == set(Defect)
    assert {restart for plan in plans for restart in plan.restarts} == set(Restart)
