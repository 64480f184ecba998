"""The query parameters of lists and watches: selectors, resourceVersion, limit and continue.

Upstream: apimachinery/pkg/apis/meta/internalversion/validation, and "API Concepts" in the Kubernetes documentation.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache, partial
from typing import NamedTuple

from apiserver.errors import Causes, StatusError, bad_request, invalid
from apiserver.objects.kinds.resource import FieldReader, Resource
from apiserver.objects.meta import (
    IN,
    FieldSelector,
    LabelSelector,
    Object,
    forbidden,
    not_supported,
    parse_field_selector,
    parse_label_selector,
)
from apiserver.server.registry import as_served
from apiserver.server.storage import (
    BY_LABELS,
    BY_NAME,
    BY_NAMESPACE,
    MAX_REVISION,
    NEWEST,
    Indexer,
    NestedField,
    PageRequest,
    Stored,
    Term,
    decode_continue,
    parse_revision,
)

EXACT, NOT_OLDER_THAN = "Exact", "NotOlderThan"
_ALL_VALUES = {"command": "\0", "dryRun": "\0", "exclude": "\0", "ports": ","}
"""The repeatable query parameters, each with the separator that joins its values. Command arguments contain no NUL."""
_NUMBER = re.compile(r"[+-]?[0-9]+")


class SelectionPredicate(NamedTuple):
    """The predicate that selects the objects of a list or a watch.

    Attributes:
        accepts: The filter function, or None to select everything.
        key: The namespace, labels and fields. Equal selections have equal keys.
        terms: The equality conditions of `accepts`, for the indexes of the watch cache.
        accepts_view: The filter on labels and on fields of the requested version, for objects that a webhook converts.
            `accepts` and `key` cover only the other fields.
    """

    accepts: Callable[[Stored], bool] | None
    key: tuple[str, str, str]
    terms: tuple[Term, ...] = ()
    accepts_view: Callable[[Stored], bool] | None = None

    @property
    def namespace_filter(self) -> Callable[[Stored], bool] | None:
        """The filter for a caller that already restricts the list to the namespace; None if there are no selectors."""
        return self.accepts if self.key[1] or self.key[2] else None


def parse_selection(resource: Resource, namespace: str, name: str, query: Mapping[str, str]) -> SelectionPredicate:
    """Parses the selectors. Raises BadRequest for a syntax error, or a field that this kind does not support."""
    label_selector, field_selector = query.get("labelSelector", ""), query.get("fieldSelector", "")
    if not label_selector and not field_selector and not name:
        if not namespace:
            return EVERYTHING
        return SelectionPredicate(
            _in_namespace(resource, namespace), (namespace, "", ""), (_namespace_term(namespace),)
        )
    labels = parse_label_selector(label_selector)
    fields = parse_field_selector(field_selector)
    if name and fields.is_everything:
        fields = parse_field_selector("metadata.name=" + re.sub(r"([\\,=])", r"\\\1", name))
    elif name and fields.find_exact("metadata.name") != name:
        raise bad_request("fieldSelector metadata.name doesn't match requested name")
    accepts_view = None
    if resource.conversion is not None:
        own = FieldSelector(tuple(term for term in fields.terms if term.field in resource.field_labels))
        if own.terms or not labels.is_everything:  # the webhook may change the labels
            accepts_view = partial(_matches_view, labels.matches, resource.bind_field_selector(own))
            labels = parse_label_selector("")
            fields = FieldSelector(tuple(term for term in fields.terms if term not in own.terms))
    key = (namespace, str(labels), str(fields))
    matches_fields = None if fields.is_everything else _bind_fields(resource, fields)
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
        return matches_fields is None or matches_fields(stored)

    return SelectionPredicate(accepts, key, _find_terms(resource, namespace, labels, fields), accepts_view)


EVERYTHING = SelectionPredicate(None, ("", "", ""))


def _bind_fields(resource: Resource, fields: FieldSelector) -> Callable[[Stored], bool]:
    """Returns the predicate of a field selector. Raises BadRequest for a field that this kind does not support."""
    readers = {}
    for term in fields.terms:
        if term.field in resource.selectable_fields:
            readers[term.field] = _bind_field(resource, term.field)
    return fields.bind(readers)


def _bind_field(resource: Resource, field: str) -> Callable[[Stored], str]:
    """Returns the function with which selectors and indexes read one of `resource.selectable_fields`.

    An object keeps the value of the field, but does not stay decoded: a scan visits many objects that no client reads.
    """
    read = resource.selectable_fields[field]
    # The selectable fields of a custom resource have the defaults and the pruning of the requested version.
    needs_conversion = resource.is_custom and field in resource.field_labels
    nested = None if needs_conversion else _find_nested_field(read)

    def read_served(stored: Stored) -> str:
        return read(as_served(resource, stored).content)

    def decode_value(stored: Stored) -> str:
        if needs_conversion:
            return stored.peek(read_served)
        return read(stored.peek_content(nested))

    return lambda stored: stored.read_field(read, decode_value)


@lru_cache(maxsize=128)  # the built-in kinds have fewer selectable fields
def _find_nested_field(read: Callable[[Object], str]) -> NestedField | None:
    """Returns the field that a reader needs, if it can be decoded without the rest of the object."""
    if isinstance(read, FieldReader) and len(read.path) == 2:
        return NestedField(*read.path)
    return None


def _matches_view(
    matches_labels: Callable[[Mapping[str, str]], bool], matches_fields: Callable[[Object], bool], view: Stored
) -> bool:
    return matches_labels(view.labels) and matches_fields(view.content)


def _in_namespace(resource: Resource, namespace: str) -> Callable[[Stored], bool]:
    prefix = f"{resource.storage_prefix}/{namespace}/".encode()

    def accepts(stored: Stored) -> bool:
        return stored.key.startswith(prefix)

    return accepts


def field_indexer(resource: Resource, field: str) -> Indexer:
    """Returns the indexer for one of `resource.field_labels`."""
    read = _bind_field(resource, field)
    return Indexer((resource, field), lambda stored: (read(stored),))


def _namespace_term(namespace: str) -> Term:
    return Term(BY_NAMESPACE, (namespace.encode(),))


def _find_terms(resource: Resource, namespace: str, labels: LabelSelector, fields: FieldSelector) -> tuple[Term, ...]:
    """Returns the equality conditions of a selection. Those that usually select fewer objects come first."""
    terms = []
    name = fields.find_exact("metadata.name")
    if name is not None:  # at most one object in each namespace has the name, so other indexes would not help
        terms.append(Term(BY_NAME, (name.encode(),)))
    else:
        for field, is_negated, value in fields.terms:
            if field in resource.field_labels and not is_negated:
                terms.append(Term(field_indexer(resource, field), (value,)))
        for key, operator, values in labels.requirements:
            if operator == IN:
                terms.append(Term(BY_LABELS, tuple((key, value) for value in values)))
    if not namespace and resource.namespaced:
        namespace = fields.find_exact("metadata.namespace") or ""
    if namespace:
        terms.append(_namespace_term(namespace))
    return tuple(terms)


def collect_query(pairs: Iterable[tuple[str, str]]) -> Mapping[str, str]:
    """Returns the first value of each parameter, or all values of one that is repeatable."""
    query: dict[str, str] = {}
    for name, value in pairs:
        if name == "dryRun":
            value = value.replace("\0", "\ufffd")  # one invalid value must not become two valid ones
        if name in _ALL_VALUES and name in query:
            value = f"{query.pop(name)}{_ALL_VALUES[name]}{value}"
        query.setdefault(name, value)
    return query


def parse_bool(query: Mapping[str, str], name: str) -> bool:
    """Parses a flag like apimachinery's Convert_Slice_string_To_bool: false only if absent, "false" or "0"."""
    value = query.get(name)
    return value is not None and value.lower() not in ("false", "0")


