"""Counts the client's requests, and ties its writes to the changes that caused them. It does no I/O and reads no clock.

A write *belongs* to a copy if it writes that copy, an object that the copy owns, or an object that has the copy's name in
its name or as a label. That it follows a change proves nothing: the client may still be in its first pass. A successful write
is a *reaction* only if it shows which change the client has seen:

    the user names a condition   the write meets that condition
    a create                     any write
    a delete, with finalizers    a write of the copy itself, which can remove a finalizer
    an update                    the write has the change's observedGeneration, or has the changed value in another field

One reaction also counts for the earlier changes of its copy, from the time of the first. A work queue merges changes in the
same way.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from http import HTTPStatus
from typing import Any

from apiserver.load.client.end_state import Attempt, Backlog, Dependents, ShownValues
from apiserver.load.client.samples import ANNOTATION, INDEX_DIGITS, Change, CopyNames, Dependent
from apiserver.load.client.settings import ClientLoad, ReactionCondition, parse_change, parse_reaction
from apiserver.server.interception import LoggedRequest
from apiserver.testing.operator.writes import is_write
from apiserver.testing.processes.permissions import find_missing_rule

MAX_KINDS = 100
"""The different requests, and the different missing RBAC rules, that are told apart. A client chooses its own paths."""
MAX_FIELDS = 10_000
"""The different fields of the client's writes that are remembered. A pod has about 300."""
_ALREADY_DONE = (("create", HTTPStatus.CONFLICT), ("delete", HTTPStatus.NOT_FOUND))
"""The errors that a client provokes on purpose when it makes sure that an object exists, or is gone."""
_COMMON_VALUE = re.compile(r"-?\d+|true|false|")

Field = tuple[tuple[str, ...], str]
"""The path of a field without the indexes of lists, and its value as a string."""


