"""At which URLs a member dials a peer, when its peers make it stop, and what it advises when peers are gone."""

from __future__ import annotations

from itertools import product
from unittest import mock

import pytest

from kvcluster.apply import Membership, RaftAttributes
from kvcluster.peer.gatekeeper import Gatekeeper
from kvcluster.peer.identity import Identity, KnownMembership
from kvcluster.peer.protocol import Announcement, Hello, HistoryId
from tests.kvcluster.peer.gatekeepers import CLUSTER, HISTORY

OLD, NEW = "http://old:2380", "http://new:2380"
OLD_TLS, NEW_TLS = "https://old:2380", "https://new:2380"


def build_first_of_three(url_of_second: str = OLD) -> Gatekeeper:
    """Builds the gatekeeper of member 1, which has met its peers and knows version 5 of the membership."""
    urls = {1: "http://one:2380", 2: url_of_second, 3: "http://three:2380"}
    membership = KnownMembership(5, {id: RaftAttributes((url,)) for id, url in urls.items()})
    identity = Identity(CLUSTER, 1, 100, HISTORY, {2: 200, 3: 300}, membership)
    return Gatekeeper(identity, save=lambda _: None, stop=lambda _: None, last_index=lambda: 1, data_dir="data")


@pytest.mark.parametrize(
    ("known", "announced", "dialed"),
    [
        pytest.param(OLD, [(6, NEW)], (NEW, OLD), id="a missed move"),
        pytest.param(OLD, [(4, NEW)], (OLD,), id="the membership is newer"),
        pytest.param(OLD, [(7, NEW), (6, OLD)], (NEW, OLD), id="a late announcement"),
        pytest.param(OLD, [(6, NEW_TLS)], (NEW_TLS, OLD), id="a missed change to TLS"),
        pytest.param(OLD_TLS, [(6, NEW)], (OLD_TLS,), id="no downgrade of the membership"),
        pytest.param(OLD, [(6, NEW_TLS), (7, NEW)], (NEW_TLS, OLD), id="no downgrade of an announcement"),
    ],
)
def test_announced_urls(known: str, announced: list[tuple[int, str]], dialed: tuple[str, ...]):
    gatekeeper = build_first_of_three(known)
    for version, url in announced:
        gatekeeper.on_announcement(2, Announcement(version, (url,)))
    assert gatekeeper.find_urls(2) == dialed


def test_a_removal_is_not_advised_once_a_quorum_has_lost_its_logs(caplog):
    gatekeeper = build_first_of_three()
    for id in (2, 3):
        assert not gatekeeper.on_response(id, Hello(CLUSTER, id, 1, HISTORY, log_id=999))
    first, second = caplog.messages
    assert "member remove" in first
    assert "member remove" not in second and "--force-new-cluster" in second


def test_a_new_cluster_is_advised_only_if_no_quorum_is_reachable(caplog):
    gatekeeper = build_first_of_three()
    for id in (2, 3):
        gatekeeper.on_staying_down(id, gatekeeper.find_urls(id)[0], "Connection refused")
    assert ["--force-new-cluster" in message for message in caplog.messages] == [False, True]


def dial(gatekeeper: Gatekeeper, peer_id: int, result: str) -> None:
    hello = Hello(CLUSTER, peer_id, 1, HISTORY, log_id=100 * peer_id)
    if result == "unreachable":
        gatekeeper.on_unreachable(peer_id)
        return
    responses = {
        "accepts": hello,
        "rejects": hello._replace(cluster_id=CLUSTER + 1),
        "cannot compare": hello._replace(history_id=HistoryId(), has_entries=True),
    }
    gatekeeper.on_response(peer_id, responses[result])


