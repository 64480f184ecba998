"""RawNode, the interface of the Raft package: invalid settings and messages, Ready, proposals, reads, snapshots, elections."""

from __future__ import annotations

import pytest

from kvcluster.raft import (
    Config,
    ConfState,
    Entry,
    EntryType,
    HardState,
    MemoryStorage,
    Message,
    MessageType,
    ProposalDropped,
    RawNode,
    Role,
    Snapshot,
    StepRejected,
    build_conf_state,
    check_message,
)


def run(node: RawNode, storage: MemoryStorage) -> list[Message]:
    """Processes everything that is ready, and returns the messages to other members."""
    messages = []
    while node.has_ready():
        ready = node.ready()
        if ready.snapshot is not None:
            storage.apply_snapshot(ready.snapshot)
        storage.append(ready.entries)
        if ready.hard_state is not None:
            storage.set_hard_state(ready.hard_state)
        messages.extend(ready.messages)
        node.advance(ready)
    return messages


def build(voters=(1, 2, 3), **options) -> tuple[RawNode, MemoryStorage]:
    storage = MemoryStorage(voters=voters)
    return RawNode(Config(id=1, storage=storage, **options)), storage


def build_leader(**options) -> tuple[RawNode, MemoryStorage]:
    node, storage = build(pre_vote=False, **options)
    node.campaign()
    run(node, storage)
    node.step(Message(MessageType.VOTE_RESP, 1, 2, 1))
    assert node.role is Role.LEADER
    return node, storage


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"id": 0}, "id must be"),
        ({"id": 1 << 64}, "id must be"),
        ({"election_ticks": 1}, "election_ticks"),
        ({"heartbeat_ticks": 0}, "heartbeat_ticks"),
        ({"max_inflight_messages": 0}, "max_inflight_messages"),
        ({"max_message_size_bytes": 0}, "max_message_size_bytes"),
    ],
)
def test_invalid_settings_are_rejected(options, text):
    with pytest.raises(ValueError, match=text):
        Config(**{"id": 1, "storage": MemoryStorage(voters=[1]), **options})


@pytest.mark.parametrize("voters", [(), (0,), (1, 1), (-3,), ("a",)])
def test_invalid_voters_are_rejected(voters):
    with pytest.raises((ValueError, TypeError)):
        build_conf_state(voters)


def test_a_storage_without_its_committed_entries_is_rejected():
    storage = MemoryStorage(voters=[1])
    storage.set_hard_state(HardState(3, 1, 7))
    with pytest.raises(ValueError, match="entries are lost"):
        RawNode(Config(id=1, storage=storage))


def test_the_applied_index_must_be_within_the_log():
    storage = MemoryStorage(voters=[1])
    storage.append([Entry(1, 1, 0, b"a"), Entry(1, 2, 0, b"b")])
    storage.set_hard_state(HardState(1, 1, 2))
    storage.create_snapshot(1, b"a")
    storage.compact(1)
    assert RawNode(Config(id=1, storage=storage)).applied == 1
    assert RawNode(Config(id=1, storage=storage, applied=2)).applied == 2
    for applied in (0, 3):
        with pytest.raises(ValueError, match="applied"):
            RawNode(Config(id=1, storage=storage, applied=applied))


def test_a_snapshot_is_committed_even_if_the_stored_commit_index_is_older():
    """A new commit index alone is not synced."""
    storage = MemoryStorage(voters=[1, 2, 3])
    storage.append([Entry(1, 1, 0, b"a"), Entry(1, 2, 0, b"b")])
    storage.set_hard_state(HardState(1, 1, 2))
    storage.create_snapshot(2, b"ab")
    storage.set_hard_state(HardState(1, 1, 1))
    assert RawNode(Config(id=1, storage=storage)).commit == 2


