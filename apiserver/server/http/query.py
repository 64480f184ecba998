"""The query parameters of lists and watches: selectors, resourceVersion, limit and continue.

Upstream: apimachinery pkg/apis/meta/internalversion/validation, and the API concepts in its documentation.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import NamedTuple

from apiserver.errors import Causes, bad_request, invalid
from apiserver.objects.kinds import Resource
from apiserver.objects.meta import (
    FieldSelector,
    Object,
    forbidden,
    not_supported,
    parse_field_selector,
    parse_label_selector,
)
from apiserver.server.storage import MAX_REVISION, NEWEST, PageRequest, Stored, Trigger, decode_continue, parse_revision

EXACT, NOT_OLDER_THAN = "Exact", "NotOlderThan"
_NUMBER = re.compile(r"[+-]?[0-9]+")


class SelectionPredicate(NamedTuple):
    """Which objects a list or a watch contains.

    accepts: None selects everything. key: namespace, labels and fields; equal selections have equal keys. trigger: the field by
    which the watch cache finds the watches that a change concerns.
    accepts_view: for objects that a webhook converts: compares the selected fields of the requested version. `accepts` and `key`
    are only about the others.
    """

    accepts: Callable[[Stored], bool] | None
    key: tuple[str, str, str]
    trigger: Trigger | None = None
    accepts_view: Callable[[Stored], bool] | None = None

    @property
    def accepts_inside(self) -> Callable[[Stored], bool] | None:
        """`accepts` for a caller that reads only the objects of this namespace; None if all of them are selected."""
        return self.accepts if self.key[1] or self.key[2] else None


def parse_selection(resource: Resource, namespace: str, name: str, query: Mapping[str, str]) -> SelectionPredicate:
    """Raises BadRequest for a selector that cannot be parsed, or names a field that this kind cannot be selected by."""
    labels_text, fields_text = query.get("labelSelector", ""), query.get("fieldSelector", "")
    if not labels_text and not fields_text and not name:
        if not namespace:
            return EVERYTHING
        return SelectionPredicate(
            _in_namespace(resource, namespace), (namespace, "", ""), _namespace_trigger(namespace)
        )
    labels = parse_label_selector(labels_text)
    if name:
        fields_text = f"metadata.name={name}" + (f",{fields_text}" if fields_text else "")
    fields = parse_field_selector(fields_text)
    accepts_view = None
    if resource.conversion is not None:
        own = FieldSelector(tuple(term for term in fields.terms if term.field in resource.field_labels))
        if own.terms:
            matches_view = resource.bind_field_selector(own)
            accepts_view = lambda stored: matches_view(stored.content)  # noqa: E731
            fields = FieldSelector(tuple(term for term in fields.terms if term not in own.terms))
    key = (namespace, str(labels), str(fields))
    matches_fields = None if fields.is_everything else resource.bind_field_selector(fields)
    matches_labels = None if labels.is_everything else labels.matches
    if matches_fields is None and matches_labels is None and not namespace:
        return EVERYTHING._replace(accepts_view=accepts_view)
    prefix = f"{resource.storage_prefix}/{namespace}/".encode() if namespace else b""
    exact_name = fields.find_exact("metadata.name")
    suffix = b"" if exact_name is None else f"/{exact_name}".encode()

    def accepts(stored: Stored) -> bool:
        if not stored.key.startswith(prefix) or not stored.key.endswith(suffix):
            return False
        if matches_labels is None and matches_fields is None:
            return True  # the key was enough: the object is not decoded
        if matches_labels is not None and not matches_labels(stored.labels):
            return False
        return matches_fields is None or matches_fields(stored.content)

    return SelectionPredicate(accepts, key, _find_trigger(resource, namespace, fields), accepts_view)


EVERYTHING = SelectionPredicate(None, ("", "", ""))


def _in_namespace(resource: Resource, namespace: str) -> Callable[[Stored], bool]:
    prefix = f"{resource.storage_prefix}/{namespace}/".encode()
    return lambda stored: stored.key.startswith(prefix)


def _read_name(stored: Stored) -> str:
    return stored.key[stored.key.rfind(b"/") + 1 :].decode()


def _read_namespace(stored: Stored) -> str:
    return stored.key.rsplit(b"/", 2)[1].decode()


def _read_field(read: Callable[[Object], str], stored: Stored) -> str:
    return read(stored.content)


def _namespace_trigger(namespace: str) -> Trigger:
    return Trigger("metadata.namespace", _read_namespace, namespace)


def _find_trigger(resource: Resource, namespace: str, fields: FieldSelector) -> Trigger | None:
    """The field that the fewest objects share: the name, else a selected field such as a pod's node, else the namespace."""
    name = fields.find_exact("metadata.name")
    if name is not None:
        return Trigger("metadata.name", _read_name, name)
    for term in fields.terms:
        read = resource.field_labels.get(term.field)
        if read is not None and not term.negated:
            return Trigger(term.field, partial(_read_field, read), term.value)
    return _namespace_trigger(namespace) if namespace else None