def parse_dry_run(query: Mapping[str, str]) -> list[str]:
    """Returns all values of dryRun."""
    return query["dryRun"].split("\0") if "dryRun" in query else []


def parse_page_request(query: Mapping[str, str]) -> PageRequest:
    """Parses the revision and the page that a list requests. Raises BadRequest."""
    value, limit = query.get("resourceVersion", ""), max(parse_number(query, "limit"), 0)
    if query.get("continue"):
        position = decode_continue(query["continue"])
        if value not in ("", "0"):
            checked_revision(query)
            raise bad_request("specifying resource version is not allowed when using continue")
        return PageRequest(None, False, limit, position)
    if not value:
        return PageRequest(None, False, limit) if limit else NEWEST
    revision = checked_revision(query)
    match = query.get("resourceVersionMatch")
    return PageRequest(revision, match == EXACT or (not match and limit > 0 and revision > 0), limit)


def checked_revision(query: Mapping[str, str]) -> int:
    """Works like `requested_revision`, but raises BadRequest, as upstream does where it reads from etcd."""
    try:
        return requested_revision(query)
    except StatusError as error:
        raise bad_request(f"invalid resource version: {error.message}") from None


def requested_revision(query: Mapping[str, str]) -> int:
    """Parses resourceVersion. Returns 0 if it is absent. As upstream, an invalid value raises an error with status 500."""
    value = query.get("resourceVersion", "")
    try:
        return parse_revision(value)
    except ValueError as error:
        raise StatusError(500, "", f'resourceVersion: Invalid value: "{value}": {error}') from None