def test_committed_after_returns_neither_the_given_entry_nor_uncommitted_ones():
    entries = [Entry(1, index, 0, b"a") for index in range(1, 5)]
    storage = MemoryStorage(voters=[1, 2, 3])
    storage.append(entries)
    storage.set_hard_state(HardState(1, 1, 3))
    node = RawNode(Config(id=1, storage=storage))
    assert node.committed_after(1) == entries[1:3]
    assert node.committed_after(3) == []


@pytest.mark.parametrize(
    ("message", "text"),
    [
        (Message(MessageType.APP, 2, 3, 1), "came to member 1"),
        (Message(MessageType.APP, 1, 1, 1), "came to member 1"),
        (Message(MessageType.APP, 1, 0, 1), "came to member 1"),
        (Message(MessageType.APP, 1, 2), "has no term"),
        (Message(MessageType.APP, 1, 2, 5, index=3, entries=[Entry(5, 9, 0, b"")]), "do not follow"),
        (Message(MessageType.HEARTBEAT, 1, 2, 5, commit=9), "acknowledged entry 9 .* ends at entry 0"),
        (Message(MessageType.SNAP, 1, 2, 5), "no snapshot"),
        (Message(MessageType.PROP, 1, 2, entries=[Entry(0, 0, 0, b"")]), "empty proposal"),
    ],
)
def test_invalid_messages_are_rejected_and_change_nothing(message, text):
    node, _ = build()
    before = node.status()
    with pytest.raises(StepRejected, match=text):
        node.step(message)
    assert node.status() == before
    assert not node.has_ready()


APPEND = Message(MessageType.APP, 1, 2, 3, log_term=2, index=5, entries=[Entry(2, 6, 0, b""), Entry(3, 7, 0, b"")])
SNAPSHOT = Snapshot(1, 3, ConfState((1, 2)))
TOO_LARGE = 1 << 62


def test_implausible_messages_are_detected():
    numbers = ("term", "log_term", "index", "commit", "reject_hint")
    plausible = [
        APPEND,
        Message(MessageType.SNAP, 1, 2, 3, snapshot=SNAPSHOT),
        Message(MessageType.SNAP, 1, 2, 3, snapshot=SNAPSHOT._replace(index=TOO_LARGE - 1, term=1)),
        Message(MessageType.TRANSFER_LEADER, 1, 2, index=TOO_LARGE),  # a member ID
        Message(MessageType.APP_RESP, 1, 2, **dict.fromkeys(numbers, TOO_LARGE - 1)),
    ]
    for message in plausible:
        check_message(message)

    implausible = [
        Message(MessageType.APP_RESP, 1, 2, **{name: TOO_LARGE + excess}) for name in numbers for excess in (0, 1)
    ]
    for entries in ([(2, 7)], [(2, 5)], [(2, 6), (2, 8)], [(1, 6)], [(4, 6)], [(3, 6), (2, 7)]):
        implausible.append(APPEND._replace(entries=[Entry(term, index, 0, b"") for term, index in entries]))
    for change in ({"index": 0}, {"index": TOO_LARGE}, {"term": 0}, {"term": 4}, {"conf_state": ConfState((2, 1))}):
        implausible.append(Message(MessageType.SNAP, 1, 2, 3, snapshot=SNAPSHOT._replace(**change)))
    for message in implausible:
        with pytest.raises(ValueError):
            check_message(message)


def test_a_leader_rejects_messages_of_a_second_leader_in_its_term():
    node, storage = build_leader()
    run(node, storage)
    before = node.status()
    with pytest.raises(StepRejected, match="leads in term 1, and so does this one"):
        node.step(Message(MessageType.HEARTBEAT, 1, 3, node.term))
    with pytest.raises(StepRejected, match="above the last"):
        node.step(Message(MessageType.APP_RESP, 1, 3, node.term, index=99))
    assert node.status() == before