def parse_bool(query: Mapping[str, str], name: str) -> bool:
    """False if the parameter is absent, "false" or "0"; else true, even for "" (apimachinery, Convert_Slice_string_To_bool)."""
    text = query.get(name)
    return text is not None and text.lower() not in ("false", "0")


def parse_page_request(query: Mapping[str, str]) -> PageRequest:
    """Parses which revision and which page of a list the client asks for. Raises BadRequest."""
    text, limit = query.get("resourceVersion", ""), max(parse_number(query, "limit"), 0)
    if query.get("continue"):
        position = decode_continue(query["continue"])
        if text not in ("", "0"):
            asked_revision(query)
            raise bad_request("specifying resource version is not allowed when using continue")
        return PageRequest(None, False, limit, position)
    if not text:
        return PageRequest(None, False, limit) if limit else NEWEST
    revision = asked_revision(query)
    match = query.get("resourceVersionMatch")
    return PageRequest(revision, match == EXACT or (not match and limit > 0 and revision > 0), limit)


def asked_revision(query: Mapping[str, str]) -> int:
    """resourceVersion as a number; 0 if it is absent or "0". Raises BadRequest for other values."""
    text = query.get("resourceVersion", "")
    try:
        return parse_revision(text)
    except ValueError as error:
        why = f'Invalid value: "{text}": {error}'
        raise bad_request(f"invalid resource version: resourceVersion: {why}") from None


def parse_number(query: Mapping[str, str], name: str) -> int:
    """0 if the parameter is absent. Raises BadRequest, with Go's error message, for a value that is not a 64-bit number."""
    text = query.get(name, "")
    if not text:
        return 0
    if not _NUMBER.fullmatch(text):
        raise bad_request(f'strconv.ParseInt: parsing "{text}": invalid syntax')
    if len(text) > 20 or not -MAX_REVISION - 1 <= int(text) <= MAX_REVISION:
        raise bad_request(f'strconv.ParseInt: parsing "{text}": value out of range')
    return int(text)


def check_list_options(query: Mapping[str, str], *, is_watch: bool) -> None:
    """Raises Invalid for combinations of parameters that Kubernetes rejects, with all errors."""
    match = query.get("resourceVersionMatch", "")
    initial = query.get("sendInitialEvents", "")
    if not match and not initial and not (is_watch and query.get("continue")):
        return
    causes = [*(_watch_causes if is_watch else _list_causes)(query, match, initial)]
    if causes:
        raise invalid("meta.k8s.io", "ListOptions", "", causes)


def _watch_causes(query: Mapping[str, str], match: str, initial: str) -> Causes:
    if initial and match != NOT_OLDER_THAN:
        text = "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan"
        yield forbidden("resourceVersionMatch", text)
    if match:
        if not initial:
            text = "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided"
            yield forbidden("resourceVersionMatch", text)
        if match != NOT_OLDER_THAN:
            yield not_supported("resourceVersionMatch", match, (NOT_OLDER_THAN,))
    if query.get("continue"):
        yield forbidden("resourceVersionMatch", "resourceVersionMatch is forbidden when continue is provided")


def _list_causes(query: Mapping[str, str], match: str, initial: str) -> Causes:
    version = query.get("resourceVersion", "")
    if match:
        if not version:
            text = "resourceVersionMatch is forbidden unless resourceVersion is provided"
            yield forbidden("resourceVersionMatch", text)
        if query.get("continue"):
            yield forbidden("resourceVersionMatch", "resourceVersionMatch is forbidden when continue is provided")
        if match not in (EXACT, NOT_OLDER_THAN):
            yield not_supported("resourceVersionMatch", match, (EXACT, NOT_OLDER_THAN, ""))
        if match == EXACT and version == "0":
            yield forbidden("resourceVersionMatch", 'resourceVersionMatch "exact" is forbidden for resourceVersion "0"')
    if initial:
        yield forbidden("sendInitialEvents", "sendInitialEvents is forbidden for list")
