"""The checkers of the simulator: each reports the violations that it is for, and accepts correct behavior."""

from __future__ import annotations

import pytest

from kvcluster.raft import Entry, MemoryStorage
from tests.simulation import (
    ChangeHistory,
    ElectionSafety,
    EventSequence,
    KeyChange,
    Kind,
    Linearizability,
    LogMatching,
    Operation,
    StateEquality,
    Violation,
)


def put(key: bytes, value: bytes | None) -> tuple[KeyChange, ...]:
    return (KeyChange(key, value, 2, 1, 0),)


def build_history() -> ChangeHistory:
    """Revision 2 puts r0 = a, 3 puts r0 = b, 4 deletes r0, 5 puts r1 = c."""
    history = ChangeHistory()
    for revision, changes in enumerate([put(b"r0", b"a"), put(b"r0", b"b"), put(b"r0", None), put(b"r1", b"c")], 2):
        history.record("member 1", revision, changes)
    return history


def build_operation(kind: Kind, revision: int, *, floor: int = 1, key: bytes = b"r0", **fields) -> Operation:
    """An operation with its response. floor: the newest revision that clients knew when it was called."""
    operation = Operation(kind, 0, 1, 0, floor)
    operation.key = key
    operation.revision = revision
    for name, value in fields.items():
        setattr(operation, name, value)
    return operation


def check(operation: Operation) -> None:
    """Checks one operation against the history of `build_history`. Raises Violation."""
    checker = Linearizability(build_history())
    checker.observe_response(operation)
    checker.finish()
    assert checker.checked == 1


@pytest.mark.parametrize(
    "operation",
    [
        build_operation(Kind.PUT, 2, value=b"a"),
        build_operation(Kind.PUT, 3, floor=2, value=b"b"),
        build_operation(Kind.DELETE, 4, succeeded=True),
        build_operation(Kind.DELETE, 5, floor=5),
        build_operation(Kind.SWAP, 3, expected=2, value=b"b", succeeded=True),
        build_operation(Kind.SWAP, 4, expected=3),
        build_operation(Kind.READ, 3, mod_revision=3, found=b"b"),
        build_operation(Kind.READ, 5, floor=5),
        build_operation(Kind.READ, 5, key=b"r1", mod_revision=5, found=b"c"),
        build_operation(Kind.STALE_READ, 2, floor=5, mod_revision=2, found=b"a"),
        build_operation(Kind.COMPACT, 4, floor=4),
    ],
    ids=repr,
)
def test_correct_responses_are_accepted(operation):
    check(operation)


@pytest.mark.parametrize(
    ("operation", "text"),
    [
        (build_operation(Kind.PUT, 2, value=b"x"), "lost"),
        (build_operation(Kind.PUT, 9, value=b"x"), "lost: the history ends"),
        (build_operation(Kind.PUT, 2, floor=2, value=b"a"), "before it was called"),
        (build_operation(Kind.PUT, 2, floor=3, value=b"a"), "stale"),
        (build_operation(Kind.DELETE, 3, succeeded=True), "lost"),
        (build_operation(Kind.DELETE, 3), "but the key was there"),
        (build_operation(Kind.SWAP, 3, expected=0, value=b"b", succeeded=True), "swapped at"),
        (build_operation(Kind.SWAP, 3, expected=3), "the swap failed"),
        (build_operation(Kind.READ, 3, floor=4, mod_revision=3, found=b"b"), "stale"),
        (build_operation(Kind.READ, 3, mod_revision=2, found=b"a"), "read 2"),
        (build_operation(Kind.READ, 4, mod_revision=3, found=b"b"), "read 3"),
        (build_operation(Kind.STALE_READ, 3, mod_revision=2, found=b"a"), "read 2"),
        (build_operation(Kind.COMPACT, 3, floor=4), "stale"),
    ],
    ids=repr,
)
def test_wrong_responses_are_violations(operation, text):
    with pytest.raises(Violation, match=text):
        check(operation)


def test_a_response_is_checked_once_the_history_contains_its_revision():
    history = build_history()
    checker = Linearizability(history)
    checker.observe_response(build_operation(Kind.PUT, 6, value=b"d"))
    checker.check()
    assert checker.checked == 0
    history.record("member 1", 6, put(b"r0", b"d"))
    checker.finish()
    assert checker.checked == 1
    assert checker.newest_acknowledged == 6


def test_all_members_must_report_the_same_history_without_gaps():
    history = build_history()
    history.record("member 2", 3, put(b"r0", b"b"))
    with pytest.raises(Violation, match="revision 3 is"):
        history.record("member 2", 3, put(b"r0", b"x"))
    with pytest.raises(Violation, match="first to report revision 7, after 5"):
        history.record("member 2", 7, put(b"r0", b"x"))
    with pytest.raises(Violation, match="written at 2 and again at 6"):
        history.record("member 2", 6, put(b"r0", b"a"))


@pytest.mark.parametrize("revision", [3, 2, 6])
def test_a_watcher_must_get_every_revision_once_and_in_order(revision):
    sequence = EventSequence(build_history(), "member 2")
    sequence.begin(1)
    sequence.add({2: put(b"r0", b"a"), 3: put(b"r0", b"b")})
    with pytest.raises(Violation, match="expected 4"):
        sequence.add({revision: put(b"r0", b"z")})


def test_two_leaders_in_one_term_are_a_violation():
    checker = ElectionSafety()
    checker.observe_leader(1, 4)
    checker.observe_leader(1, 4)
    checker.observe_leader(2, 5)
    with pytest.raises(Violation, match="both led term 4"):
        checker.observe_leader(3, 4)
    assert checker.elections == 2


def build_storage(*terms: int) -> MemoryStorage:
    storage = MemoryStorage(voters=[1, 2])
    storage.append([Entry(term, index, 0, b"%d" % term) for index, term in enumerate(terms, 1)])
    return storage


def test_logs_with_a_common_entry_must_be_equal_before_it():
    checker = LogMatching()
    checker.compare({1: build_storage(1, 1, 2), 2: build_storage(1, 1, 3, 3)})
    with pytest.raises(Violation, match="agree above index 2"):
        checker.compare({1: build_storage(1, 1, 3), 2: build_storage(1, 2, 3)})


def test_committed_entries_must_not_change():
    checker = LogMatching()
    checker.observe_committed(1, [Entry(1, 1, 0, b"a"), Entry(1, 2, 0, b"b")])
    checker.observe_committed(2, [Entry(1, 2, 0, b"b")])
    with pytest.raises(Violation, match="member 2 commits"):
        checker.observe_committed(2, [Entry(2, 2, 0, b"b")])


def test_members_with_the_same_applied_index_must_have_equal_states():
    checker = StateEquality()
    checker.observe_state(1, 7, ("hash", 1))
    checker.observe_state(2, 7, ("hash", 1))
    checker.observe_state(2, 8, ("hash", 2))
    with pytest.raises(Violation, match="applied index 7"):
        checker.observe_state(3, 7, ("hash", 3))