def test_proposals_are_dropped_without_a_leader_and_rejected_if_empty():
    node, storage = build()
    with pytest.raises(ProposalDropped):
        node.propose([b"x"])
    assert node.read_index(b"r") is False
    with pytest.raises(ValueError, match="empty"):
        node.propose([b"x", b""])
    node.propose([])
    assert not node.has_ready()


def test_a_follower_forwards_proposals_to_the_leader():
    node, storage = build()
    node.step(Message(MessageType.HEARTBEAT, 1, 2, 1))
    run(node, storage)
    node.propose([b"x", b"y"])
    (sent,) = run(node, storage)
    assert (sent.type, sent.to, [entry.data for entry in sent.entries]) == (MessageType.PROP, 2, [b"x", b"y"])
    without_leader, _ = build()
    without_leader.step(sent._replace(to=1, sender=2))
    assert not without_leader.has_ready()


def test_a_ready_must_be_advanced_before_the_next_one():
    node, storage = build((1,))
    node.campaign()
    ready = node.ready()
    assert not node.has_ready()
    with pytest.raises(RuntimeError, match="not been advanced"):
        node.ready()
    storage.append(ready.entries)
    node.advance(ready)
    with pytest.raises(ValueError, match="most recent Ready"):
        node.advance(ready)


def test_proposals_are_accepted_while_a_ready_is_being_persisted():
    node, storage = build((1,))
    node.campaign()
    ready = node.ready()
    node.propose([b"later"])
    storage.append(ready.entries)
    node.advance(ready)
    assert [entry.data for entry in ready.committed] == [b""]
    following = node.ready()
    assert [entry.data for entry in following.entries] == [b"later"]
    assert [entry.data for entry in following.committed] == [b"later"]


def test_entries_replaced_while_being_persisted_are_persisted_again():
    node, storage = build()
    node.step(Message(MessageType.APP, 1, 2, 1, entries=[Entry(1, 1, 0, b"old")]))
    ready = node.ready()
    node.step(Message(MessageType.APP, 1, 3, 2, entries=[Entry(2, 1, 0, b"new")]))
    storage.append(ready.entries)
    node.advance(ready)
    run(node, storage)
    assert storage.entries(1, 2, 100) == [Entry(2, 1, 0, b"new")]


def test_a_snapshot_that_arrives_while_another_is_being_persisted_is_persisted_too():
    node, storage = build()
    node.step(Message(MessageType.SNAP, 1, 2, 1, snapshot=Snapshot(5, 1, ConfState((1, 2, 3)))))
    ready = node.ready()
    node.step(Message(MessageType.SNAP, 1, 2, 1, snapshot=Snapshot(9, 1, ConfState((1, 2, 3)))))
    storage.apply_snapshot(ready.snapshot)
    node.advance(ready)
    run(node, storage)
    assert storage.snapshot().index == 9


@pytest.mark.parametrize("pre_vote", [True, False])
def test_a_candidate_gives_up_when_it_applies_its_own_removal(pre_vote: bool):
    """Its election may begin between `advance` and `apply_conf_change`."""
    node, _ = build(pre_vote=pre_vote)
    node.campaign()
    node.apply_conf_change(build_conf_state([1, 2]))
    assert node.role is not Role.FOLLOWER
    node.apply_conf_change(build_conf_state([2]))
    assert node.role is Role.FOLLOWER


def test_an_append_commits_only_up_to_its_last_entry():
    """The follower's entries after those of the append may be from another leader, even if the commit index is higher."""
    node, storage = build()
    node.step(Message(MessageType.APP, 1, 2, 1, entries=[Entry(1, 1, 0, b"x"), Entry(1, 2, 0, b"wrong")]))
    node.step(Message(MessageType.APP, 1, 3, 2, entries=[Entry(1, 1, 0, b"x")], commit=2))
    assert node.commit == 1