class ClientRequests:
    """Takes the changes and the client's requests in the order of their times. The counts are those since `begin`.

    Attributes:
        counts: The requests by verb and resource, such as "patch sites/status".
        writes: The requests that tried to change an object.
        conflicts: The requests with status 409.
        rejected: The writes that have failed with another status.
        untied: The successful writes that followed a change of their copy, but were no reaction.
        merged: The changes of copies whose previous change had no reaction yet.
        missing_rules: The RBAC rules that would have allowed the denied requests, since the start of the client.
        has_restarted: Set it after a restart. The client then has a reason to write every copy.
        start_revision: Set it as in LoadSample.
        has_stray_rejections: Whether a write has failed that cannot be tied to a copy.
        backlog: The changes without a reaction.
        dependents: What the client has created.
        shown_values: Where the client has written the values of the changes.
    """

    def __init__(self, load: ClientLoad, names: CopyNames) -> None:
        self.missing_rules: dict[str, None] = {}
        self.has_restarted = False
        self.start_revision = 0
        self.backlog = Backlog()
        self.dependents = Dependents(names)
        self._names = names
        self._revisions: dict[str, int] = {}  # of the last known write of each object, by UID
        self._has_shown_values = False
        self._name_pattern = re.compile(rf"{re.escape(names.prefix)}(\d{{{INDEX_DIGITS}}})")
        self._condition = parse_reaction(load)
        change = parse_change(load)
        self._changed_path = () if change is None else tuple(name for name in change.path if isinstance(name, str))
        self._is_first_pass = True
        self._has_written_in_first_pass = False
        self._written_copies: set[int] = set()
        self._changed_copies: dict[int, int] = {}  # with the revision of the last change
        self._constants: dict[tuple[str, ...], str | None] = {}  # by resource and path; None after a second value
        self._reset()

    def begin(self) -> None:
        """Begins a measurement. The first pass seems to be over."""
        self._is_first_pass = False
        self.backlog.begin()
        self.dependents.begin()
        self._reset()

    def _reset(self) -> None:
        self.counts: Counter[str] = Counter()
        self.writes = self.conflicts = self.rejected = self.untied = self.merged = 0
        self.has_stray_rejections = False
        self.shown_values = ShownValues()
        # Both by the index of the copy:
        self._uncaused_s: dict[int, float] = {}
        self._unexplained_s: dict[int, float] = {}  # first writes, which a later reaction would explain

    @property
    def unanswered(self) -> int:
        """The number of copies that have changed since the client's last reaction to them."""
        return len(self.backlog.list_unanswered())

    @property
    def has_uncaused_writes(self) -> bool:
        return bool(self._uncaused_s or self._unexplained_s)

    def list_uncaused_s(self) -> list[float]:
        """Returns the time of each write after the first pass that no change explains, at most one for each copy."""
        return list((self._unexplained_s | self._uncaused_s).values())

    def add_change(self, change: Change) -> None:
        self._changed_copies[change.copy] = change.revision
        if change.verb == "create":
            self._written_copies.add(change.copy)  # the first pass has had no chance to write it
        self.backlog.add_change(change)
        self.dependents.add_change(change)
        if change.verb == "update" and change.value is not None and change.is_selected:
            previous, latest = _format_value(change.previous_value), _format_value(change.value)
            self.shown_values.add_update(change.copy, previous, latest)
        else:
            self.shown_values.forget(change.copy)
        if change.is_selected and len(self.backlog.pending.get(change.copy, ())) > 1:
            self.merged += 1

    def add_foreign_request(self, request: LoggedRequest) -> None:
        """Takes a request of a controller, whose write must not be taken for an effect of the client's next write."""
        if is_write(request):
            self._note_revision(request._kept_metadata, None)

    def add_request(self, request: LoggedRequest, arrived_s: float) -> Change | None:
        """Takes a request of the client. If it is a reaction, returns the earliest change that it counts for."""
        kind = f"{request.verb} {request.resource_path or request.path}"
        if kind not in self.counts and len(self.counts) >= MAX_KINDS:
            kind = "others"
        self.counts[kind] += 1
        if (rule := find_missing_rule(request)) is not None and len(self.missing_rules) < MAX_KINDS:
            self.missing_rules[str(rule)] = None
        if not is_write(request):
            return None

        self.writes += 1
        metadata = request._kept_metadata
        index = self._find_copy(request.name, metadata)
        if not HTTPStatus.OK <= request.status < HTTPStatus.MULTIPLE_CHOICES:
            self._add_failed_write(request, index, arrived_s)
            return None
        if index is None:
            return None
        if (
            request.status == HTTPStatus.CREATED
            and "uid" in metadata
            and not request.subresource
            and not self._is_copy(request)
        ):
            resource = f"{request.resource}.{request.group}".rstrip(".")
            self.dependents.add_created(index, Dependent.of(resource, metadata))

        has_effect = self._note_revision(metadata, index) or request.verb == "delete"
        body = _read_body(request)
        fields = _list_fields(body)
        earlier = self._list_earlier_changes(index, arrived_s)
        answered = self._count_answered(request, body, fields, earlier, has_effect=has_effect)
        self._note_values(request, fields, index)
        if has_effect:
            self._note_cause(index, arrived_s, is_reaction=answered > 0)
        else:  # such as the write of a timer, which is no sign of an unfinished first pass
            self._written_copies.add(index)
        if not answered:
            if earlier:
                self.untied += 1
            self._add_attempt(request, index, Attempt.UNTIED if has_effect else Attempt.NO_EFFECT, arrived_s)
            return None
        self.backlog.add_reaction(index, answered)
        return earlier[0]

    def _add_failed_write(self, request: LoggedRequest, index: int | None, arrived_s: float) -> None:
        if request.status == HTTPStatus.CONFLICT:
            self.conflicts += 1
        else:
            self.rejected += 1
        is_harmless = (request.verb, request.status) in _ALREADY_DONE
        if index is None:
            self.has_stray_rejections |= not is_harmless
            return
        if is_harmless and request.verb == "create":  # unless the client has tried to store a new value in this way
            updates = [change for change in self._list_earlier_changes(index, arrived_s) if change.value is not None]
            body = _read_body(request)
            is_harmless = not self._count_answered(request, body, _list_fields(body), updates, has_effect=False)
        self._add_attempt(request, index, Attempt.NO_EFFECT if is_harmless else Attempt.REJECTED, arrived_s)

    def _add_attempt(self, request: LoggedRequest, index: int, attempt: Attempt, arrived_s: float) -> None:
        self.backlog.add_attempt(index, attempt, arrived_s, f"{request.verb} {request.resource_path} {request.name}")

    def _list_earlier_changes(self, index: int, arrived_s: float) -> list[Change]:
        return [change for change in self.backlog.pending.get(index, ()) if change.written_s <= arrived_s]

    def _note_revision(self, metadata: Mapping[str, Any], index: int | None) -> bool:
        """Returns whether a write has changed its object. Otherwise its response has the revision of an earlier write."""
        version = str(metadata.get("resourceVersion", ""))
        if not version.isdecimal() or "uid" not in metadata:
            return True
        revision = int(version)
        known = self._revisions.get(metadata["uid"], self.start_revision)
        self._revisions[metadata["uid"]] = max(known, revision)
        is_our_change = index is not None and revision == self._changed_copies.get(index)
        return revision > known and not is_our_change

    def _is_copy(self, request: LoggedRequest) -> bool:
        return request.resource == self._names.plural and self._name_pattern.fullmatch(request.name) is not None

    def _find_copy(self, name: str, metadata: Mapping[str, Any]) -> int | None:
        """Returns the index of the copy that a write belongs to: "blog-000012" and "blog-000012-config" both give 12."""
        if match := self._name_pattern.search(name):
            return int(match[1])
        for owner in metadata.get("ownerReferences") or ():
            if owner.get("kind") == self._names.kind and (match := self._name_pattern.search(owner.get("name", ""))):
                return int(match[1])
        for value in (metadata.get("labels") or {}).values():
            if match := self._name_pattern.fullmatch(value):
                return int(match[1])
        return None

    def _note_values(self, request: LoggedRequest, fields: Sequence[Field], index: int) -> None:
        is_copy = self._is_copy(request)
        has_other_evidence = self._condition is not None or self.backlog.reports_generations
        values: dict[tuple[str, ...], set[str]] = {}
        for path, value in fields:
            if is_copy and path == self._changed_path:  # an update sends our own change back
                continue
            # A flag such as `progressing` may take the new and the previous value by chance.
            if has_other_evidence and _COMMON_VALUE.fullmatch(value):
                continue
            values.setdefault((request.resource, request.name, *path), set()).add(value)
        self.shown_values.add_write(index, values)

    def _note_cause(self, index: int, time_s: float, *, is_reaction: bool) -> None:
        """Remembers the writes which show that the first pass had only paused when the client seemed idle."""
        is_first_write = index not in self._written_copies
        self._written_copies.add(index)
        if self._is_first_pass:
            self._has_written_in_first_pass = True
        elif index not in self._changed_copies or (is_first_write and self._has_written_in_first_pass):
            if not self.has_restarted:
                self._uncaused_s[index] = time_s
        elif is_reaction:
            self._unexplained_s.pop(index, None)
        elif is_first_write and not self.has_restarted:
            self._unexplained_s[index] = time_s

    def _count_answered(
        self, request: LoggedRequest, body: Any, fields: Sequence[Field], changes: Sequence[Change], *, has_effect: bool
    ) -> int:
        """Returns how many of a copy's pending changes, from the oldest on, a write shows that the client has seen."""
        is_copy = self._is_copy(request)
        values = self._find_telling_values(request.resource, fields, is_copy=is_copy)
        if not changes or (self._condition is not None and not _meets(self._condition, body, fields)):
            return 0
        if changes[-1].verb == "delete" and is_copy and not request.subresource:
            return len(changes)
        created = int(changes[0].verb == "create")

        # Only the copy's own observedGeneration is about our changes. That of an owned object is about that object.
        observed = [int(value) for path, value in fields if path[-1] == "observedGeneration" and value.isdecimal()]
        if is_copy and observed and changes[-1].generation:
            self.backlog.reports_generations = True
            return max(created, sum(1 for change in changes if change.generation <= max(observed)))
        if self._condition is not None:
            if has_effect and changes[-1].value is not None and _format_value(changes[-1].value) in values:
                self._has_shown_values = True
            # A timer that writes the old value again meets the condition too.
            if has_effect or not self._has_shown_values:
                return len(changes)

        fitting = []
        for change in changes:
            marks = [change.value]
            if has_effect:  # a new number or generation would have changed the object
                marks += [change.number or None, change.generation or None]
            if any(mark is not None and _format_value(mark) in values for mark in marks):
                fitting.append(change)
        if not fitting:
            return created

        # A 2 may be the value of the last change, and by chance the generation of an earlier one. Such a client is up to date.
        last = changes[-1]
        if fitting[-1] is last:
            if last.value is None:
                return len(changes)
            fitting = [change for change in fitting if change.value == last.value]
        # The values of a field come round again, so the oldest change that fits is the only certain one.
        return changes.index(fitting[0]) + 1

    def _find_telling_values(self, resource: str, fields: Sequence[Field], *, is_copy: bool) -> set[str]:
        """Returns the values in a write that the client may have taken from a change."""
        values = set()
        for path, value in fields:
            # An update sends the whole copy back, with our change in it, whatever its reason is.
            if is_copy and (path == self._changed_path or path[-1] == ANNOTATION):
                continue
            key = (resource, *path)
            if key in self._constants and self._constants[key] != value:
                self._constants[key] = None
            elif len(self._constants) < MAX_FIELDS:
                self._constants.setdefault(key, value)

            # A constant such as `replicas: 2` equals many generations and values by chance.
            has_varied = self._constants.get(key, value) is None
            has_our_name = path[-1] in (ANNOTATION, "generation", *self._changed_path[-1:])
            if has_varied or has_our_name or not _COMMON_VALUE.fullmatch(value):
                values.add(value)
        return values


