"""Simulated clusters whose administrator makes mistakes, and known bugs in the identity of members that these runs must find."""

from __future__ import annotations

import re
import warnings
from collections import Counter

import pytest

from kvcluster.member import Member
from kvcluster.peer import gatekeeper, identity
from kvcluster.peer.identity import REJECTIONS
from kvcluster.peer.protocol import HistoryId
from tests.helpers.repetitions import integration_after, slow_after
from tests.simulation import FaultOptions, SimulationOptions, Violation, draw_options_for_mistakes
from tests.simulation.mistakes import Administrator, MistakeReport, Outcome, machine
from tests.simulation.mistakes.machine import Flags
from tests.simulation.mistakes.site import Site, build_url

pytestmark = pytest.mark.logs_errors("the disk is full", "cannot be written")

STEPS = 600
SEEDS_PER_TEST = 4
MAX_SEEDS = 200


def run(seed: int, steps: int = STEPS) -> MistakeReport:
    return Administrator(seed, draw_options_for_mistakes(seed, steps=steps)).run()


@pytest.mark.integration
@pytest.mark.parametrize("group", slow_after(1, range(50)))
def test_a_cluster_survives_its_administrator(group: int):
    outcomes: Counter[Outcome] = Counter()
    for seed in range(group * SEEDS_PER_TEST, (group + 1) * SEEDS_PER_TEST):
        for (_, outcome), count in run(seed).outcomes.items():
            outcomes[outcome] += count
    assert outcomes[Outcome.STOPPED] + outcomes[Outcome.REJECTED] >= SEEDS_PER_TEST


def test_a_seed_gives_the_same_mistakes_again():
    first = run(1, steps=200)
    assert run(1, steps=200) == first
    assert run(2, steps=200).trace_hash != first.trace_hash


def test_the_loss_of_a_log_is_excluded_only_until_each_quorum_has_met_the_member():
    urls = tuple(build_url(number) for number in (1, 2, 3))
    options = SimulationOptions(faults=FaultOptions(rate=0.0))
    site = Site("limit", options, [Flags(url=url, initial_cluster=urls) for url in urls])
    victim, peer, late = site.machines
    site.switch_on(victim)
    site.switch_on(peer)
    site.check_correct_members()
    assert not site.may_lose_log(victim.config.id, [victim])

    site.switch_on(late)
    site.run(50)
    assert site.may_lose_log(victim.config.id, [victim])
    assert not site.may_lose_log(victim.config.id, [victim, peer])


# Planted bugs


def forget_log_ids(patch: pytest.MonkeyPatch) -> None:
    """A member that has restarted accepts a peer with an emptied directory."""
    patch.setattr(machine, "identity_to_json", lambda own: identity.identity_to_json(own._replace(peer_log_ids={})))


def stop_for_any_rejection(patch: pytest.MonkeyPatch) -> None:
    """A member takes the rejection by any one peer that it dials for its own failure."""

    def decide(own, hello, peer, rejected_by):
        decision = identity.decide(own, hello, peer, rejected_by)
        is_rejected = hello.to in rejected_by and decision.verdict in REJECTIONS
        return decision._replace(must_stop=decision.must_stop or is_rejected)

    patch.setattr(gatekeeper, "decide", decide)


def send_no_history_ids(patch: pytest.MonkeyPatch) -> None:
    """All members with the same cluster ID believe that they have the same history."""

    def build_hello(*arguments):
        return identity.build_hello(*arguments)._replace(history_id=HistoryId(founding=1))

    patch.setattr(gatekeeper, "build_hello", build_hello)


def leave_the_founders_out_of_the_log(patch: pytest.MonkeyPatch) -> None:
    """A founder that starts late with the state `existing` never learns that it is a voter."""
    patch.setattr(Member, "_found", lambda self: None)


def ignore_announced_urls(patch: pytest.MonkeyPatch) -> None:
    """A member that missed a `member update` dials only the old URL."""

    def choose_urls(membership, peer_id, announced):
        return identity.choose_urls(membership, peer_id, None if peer_id in membership.members else announced)

    patch.setattr(gatekeeper, "choose_urls", choose_urls)


def disbelieve_the_survivor(patch: pytest.MonkeyPatch) -> None:
    """The former members take the survivor of --force-new-cluster for a member with the wrong data."""
    patch.setattr(identity, "_has_forced_out", lambda speaker, subject: False)


BUGS = {
    # bug: (the first seed that finds it, to save time; the error that the simulator reports)
    forget_log_ids: (4, "commits .* where .* was committed|lost: |stale: "),
    stop_for_any_rejection: (0, "the correct member .* stops"),
    send_no_history_ids: (2, "sends a message to another history"),
    leave_the_founders_out_of_the_log: (4, "believes that it is a learner"),
    ignore_announced_urls: (20, "not all of the machines .* serve"),
    disbelieve_the_survivor: (29, "former members still run"),
}


@pytest.mark.pure
@pytest.mark.parametrize("add_bug", integration_after(1, BUGS))
def test_the_mistakes_reveal_the_bug(add_bug, monkeypatch):
    add_bug(monkeypatch)
    first_seed, message = BUGS[add_bug]
    for seed in range(first_seed, MAX_SEEDS):
        try:
            run(seed)
        except Violation as violation:
            # These bugs have several effects. The search continues until it has found the one that matters most.
            if re.search(message, str(violation)):
                break
    else:
        pytest.fail(f"no seed reports {message!r}")
    if seed != first_seed:  # any change of the store can change the runs, so this is no error
        warnings.warn(f"to save time, change the first seed of {add_bug.__name__} to {seed}", stacklevel=1)
