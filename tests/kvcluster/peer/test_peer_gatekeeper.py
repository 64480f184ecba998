"""At which URLs a member dials a peer, and what it advises when peers are gone."""

from __future__ import annotations

import pytest

from kvcluster.apply import RaftAttributes
from kvcluster.peer.gatekeeper import Gatekeeper
from kvcluster.peer.identity import Identity, KnownMembership
from kvcluster.peer.protocol import Announcement, Hello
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