def resumed_revision(query: Mapping[str, str]) -> int:
    """Returns the revision after which a watch starts, or 0 if it names none or requests the initial state first."""
    if parse_bool(query, "sendInitialEvents"):
        return 0
    value = query.get("resourceVersion", "")
    return int(value) if value.isascii() and value.isdecimal() else 0


def parse_number(query: Mapping[str, str], name: str) -> int:
    """Parses a 64-bit integer parameter; 0 if it is absent. Raises BadRequest with Go's error message."""
    value = query.get(name)
    if value is None:
        return 0
    if not _NUMBER.fullmatch(value):
        raise bad_request(f'strconv.ParseInt: parsing "{value}": invalid syntax')
    if len(value) > 20 or not -MAX_REVISION - 1 <= int(value) <= MAX_REVISION:
        raise bad_request(f'strconv.ParseInt: parsing "{value}": value out of range')
    return int(value)


def check_list_options(query: Mapping[str, str]) -> None:
    """Raises BadRequest for a parameter that cannot be parsed, and then Invalid for all combinations that are not allowed.

    As upstream, the rules for watches apply only with `watch` in the query, and not for the path /watch/.
    """
    if not query:
        return
    parse_number(query, "timeoutSeconds")
    parse_number(query, "limit")
    parse_field_selector(query.get("fieldSelector", ""))
    parse_label_selector(query.get("labelSelector", ""))
    match, has_initial = query.get("resourceVersionMatch", ""), "sendInitialEvents" in query
    causes = [*(_watch_causes if parse_bool(query, "watch") else _list_causes)(query, match, has_initial)]
    if causes:
        raise invalid("meta.k8s.io", "ListOptions", "", causes)


def _watch_causes(query: Mapping[str, str], match: str, has_initial: bool) -> Causes:
    if has_initial and match != NOT_OLDER_THAN:
        message = "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan"
        yield forbidden("resourceVersionMatch", message)
    if match:
        if not has_initial:
            message = "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided"
            yield forbidden("resourceVersionMatch", message)
        if match != NOT_OLDER_THAN:
            yield not_supported("resourceVersionMatch", match, (NOT_OLDER_THAN,))
    is_watch_list = match or (not has_initial and query.get("resourceVersion", "") in ("", "0"))  # upstream's default
    if is_watch_list and query.get("continue"):
        yield forbidden("resourceVersionMatch", "resourceVersionMatch is forbidden when continue is provided")


def _list_causes(query: Mapping[str, str], match: str, has_initial: bool) -> Causes:
    version = query.get("resourceVersion", "")
    if match:
        if not version:
            message = "resourceVersionMatch is forbidden unless resourceVersion is provided"
            yield forbidden("resourceVersionMatch", message)
        if query.get("continue"):
            yield forbidden("resourceVersionMatch", "resourceVersionMatch is forbidden when continue is provided")
        if match not in (EXACT, NOT_OLDER_THAN):
            yield not_supported("resourceVersionMatch", match, (EXACT, NOT_OLDER_THAN, ""))
        if match == EXACT and version == "0":
            yield forbidden("resourceVersionMatch", 'resourceVersionMatch "exact" is forbidden for resourceVersion "0"')
    if has_initial:
        yield forbidden("sendInitialEvents", "sendInitialEvents is forbidden for list")