def test_a_ready_with_only_a_new_commit_index_needs_no_sync():
    node, storage = build()
    node.step(Message(MessageType.APP, 1, 2, 1, entries=[Entry(1, 1, 0, b"x")]))
    ready = node.ready()
    assert ready.must_sync
    storage.append(ready.entries)
    node.advance(ready)
    node.step(Message(MessageType.HEARTBEAT, 1, 2, 1, commit=1))
    assert not node.ready().must_sync


def test_a_ready_contains_a_limited_size_of_committed_entries():
    node, storage = build((1,), max_committed_size_bytes=3)
    node.campaign()
    run(node, storage)
    node.propose([b"aa", b"bb", b"c"])
    seen = []
    while node.has_ready():
        ready = node.ready()
        storage.append(ready.entries)
        seen.append([entry.data for entry in ready.committed])
        node.advance(ready)
    assert seen == [[b"aa"], [b"bb", b"c"]]


def test_reads_beyond_the_limit_are_dropped():
    node, storage = build_leader(max_pending_reads=2)
    for name in (b"a", b"b", b"c"):
        assert node.read_index(name)
    run(node, storage)
    node.step(Message(MessageType.APP_RESP, 1, 2, 1, index=1))
    sent = run(node, storage)
    round_context = max(m.context for m in sent if m.type is MessageType.HEARTBEAT)
    node.step(Message(MessageType.HEARTBEAT_RESP, 1, 2, 1, context=round_context))
    assert [state.context for state in node.ready().read_states] == [b"a", b"b"]


def test_after_a_snapshot_the_leader_probes_from_the_right_index():
    node, storage = build_leader()
    node.propose([b"a", b"b"])
    run(node, storage)
    node.step(Message(MessageType.APP_RESP, 1, 2, 1, index=3))
    run(node, storage)
    storage.create_snapshot(3, b"ab")
    storage.compact(3)
    rejection = Message(MessageType.APP_RESP, 1, 3, 1, index=0, reject=True)
    node.step(rejection)
    node.step(Message(MessageType.HEARTBEAT_RESP, 1, 3, 1))
    assert [m.type for m in run(node, storage) if m.to == 3][-1] is MessageType.SNAP
    assert node.status().progress[3].state.name == "SNAPSHOT"
    node.report_snapshot(3, False)
    assert (node.status().progress[3].state.name, node.status().progress[3].next) == ("PROBE", 1)
    node.step(Message(MessageType.HEARTBEAT_RESP, 1, 3, 1))
    run(node, storage)
    node.report_snapshot(3, True)
    assert (node.status().progress[3].state.name, node.status().progress[3].next) == ("PROBE", 4)
    assert node.status().progress[3].is_paused


def test_a_new_member_accepts_a_snapshot_from_before_it_was_added():
    """Otherwise it could not join until the leader creates another snapshot."""
    storage = MemoryStorage()
    node = RawNode(Config(id=4, storage=storage))
    node.step(Message(MessageType.SNAP, 4, 2, 1, snapshot=Snapshot(5, 1, ConfState((1, 2, 3)), b"s")))
    run(node, storage)
    assert (node.commit, node.applied) == (5, 5)
    node.campaign()
    assert node.role is Role.FOLLOWER
    node.step(Message(MessageType.APP, 4, 2, 1, 1, 5, [Entry(1, 6, EntryType.CONF_CHANGE, b"add member 4")], 6))
    run(node, storage)
    assert node.applied == 6


def test_a_member_with_a_pending_snapshot_does_not_campaign():
    node, storage = build()
    snapshot = Snapshot(5, 1, ConfState((1, 2, 3)), b"s")
    node.step(Message(MessageType.SNAP, 1, 2, 1, snapshot=snapshot))
    node.campaign()
    assert node.role is Role.FOLLOWER
    run(node, storage)
    assert (node.commit, node.applied, storage.first_index()) == (5, 5, 6)
    node.campaign()
    assert node.role is Role.PRE_CANDIDATE