def _read_body(request: LoggedRequest) -> Any:
    try:
        return request.json()
    except LookupError, ValueError:  # a delete need not have a body
        return {}


def _list_fields(body: Any) -> list[Field]:
    """Returns the fields that an object or a patch sets, without the metadata that the server owns."""
    fields: list[Field] = []
    if isinstance(body, list):  # a JSON patch
        for operation in body:
            if operation.get("op") in ("add", "replace"):
                names = [name.replace("~1", "/").replace("~0", "~") for name in operation["path"].split("/")[1:]]
                path = tuple(name for name in names if name != "-" and not name.isdecimal())
                fields += _flatten(path, operation.get("value"))
    else:
        fields += _flatten((), body)
    return [field for field in fields if field[0][0] != "metadata" or field[0][1:2] in (("labels",), ("annotations",))]


def _flatten(path: tuple[str, ...], value: Any) -> Iterator[Field]:
    if isinstance(value, dict):
        for name, item in value.items():
            yield from _flatten((*path, name), item)
    elif isinstance(value, list):
        for item in value:
            yield from _flatten(path, item)
    elif value is not None and path:
        yield path, _format_value(value)


def _format_value(value: Any) -> str:
    """Returns a value as a string, so that 2 equals "2": a ConfigMap has only strings."""
    if isinstance(value, bool):
        return str(value).lower()
    return str(value)


def _meets(condition: ReactionCondition, body: Any, fields: Sequence[Field]) -> bool:
    if condition.type:
        wanted = {"type": condition.type, "status": condition.value}
        return _contains(body, wanted)
    values = [value for path, value in fields if path[: len(condition.path)] == condition.path]
    if condition.value is None:
        return bool(values)
    return condition.value in values


def _contains(value: Any, wanted: dict[str, Any]) -> bool:
    """Returns whether an object or a patch has, at any depth, a mapping with these entries."""
    if isinstance(value, dict):
        is_match = all(value.get(name) == item for name, item in wanted.items())
        return is_match or _contains(list(value.values()), wanted)
    return isinstance(value, list) and any(_contains(item, wanted) for item in value)