@pytest.mark.parametrize("voters", [2, 3, 4, 5])
def test_a_new_member_stops_exactly_when_a_majority_of_the_voters_rejects_it_at_once(voters: int, caplog):
    """Only the last dial of each voter counts. A learner never counts, and a member that was accepted once never stops."""
    caplog.set_level("ERROR")
    learner = voters + 1
    members = {id: RaftAttributes((f"http://{id}:2380",), is_learner=id == learner) for id in range(1, learner + 1)}
    identity = Identity(CLUSTER, 1, 100, HISTORY, {}, KnownMembership(0, members))
    results = ("rejects", "unreachable", "cannot compare", "accepts")
    for first, second in product(results, results):
        stops: list[Exception] = []
        gatekeeper = Gatekeeper(identity, save=lambda _: None, stop=stops.append, last_index=lambda: 1)
        last_results: dict[int, str] = {}
        was_accepted = False
        dials = [(learner, "rejects"), (2, first), (2, second), *[(id, "rejects") for id in range(3, learner)]]
        for peer_id, result in dials:
            # Anybody can dial this member and claim an ID, so that does not count.
            gatekeeper.on_hello(Hello(CLUSTER + 1, voters, 1, HISTORY, log_id=999))
            dial(gatekeeper, peer_id, result)
            last_results[peer_id] = result
            was_accepted = was_accepted or result == "accepts"
            rejections = [id for id, last in last_results.items() if last == "rejects" and id != learner]
            assert bool(stops) == (not was_accepted and len(rejections) >= voters // 2 + 1), (first, second, peer_id)


@pytest.mark.parametrize(("voters", "tolerated"), [(1, 0), (2, 0), (3, 1), (4, 1), (5, 2)])
def test_half_of_the_voters_are_no_quorum(voters: int, tolerated: int):
    members = {id: RaftAttributes((), is_learner=id > voters) for id in range(1, voters + 2)}
    membership = KnownMembership(0, members)
    assert membership.has_quorum_without([*range(1, tolerated + 1), voters + 1])
    assert not membership.has_quorum_without(range(1, tolerated + 2))


def test_a_link_that_was_up_again_has_no_memory_of_its_earlier_problems(caplog):
    """Each problem is logged once while the link is down. The advice depends only on the links that are down now."""
    gatekeeper = build_first_of_three()

    def fail(peer_id: int) -> list[str]:
        caplog.clear()
        for _ in range(2):
            gatekeeper.on_staying_down(peer_id, OLD, "Connection refused")
            gatekeeper.on_unreachable(peer_id, "it sends no handshake")
            gatekeeper.on_response(peer_id, Hello(CLUSTER, peer_id, 1, HISTORY, log_id=999))
        dial(gatekeeper, peer_id, "accepts")
        return caplog.messages

    first = fail(2)
    assert len(first) == 3
    fail(3)
    assert fail(2) == first


def build_without_third() -> Membership:
    return mock.Mock(version=6, members={1: RaftAttributes(()), 2: RaftAttributes((OLD,))}, removed=[3], founding_id=0)


def test_a_removed_peer_is_not_dialed_at_its_announced_url():
    gatekeeper = build_first_of_three()
    gatekeeper.on_announcement(3, Announcement(6, (NEW,)))
    gatekeeper.on_membership(build_without_third())
    assert gatekeeper.find_urls(3) == ()


def test_a_member_that_replays_its_log_keeps_the_newest_membership():
    before_restart = build_first_of_three()
    replayed = Membership()
    replayed.version = before_restart.identity.membership.version
    replayed.members = dict(before_restart.identity.membership.members)
    before_restart.on_membership(build_without_third())

    saved: list[Identity] = []
    gatekeeper = Gatekeeper(before_restart.identity, save=saved.append, stop=lambda _: None, last_index=lambda: 1)
    gatekeeper.on_membership(replayed)
    assert not gatekeeper.on_hello(Hello(CLUSTER, 3, 1, HISTORY, log_id=300)), "a removed member was accepted"
    assert gatekeeper.find_urls(3) == ()
    assert saved == []


def test_an_identity_that_cannot_be_saved_is_saved_at_the_next_handshake():
    save = mock.Mock()
    identity = build_first_of_three().identity._replace(peer_log_ids={})
    gatekeeper = Gatekeeper(identity, save=save, stop=lambda _: None, last_index=lambda: 1)

    # A peer is accepted only once its log ID is durable, however often it has been tried.
    save.side_effect = OSError
    for _ in range(2):
        with pytest.raises(OSError):
            dial(gatekeeper, 2, "accepts")
    save.side_effect = None
    dial(gatekeeper, 2, "accepts")
    assert save.call_count == 3 and save.call_args.args[0].peer_log_ids == {2: 200}

    # A membership is in the log too, so a full disk does not keep known peers apart.
    save.side_effect = OSError
    gatekeeper.on_membership(build_without_third())
    dial(gatekeeper, 2, "accepts")
    save.reset_mock(side_effect=True)
    for _ in range(2):
        dial(gatekeeper, 2, "accepts")
    assert save.call_count == 1 and save.call_args.args[0].membership.removed == (3,)