def test_a_restarted_member_applies_pending_changes_before_it_campaigns():
    """The log contains an entry that adds a second voter. Before it is applied, the first voter would win alone."""
    storage = MemoryStorage(voters=[1])
    storage.append([Entry(1, 1, EntryType.CONF_CHANGE, b"add member 2")])
    storage.set_hard_state(HardState(1, 1, 1))
    node = RawNode(Config(id=1, storage=storage))
    node.campaign()
    assert node.role is Role.FOLLOWER
    ready = node.ready()
    node.advance(ready)
    node.apply_conf_change(build_conf_state([1, 2]))
    node.campaign()
    assert node.role is Role.PRE_CANDIDATE


def test_a_learner_never_campaigns():
    storage = MemoryStorage(voters=[2], learners=[1])
    node = RawNode(Config(id=1, storage=storage))
    for _ in range(100):
        node.tick()
    node.campaign()
    assert node.role is Role.FOLLOWER
    node.step(Message(MessageType.APP, 1, 2, 1, entries=[Entry(1, 1, 0, b"x")], commit=1))
    assert [entry.data for entry in node.ready().committed] == [b"x"]


def test_election_timeouts_differ_by_member_and_depend_on_the_seed():
    def timeout(id: int, seed: int) -> int:
        node = RawNode(Config(id=id, storage=MemoryStorage(voters=[1, 2, 3]), seed=seed, election_ticks=1000))
        ticks = 0
        while node.role is Role.FOLLOWER:
            node.tick()
            ticks += 1
        return ticks

    timeouts = [timeout(id, 7) for id in (1, 2, 3)]
    assert timeouts == [timeout(id, 7) for id in (1, 2, 3)]
    assert len(set(timeouts)) == 3
    assert all(1000 <= ticks < 2000 for ticks in timeouts)


def test_an_idle_single_member_has_no_work():
    node, storage = build((1,))
    node.campaign()
    run(node, storage)
    for _ in range(50):
        node.tick()
        assert not node.has_ready()
    assert node.role is Role.LEADER


def test_a_member_awaits_a_snapshot_only_while_its_next_entry_is_compacted():
    node, storage = build_leader(max_inflight_messages=1)
    node.step(Message(MessageType.APP_RESP, 1, 3, 1, index=1))
    for index in (2, 3):
        node.propose([b"a"])
        run(node, storage)
        node.step(Message(MessageType.APP_RESP, 1, 2, 1, index=index))
    run(node, storage)
    storage.compact(3)
    node.step(Message(MessageType.HEARTBEAT_RESP, 1, 3, 1))
    assert node.status().progress[3].awaits_snapshot
    node.step(Message(MessageType.APP_RESP, 1, 3, 1, index=3))
    assert not node.status().progress[3].awaits_snapshot


def test_a_long_backlog_is_read_in_full_messages():
    storage = MemoryStorage(voters=[1])
    storage.append([Entry(1, index, 0, b"x") for index in range(1, 20_001)])
    for max_bytes, count in [(4096, 4096), (10_000, 10_000), (1 << 20, 19_998)]:
        assert [entry.index for entry in storage.entries(2, 20_000, max_bytes)] == list(range(2, 2 + count))


def test_the_response_to_a_message_of_an_earlier_term_causes_no_snapshot():
    """It is an acknowledgment of index 0. Seed 360 of the simulator found this."""
    node, storage = build_leader()
    node.propose([b"a", b"b"])
    run(node, storage)
    node.step(Message(MessageType.APP_RESP, 1, 2, 1, index=3))
    run(node, storage)
    storage.create_snapshot(3, b"ab")
    storage.compact(3)
    node.step(Message(MessageType.HEARTBEAT_RESP, 1, 3, 1))
    run(node, storage)
    node.report_snapshot(3, True)
    node.step(Message(MessageType.APP_RESP, 1, 3, 1, index=0))
    assert MessageType.SNAP not in [m.type for m in run(node, storage)]
