"""Members and clients recover from generated faults of their connections, and a round fails if they do not."""

from __future__ import annotations

from contextlib import AsyncExitStack
from functools import partial

import pytest

from apiserver.client import HttpTransport
from kvcluster.peer.tcp import PeerLimits, TcpPeerTransport
from tests.connections.in_process import LoopHost, with_shortened_waits
from tests.connections.plan import Certificates, Component, Disturb, KubernetesPlan, Move, StorePlan, Vanish, draw_plan
from tests.connections.relay import Fault
from tests.connections.rounds import Round
from tests.connections.run import run_round
from tests.connections.store import check_writes
from tests.simulation import Violation

pytestmark = pytest.mark.pure

SEEDS = (5, 6, 49)
MORE_SEEDS = [pytest.param(seed, marks=pytest.mark.slow) for seed in range(100, 150)]
NEVER_S = 3600


@pytest.fixture
def play(tmp_path):
    return lambda plan: with_shortened_waits(run_round(plan, LoopHost(tmp_path)))


@pytest.mark.parametrize("seed", [*SEEDS, *MORE_SEEDS])
def test_members_and_clients_recover(play, seed):
    plan = draw_plan(seed)
    print(plan)
    assert play(plan).acknowledged


def test_the_seeds_of_ci_have_every_fault():
    steps = [step for seed in SEEDS for step in draw_plan(seed).steps]
    assert {step.fault for step in steps if isinstance(step, Disturb)} == set(Fault)
    assert any(isinstance(step, Vanish) for step in steps)
    assert any(isinstance(step, Move) and step.absent is not None for step in steps)


def test_a_round_finds_members_that_keep_dead_links(play, monkeypatch):
    patient = partial(TcpPeerTransport, limits=PeerLimits(silence_s=NEVER_S))
    monkeypatch.setattr("kvcluster.server.member_server.TcpPeerTransport", patient)
    silence = Disturb(("m0-peer", "m1-peer", "m2-peer"), Fault.SILENCE, 2)
    with pytest.raises(Violation, match="after the last fault, m0 did not serve within 15 s"):
        play(StorePlan(Certificates.NONE, ("http",) * 3, has_secret=False, steps=(silence,), victim=None))


def test_a_round_finds_a_component_that_keeps_dead_watches(play, monkeypatch):
    monkeypatch.setattr("tests.connections.in_process.HttpTransport", partial(HttpTransport, watch_grace_s=NEVER_S))
    with pytest.raises(Violation, match=r"the controllers did not handle work-\d+ within 75 s"):
        play(KubernetesPlan(Component.CONTROLLERS, (Disturb(("apiserver",), Fault.SILENCE, 0),)))


def test_a_fault_that_hits_nothing_fails_the_round(tmp_path):
    async def disturb_unused_relay() -> None:
        async with AsyncExitStack() as stack:
            round = Round(LoopHost(tmp_path), stack)
            await round.add_relay("unused")
            await round.disturb(Disturb(("unused",), Fault.SILENCE, 0))

    with pytest.raises(Violation, match="no evidence"):
        with_shortened_waits(disturb_unused_relay())


A, B, C = (2, b"a"), (3, b"b"), (4, b"c")


@pytest.mark.parametrize(
    ("acknowledged", "watched", "message"),
    [([A, C], [A], "were lost"), ([A], [B], "a watch saw"), ([A], [A, A], "a watch saw")],
)
def test_lost_writes_and_missing_or_repeated_events_are_violations(acknowledged, watched, message):
    check_writes([A, B], acknowledged=[B], watched=[A])
    with pytest.raises(Violation, match=message):
        check_writes([A, B], acknowledged, watched)
