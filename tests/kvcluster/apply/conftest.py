"""The replicated state machine without Raft: tests apply requests to it as if they were committed log entries."""

from __future__ import annotations

from typing import Any

import pytest

from kvcluster import pb
from kvcluster.apply import Applied, Applier, State
from kvcluster.lease import Lessor
from kvcluster.mvcc import Store
from kvcluster.watch import Subscription, WatchHub


class StateMachine:
    """An applier with its own store. A watcher of all keys collects the events in `deliveries`: (revision, encoded events)."""

    def __init__(self) -> None:
        self.store = Store()
        self.lessor = Lessor()
        self.hub = WatchHub(self.store)
        self.applier = Applier(State(self.store, self.lessor, self.hub))
        self.deliveries: list[tuple[int, bytes]] = []
        self.hub.subscribe(b"\0", b"\0", prev_kv=True, receiver=self)

    def has_room(self, subscription: Subscription) -> bool:
        return True

    def deliver(self, subscription: Subscription, revision: int, events: bytes, count: int) -> bool:
        self.deliveries.append((revision, events))
        return True

    def compacted(self, subscription: Subscription, compact_revision: int) -> None:
        raise AssertionError("this watcher is never behind the compaction")

    def apply(self, op: int, request: Any) -> Applied:
        """Applies an encoded request, and checks that the hub has received the store's newest revision."""
        applied = self.applier.apply(op, request.SerializeToString())
        self.hub.flush()
        assert self.hub.revision == self.store.revision == applied.revision
        self.store.check_invariants()
        self.lessor.check_invariants()
        return applied

    def events(self) -> list[tuple[int, str, bytes]]:
        """Returns all events so far, as (revision, "put" or "delete", key)."""
        found = []
        for _, events in self.deliveries:
            for event in pb.WatchResponse.FromString(events).events:
                kind = "delete" if event.type == pb.Event.DELETE else "put"
                found.append((event.kv.mod_revision, kind, event.kv.key))
        return found


@pytest.fixture
def machine() -> StateMachine:
    return StateMachine()
