"""Counts the client's requests, and measures how soon it writes after a change.

A *reaction* to the change of a copy is the first successful write of that copy, of an object that it owns, or of an object
whose name contains its name. Writes of Events and Leases do not count.

If a copy is changed again before the client has reacted, one write counts for both changes, from the time of the first. A
work queue merges changes in the same way.
"""

from __future__ import annotations

from collections import Counter
from http import HTTPStatus
from time import perf_counter

from apiserver.load.client.copies import Copies
from apiserver.server.fault_injection import LoggedRequest
from apiserver.testing.operator.permissions import find_missing_rule
from apiserver.testing.operator.supervisor import Supervisor
from apiserver.testing.operator.writes import is_write

MAX_KINDS = 100
"""The different requests, and the different missing RBAC rules, that are told apart. A client chooses its own paths."""


class ClientRequests:
    """A listener of the request log. The counts are those since `begin`.

    Attributes:
        counts: The requests by verb and resource, such as "patch sites/status".
        writes: The requests that tried to change an object.
        conflicts: The requests with status 409.
        rejected: The writes that have failed with another status.
        merged: The changes of copies whose previous change had no reaction yet.
        missing_rules: The RBAC rules that would have allowed the denied requests, since the start of the client.
        last_write_s: When the client has last tried a write that belongs to a copy.
    """

    def __init__(self, supervisor: Supervisor, copies: Copies) -> None:
        self.missing_rules: dict[str, None] = {}
        self.last_write_s = 0.0
        self._supervisor = supervisor
        self._copies = copies
        self.begin()

    def begin(self) -> None:
        self.counts: Counter[str] = Counter()
        self.writes = self.conflicts = self.rejected = self.merged = 0
        self._changed_s: dict[int, float] = {}  # by the index of the copy
        self._reactions: list[tuple[float, float]] = []

    @property
    def unanswered(self) -> int:
        """The number of copies that have changed since the client's last reaction to them."""
        return len(self._changed_s)

    def add_change(self, index: int, written_s: float) -> None:
        if index in self._changed_s:
            self.merged += 1
        else:
            self._changed_s[index] = written_s

    def take_reactions(self) -> list[tuple[float, float]]:
        """Returns the time of the change and the reaction time of each reaction since the last call, in seconds."""
        reactions, self._reactions = self._reactions, []
        return reactions

    def __call__(self, request: LoggedRequest) -> None:
        if not self._supervisor.is_operator(request):
            return
        kind = f"{request.verb} {request.resource_path or request.path}"
        if kind not in self.counts and len(self.counts) >= MAX_KINDS:
            kind = "others"
        self.counts[kind] += 1
        if (rule := find_missing_rule(request)) is not None and len(self.missing_rules) < MAX_KINDS:
            self.missing_rules[str(rule)] = None
        if not is_write(request):
            return

        self.writes += 1
        index = self._find_copy(request)
        if index is not None:
            self.last_write_s = perf_counter()
        if request.status == HTTPStatus.CONFLICT:
            self.conflicts += 1
        elif not HTTPStatus.OK <= request.status < HTTPStatus.MULTIPLE_CHOICES:
            self.rejected += 1
        elif index is not None and index in self._changed_s:
            changed_s = self._changed_s.pop(index)
            self._reactions.append((changed_s, self.last_write_s - changed_s))

    def _find_copy(self, request: LoggedRequest) -> int | None:
        index = self._copies.find_index(request.name)
        if index is not None:
            return index
        for owner in request.written.get("ownerReferences") or ():
            if owner.get("kind") == self._copies.resource.kind:
                return self._copies.find_index(owner.get("name", ""))
        return None
