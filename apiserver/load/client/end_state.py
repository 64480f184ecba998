"""Judges the state in which a client has left each copy. It does no I/O and reads no clock.

`Backlog` knows whether the last change of a copy has had its reaction, and `Dependents` whether a deleted copy has left objects
behind. reactions.py tells both what the client has written. A copy at which the client could not have failed gets no verdict.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import Enum, auto
from typing import Any

from apiserver.load.client.samples import Change, CopyNames, Dependent, Verb

MAX_PENDING = 100
"""The changes of one copy that are kept until a reaction. It bounds the memory for a client that never reacts."""


class Verdict(Enum):
    """The state of a copy, provided that the client has finished its work."""

    RIGHT = auto()
    WRONG = auto()
    UNDECIDED = auto()


class Attempt(Enum):
    """A write that has followed the last change of its copy, but was no reaction."""

    REJECTED = auto()
    UNTIED = auto()
    """It has changed an object, but does not show which change the client has seen."""
    NO_EFFECT = auto()


class Backlog:
    """The changes that have had no reaction yet. A copy is identified by its index.

    Attributes:
        pending: These changes for each copy, from the oldest on.
        reports_generations: Set it if the client writes observedGeneration. Each update then needs a write.
    """

    def __init__(self) -> None:
        self.reports_generations = False
        self._answered_verbs: set[Verb] = set()
        self.begin()

    def begin(self) -> None:
        """Begins a measurement. What is known about the client stays."""
        self.pending: dict[int, list[Change]] = {}
        self._answered_copies: dict[int, None] = {}
        self._attempts: dict[int, dict[str, Attempt]] = {}  # by copy and request, from the oldest on
        self._attempted_copies: dict[int, None] = {}  # with a rejected or untied write after any change
        self._handled_values: dict[int, Any] = {}  # the value of the changed field that the client has last acted on

    def add_change(self, change: Change) -> None:
        if change.verb == "delete" and not change.has_finalizers:  # nothing is left to write
            for by_copy in (self.pending, self._answered_copies, self._attempts, self._handled_values):
                by_copy.pop(change.copy, None)
        elif change.is_selected:
            self._attempts.pop(change.copy, None)
            if change.verb == "update":
                self._handled_values.setdefault(change.copy, change.previous_value)
            pending = self.pending.setdefault(change.copy, [])
            if len(pending) == MAX_PENDING:
                pending.pop()
            pending.append(change)

    def add_reaction(self, copy: int, count: int) -> None:
        """Takes a write that shows that the client has seen the oldest `count` pending changes of a copy."""
        pending = self.pending[copy]
        seen = pending[count - 1]
        self._answered_verbs.add(seen.verb)
        self._answered_copies[copy] = None
        self._attempts.pop(copy, None)
        if seen.verb == "update":
            self._handled_values[copy] = seen.value
        del pending[:count]
        if not pending:
            del self.pending[copy]

    def add_attempt(self, copy: int, attempt: Attempt, arrived_s: float, request: str) -> None:
        """Takes any other write that belongs to a copy. `request` is the same for a write and its retry."""
        pending = self.pending.get(copy)
        if not pending or arrived_s < pending[-1].written_s:
            return
        if attempt is not Attempt.NO_EFFECT:
            self._attempted_copies[copy] = None
        attempts = self._attempts.setdefault(copy, {})
        # A retry replaces a rejected write. But a write that has had its effect stays, even if the client repeats it from
        # a stale cache and gets a conflict.
        if attempts.get(request) is not Attempt.UNTIED:
            attempts.pop(request, None)
            attempts[request] = attempt

    def _find_last_attempt(self, copy: int) -> Attempt | None:
        """A write without an effect does not make up for another write, so it counts only if there is no other."""
        attempts = self._attempts.get(copy, {})
        for attempt in reversed(attempts.values()):
            if attempt is not Attempt.NO_EFFECT:
                return attempt
        return Attempt.NO_EFFECT if attempts else None

    def list_unanswered(self) -> list[int]:
        """Returns the copies that differ from what the client has last reacted to."""
        unanswered = []
        for copy, pending in self.pending.items():
            # The values of a field come round again. A client that merges the changes 1 → 2 → 1 has nothing to write.
            value = pending[-1].value
            is_back = pending[0].verb == "update" and value is not None and value == self._handled_values[copy]
            if self.reports_generations or not is_back:
                unanswered.append(copy)
        return unanswered

    def judge(self) -> dict[int, Verdict]:
        """Returns for each copy whether its last change has had its reaction."""
        verdicts = dict.fromkeys(self._answered_copies, Verdict.RIGHT)
        if "update" not in self._answered_verbs:
            # Even if all values are back in the end, a client that has tried to react must have succeeded once.
            for copy in self._attempted_copies:
                if copy in self.pending:
                    verdicts[copy] = Verdict.UNDECIDED

        for copy in self.list_unanswered():
            pending, attempt = self.pending[copy], self._find_last_attempt(copy)
            last = pending[-1]
            if last.verb == "delete":  # the earlier changes no longer matter
                pending = [last]
            is_reaction_due = any(change.verb in self._answered_verbs for change in pending)

            if attempt is Attempt.UNTIED and last.verb != "delete":
                verdicts[copy] = Verdict.UNDECIDED  # the write may have a hash of the new value, or of the old one
            elif is_reaction_due or attempt is Attempt.REJECTED:
                verdicts[copy] = Verdict.WRONG
            elif attempt is Attempt.NO_EFFECT and last.value is not None:
                # Either the user's field has no effect, or the client writes its old value.
                verdicts[copy] = Verdict.UNDECIDED
            else:  # the client does not react to this kind of change
                verdicts.pop(copy, None)
        return verdicts

    def is_terminating(self, copy: int) -> bool:
        """Returns whether a deleted copy still has the finalizers that it had at its deletion."""
        return copy in self.pending and self.pending[copy][-1].verb == "delete"


class ShownValues:
    """The fields to which the client has written the latest value of each copy, and what it has written there since.

    A write from a stale cache, or of a slower worker, can put the previous value back after the reaction.
    """

    def __init__(self) -> None:
        self._values: dict[int, tuple[str, str]] = {}  # the previous and the latest value of each copy
        self._is_back: dict[int, dict[tuple[str, ...], bool]] = {}  # by copy and field

    def forget(self, copy: int) -> None:
        self._values.pop(copy, None)
        self._is_back.pop(copy, None)

    def add_update(self, copy: int, previous: str, latest: str) -> None:
        self._values[copy] = (previous, latest)
        self._is_back[copy] = {}

    def add_write(self, copy: int, fields: Mapping[tuple[str, ...], set[str]]) -> None:
        """Takes the values of a successful write, by resource, name and path. A field in a list has several values."""
        if copy not in self._values:
            return
        previous, latest = self._values[copy]
        is_back = self._is_back[copy]
        for field, values in fields.items():
            if latest in values:
                is_back[field] = False
            elif field in is_back:
                is_back[field] = previous in values

    def list_reverted(self) -> list[int]:
        """Returns the copies for which every field that had the latest value has the previous one again."""
        return [copy for copy, is_back in self._is_back.items() if is_back and all(is_back.values())]


class Dependents:
    """The objects that the client has created for each copy.

    The requests show what was created. Only the cluster knows what is left, because of `deletecollection` and controllers.
    """

    def __init__(self, names: CopyNames) -> None:
        self._names = names
        self._created: dict[int, dict[str, Dependent]] = {}  # by copy and UID
        self._deleted_copies: dict[int, None] = {}
        self._remaining: dict[str, Dependent] | None = None

    def begin(self) -> None:
        """Begins a measurement."""
        for copy in self._deleted_copies:
            self._created.pop(copy, None)
        self._deleted_copies = {}
        self._remaining = None

    def add_change(self, change: Change) -> None:
        if change.verb == "delete" and change.is_selected:
            self._deleted_copies[change.copy] = None
        elif change.verb == "create":
            self._deleted_copies.pop(change.copy, None)

    def add_created(self, copy: int, dependent: Dependent) -> None:
        self._created.setdefault(copy, {})[dependent.uid] = dependent

    def list_due(self) -> list[Dependent]:
        """Returns what the client has created for the copies that are deleted now."""
        return [dependent for copy in self._deleted_copies for dependent in self._created.get(copy, {}).values()]

    def set_remaining(self, remaining: Sequence[Dependent]) -> None:
        """Takes the present state of those objects of `list_due` that still exist."""
        self._remaining = {dependent.uid: dependent for dependent in remaining}

    def list_orphans(self, copy: int) -> list[Dependent]:
        """Returns the remaining objects of a deleted copy that Kubernetes would not delete."""
        created = self._created[copy]
        # An object also goes with another dependent that owns or contains it. That dependent is judged by itself.
        namespaces = {dependent.name for dependent in created.values() if dependent.resource == "namespaces"}
        the_copy = (self._names.kind, self._names.name_of(copy))
        orphans = []
        for uid in created:
            dependent = (self._remaining or {}).get(uid)
            if dependent is None or dependent.namespace in namespaces:
                continue
            if not any((kind, name) == the_copy or owner_uid in created for kind, name, owner_uid in dependent.owners):
                orphans.append(dependent)
        return orphans

    def judge(self, backlog: Backlog) -> dict[int, Verdict]:
        """Returns for each deleted copy with dependents whether they are gone or owned."""
        verdicts = {}
        for copy in self._deleted_copies:
            if copy not in self._created:
                continue
            if self._remaining is None:
                verdicts[copy] = Verdict.UNDECIDED
            elif not self.list_orphans(copy):
                verdicts[copy] = Verdict.RIGHT
            elif backlog.is_terminating(copy):  # the finalizer may be that of another controller
                verdicts[copy] = Verdict.UNDECIDED
            else:
                verdicts[copy] = Verdict.WRONG
        return verdicts
