"""Clients with all endpoints work while one member stays broken, and a round fails if they do not."""

from __future__ import annotations

import pytest

from kvcluster import AsyncCluster
from kvcluster.client import TlsConfig, connect
from tests.connections.etcdctl import Etcdctl
from tests.connections.in_process import LoopHost, with_shortened_waits
from tests.connections.plan import Certificates, Defect, LastingPlan, Restart, draw_lasting_plan
from tests.connections.run import run_round
from tests.helpers.processes import find_binary
from tests.helpers.waiting import WAIT_S
from tests.simulation import Violation

pytestmark = pytest.mark.pure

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


def test_a_round_finds_a_member_that_accepts_clients_before_it_is_ready(tmp_path, monkeypatch):
    monkeypatch.setattr("kvcluster.server.member_server.hold_clients_until_ready", lambda driver: driver.gate.open())
    plan = LastingPlan(Certificates.NONE, Defect.WRONG_PORT, breaks_leader=False, position=0, restarts=())
    with pytest.raises(Violation, match="completed a handshake, but did not serve"):
        with_shortened_waits(run_round(plan, LoopHost(tmp_path)))


@pytest.mark.skipif(not find_binary("etcdctl"), reason="etcdctl is not installed")
async def test_the_checks_of_etcdctl_tell_success_from_failure(monkeypatch):
    monkeypatch.setattr("tests.connections.etcdctl.RUNS", 1)
    async with AsyncCluster(members=1, port=0) as cluster, await connect(cluster.urls, timeout_s=WAIT_S) as client:
        etcdctl = Etcdctl(find_binary("etcdctl"), cluster.urls, TlsConfig(), WAIT_S)
        lease = await client.grant(3600)
        await etcdctl.check_put("key")
        await etcdctl.check_watch("key", revision=1)
        await etcdctl.check_keep_alive(lease.id)

        await client.revoke(lease.id)
        await client.compact(2)
        with pytest.raises(Violation, match="failed in 1 of 1 runs"):
            await etcdctl.check_put("")
        with pytest.raises(Violation, match="missed its event"):
            await etcdctl.check_watch("key", revision=1)
        with pytest.raises(Violation, match="did not renew"):
            await etcdctl.check_keep_alive(lease.id)
