"""Learns what each field of an object must look like from the references, and finds the fields in which a run differs.

The objects are given as trees (fields.py).

What the references have in common is expected. What they disagree on is accepted, and is listed with its reason.
"""

from __future__ import annotations

import json
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import NamedTuple

from apiserver.diagnosis.differences import truncate
from apiserver.explore.active_tolerances import Tolerances, describe_exclusion
from apiserver.explore.comparing.fields import (
    OUTDATED,
    Absent,
    Branch,
    Ignored,
    Node,
    Value,
    find_label_key,
    is_negligible,
    walk_values,
)
from apiserver.explore.comparing.values import ExpectedValue
from apiserver.explore.differences import DifferenceContent, Disagreement
from apiserver.explore.paths import Path, Role, Segment, ends_with_unnamed_item
from apiserver.explore.tolerances import BOOKKEEPING, EQUIVALENT_FORM, INCIDENTAL, LIST_ORDER, VARYING, Tolerance
from apiserver.objects.meta import NAME_ALPHABET

NOT_MAINTAINED = "it is outdated in a reference"
EMPTY = "it is empty, which equals an absent field"
NOT_ATOMIC = "the order is not compared, since the schema does not call the list atomic"
SORTED_BY_CHANCE = "the order is not compared, since it may follow from incidental values"
_HASH = re.compile(
    r"(?:(?:md5|sha\d+)[:=-]|-)?[0-9a-fA-F]{7,}"  # hexadecimal or decimal
    rf"|[{NAME_ALPHABET}]{{8,}}"  # as Kubernetes encodes the hash of a pod template
    r"|(?=.*[a-z])(?=(?:[^A-Z]*[A-Z]){3})(?=.*[\d=])[\w+/-]{20,}={0,2}"  # base64
    r"|(?=(?>.*?\d[a-zA-Z]){2})[a-zA-Z0-9]{12,}=*"  # base32 or base36
)

Fingerprint = frozenset[tuple[Path, str]]


class Mismatch(NamedTuple):
    """A field in which an object of a run differs from the references.

    `predicate` is the end of the sentence for the report, such as "is 2 instead of 3". No decision depends on it.
    """

    path: Path
    predicate: str
    is_of_order: bool = False
    is_missing: bool = False
    is_excess: bool = False
    is_number: bool = False
    content: DifferenceContent = DifferenceContent.OTHER


class Expectation:
    """What is expected of one field. This base class accepts any content.

    Attributes:
        example: The field in the first reference.
        reasons: Why some changes of this field are accepted, such as "the value differs between the references".
        is_exact: Whether the field is the same in every run.
        is_literal: Whether a field is right whenever it equals `example`. That is false for a UID, which is right only
            if it belongs to the right object of its own run.
        may_be_absent: Whether a run may lack it.
    """

    def __init__(self, nodes: Sequence[Node], tolerances: Tolerances, *reasons: str) -> None:
        self.example = nodes[0]
        self.reasons = list(reasons)
        self.is_exact = False
        self.is_literal = True
        self.may_be_absent = False
        self._nodes = nodes
        self._tolerances = tolerances

    @property
    def is_secret(self) -> bool:
        """Whether the field has the value of a Secret in a reference."""
        return any(map(_has_secret, self._nodes))

    def find_mismatches(self, node: Node, path: Path) -> Iterable[Mismatch]:
        """Returns the ways in which this field of a run differs from what is expected."""
        return ()

    def accepts(self, node: Node) -> bool:
        """Returns whether a run's field has no difference."""
        return not any(self.find_mismatches(node, ()))

    def find_gaps(self, path: Path) -> Iterator[tuple[Path, str]]:
        """Yields each part of this field that is not compared, as its path and the reason."""
        return ((path, reason) for reason in self.reasons)

    def _describe_other(self, node: Node, path: Path) -> Mismatch:
        if self.is_secret or _has_secret(node):
            return Mismatch(path, "has another value", content=classify(node, self.example))
        return Mismatch(path, f"{_choose_verb(path)} {_render(node)} instead of {_render(self.example)}")


def learn(nodes: Sequence[Node], tolerances: Tolerances) -> Expectation:
    """Returns the expectation for one field, given that field's node in each reference.

    For example, if the references all have `replicas: 3`, the expectation accepts only 3.
    """
    values = []
    branches = []
    for node in nodes:
        if isinstance(node, Ignored):
            return _Excluded(node, tolerances)
        if isinstance(node, Branch):
            branches.append(node)
        elif node.generation is OUTDATED:
            return Expectation(nodes, tolerances, NOT_MAINTAINED)
        else:
            values.append(node)
    if not branches:
        return _Scalar(values, tolerances)
    if values or VARYING.holds(branch.is_list for branch in branches):
        tolerances.apply(VARYING)
        return Expectation(nodes, tolerances, Disagreement.VALUE)
    return _Container(branches, tolerances)


class _Excluded(Expectation):
    def __init__(self, node: Ignored, tolerances: Tolerances) -> None:
        super().__init__([node], tolerances, describe_exclusion(node.exclusion))
        self.may_be_absent = True

    def find_mismatches(self, node: Node, path: Path) -> Iterable[Mismatch]:
        if node.raw != self.example.raw:
            _record_tolerances(self.example, self._tolerances)
        return ()


class _Scalar(Expectation):
    def __init__(self, values: Sequence[Value], tolerances: Tolerances) -> None:
        super().__init__(values, tolerances)
        self._values = values
        self._template: ExpectedValue | None = None
        first = values[0]
        # Most values are the same plain words in all references. They need a template only to describe a mismatch.
        self.is_exact = all(value.text == first.text for value in values) and first.is_plain
        if not self.is_exact:
            self._template = ExpectedValue(values)
            self.reasons = self._template.reasons
            self.is_exact = self._template.is_exact
        self.is_literal = self.is_exact and first.generation is None

        # The tolerance that is at work if another value than the example is accepted.
        self._tolerance: Tolerance = INCIDENTAL
        if self._template is not None and any(isinstance(reason, Disagreement) for reason in self.reasons):
            self._tolerance = VARYING
        elif first.generation is not None:
            self._tolerance = BOOKKEEPING
        elif first.place.is_quantity:
            self._tolerance = EQUIVALENT_FORM

    def find_mismatches(self, node: Node, path: Path) -> Iterable[Mismatch]:
        if isinstance(node, Ignored) or (self.is_literal and _is_same(node.raw, self.example.raw)):
            return ()
        if isinstance(node, Branch):
            return [self._describe_other(node, path)]
        if self._template is None:
            self._template = ExpectedValue(self._values)
        if self._template.accepts(node):
            if node.raw != self.example.raw:
                self._tolerances.apply(self._tolerance)
            return ()
        if self.is_secret or node.is_secret:
            return [self._describe_other(node, path)]
        is_larger = _read_count(node) > _read_count(self.example) >= 0
        mismatch = Mismatch(
            path,
            f"{_choose_verb(path)} {self._template.describe_mismatch(node)}",
            is_of_order=self._template.is_reordered(node),
            is_excess=is_larger,
            is_number=is_larger,
            content=classify(node, self.example),
        )
        return [mismatch]


class ExpectedItems:
    """The expectations for several nodes that cannot be told apart by their names, and so are paired by their content.

    Examples are the pods with the stable name "web-*-*", or the items of a list that have no `name`.

    Args:
        runs: The nodes, as one sequence for each reference.

    Attributes:
        items: The expectation for each node.
        is_open: Whether a run may have further nodes, because the references have different numbers of them.
        has_one_order: Whether all references have them in the same order.
    """

    def __init__(self, runs: Sequence[Sequence[Node]], tolerances: Tolerances) -> None:
        self._tolerances = tolerances
        counts = set(map(len, runs))
        self.is_open = VARYING.holds(counts)
        self.has_one_order = not self.is_open
        if counts == {1}:
            self.items = [learn([run[0] for run in runs], tolerances)]
            return
        if self.is_open:
            tolerances.apply(VARYING)
            runs = _keep_common(runs)
        orders = [_pair_by_similarity(runs[0], run) for run in runs]
        self.items = []
        for at in range(len(runs[0])):
            partners = [run[order[at]] for run, order in zip(runs, orders, strict=True)]
            self.items.append(learn(partners, tolerances))
        self.has_one_order &= all(list(order.values()) == sorted(order) for order in orders)

    def accepts_in_order(self, nodes: Sequence[Node]) -> bool:
        """Returns whether the first node of a run meets the first expectation, the second node the second, and so on."""
        return len(nodes) == len(self.items) and all(map(Expectation.accepts, self.items, nodes, strict=False))

    def find_mismatches(self, nodes: Sequence[Node], path: Path) -> Iterable[Mismatch]:
        """Returns how the nodes of a run differ from the expected ones, in whatever order they come.

        A node that meets no expectation is compared with the most similar expectation that is left.
        """
        if len(nodes) == len(self.items) == 1:
            return self.items[0].find_mismatches(nodes[0], path)
        return self._pair_and_compare(nodes, path)

    def _pair_and_compare(self, nodes: Sequence[Node], path: Path) -> Iterator[Mismatch]:
        if self.accepts_in_order(nodes):
            return
        partners = _match(self.items, nodes)
        missing = [item for at, item in enumerate(self.items) if at not in partners.values()]
        extra = [] if self.is_open else [node for at, node in enumerate(nodes) if at not in partners]
        pairs = _pair_by_similarity([item.example for item in missing], extra)
        for at, item in enumerate(missing):
            if at in pairs:
                yield from item.find_mismatches(extra[pairs[at]], path)
            elif item.may_be_absent:
                _record_tolerances(item.example, self._tolerances)
            elif ends_with_unnamed_item(path):
                shown = "a value" if item.is_secret else _render(item.example)
                yield Mismatch(path, f"lacks {shown}", is_missing=True)
            else:
                yield Mismatch(path, "is missing", is_missing=True)
        for at, node in enumerate(extra):
            if at not in pairs.values() and not is_negligible(node):
                yield _describe_extra_item(node, path)


class _Container(Expectation):
    def __init__(self, branches: Sequence[Branch], tolerances: Tolerances) -> None:
        first = branches[0]
        key_tokens = [token for branch in branches for token in branch.list_key_tokens()]
        super().__init__(branches, tolerances, *{token.loss for token in key_tokens if token.loss})
        self._first = first
        self._hides_keys = any(branch.is_secret for branch in branches)

        # Learn the entries with each label. All random labels count as one.
        self._fixed_labels = _find_fixed_labels(branches)
        if self._fixed_labels is not None:
            tolerances.apply(VARYING)
            self.reasons.append(Disagreement.KEYS)
        runs = [self._group(branch.entries) for branch in branches]
        self._entries: dict[Segment, ExpectedItems] = {}
        for segment in dict.fromkeys(chain(*runs)):
            versions = _fill_absent([run.get(segment, []) for run in runs], is_item=first.is_list)
            self._entries[segment] = ExpectedItems(versions, tolerances)

        items = [item for entries in self._entries.values() for item in entries.items]
        is_closed = self._fixed_labels is None and not any(entries.is_open for entries in self._entries.values())
        self.is_exact = is_closed and all(item.is_exact for item in items)
        self.is_literal = is_closed and not key_tokens and all(item.is_literal for item in items)
        if all(item.may_be_absent for item in items):
            self.may_be_absent = any(branch.entries or is_negligible(branch) for branch in branches)
        if not items and is_negligible(first):
            self.reasons.append(EMPTY)
        self._order = self._learn_order(branches) if first.is_list and len(items) > 1 else None

        # A run that has the same value for one of these keys needs no tree for it.
        self._literal_members: dict[str, object] = {}
        if not first.is_list and is_closed and not key_tokens:
            for segment, entries in self._entries.items():
                if entries.items[0].is_literal and first.raw.get(segment.label) is not None:
                    self._literal_members[segment.label] = first.raw[segment.label]

    def _generalize(self, segment: Segment) -> Segment:
        if self._fixed_labels is None or segment in self._fixed_labels:
            return segment
        return Segment(Role.ITEM if segment.is_item else Role.KEY, "*")

    def _group(self, entries: Iterable[tuple[Segment, Node]]) -> dict[Segment, list[Node]]:
        groups: dict[Segment, list[Node]] = {}
        for segment, child in entries:
            groups.setdefault(self._generalize(segment), []).append(child)
        return groups

    def _list_segments(self, branch: Branch) -> list[Segment]:
        return [self._generalize(segment) for segment, _ in branch.entries]

    def _learn_order(self, branches: Sequence[Branch]) -> list[Segment] | None:
        """Returns the labels of a list's items in the order that the references agree on; None if no order is required."""
        is_ordered = self._first.place.is_ordered or not self._tolerances.is_enabled(LIST_ORDER)
        order = self._list_segments(self._first)
        is_unanimous = all(self._list_segments(branch) == order for branch in branches)
        if not is_unanimous or not all(entries.has_one_order for entries in self._entries.values()):
            self._tolerances.apply(VARYING)
            self.reasons.append(Disagreement.ORDER if is_ordered else NOT_ATOMIC)
            return None
        if not is_ordered:
            self.reasons.append(NOT_ATOMIC)
        for segment, entries in self._entries.items():
            if any(item.is_exact or _has_label(item.example, segment.label) for item in entries.items):
                return order
        if is_ordered:
            self.reasons.append(SORTED_BY_CHANCE)
        return None

    def find_mismatches(self, node: Node, path: Path) -> Iterable[Mismatch]:
        if isinstance(node, Ignored) or (self.is_literal and _is_same(node.raw, self._first.raw)):
            return ()
        if not isinstance(node, Branch) or node.is_list != self._first.is_list:
            return [self._describe_other(node, path)]
        if not self._hides_keys and not node.is_secret:
            return self._compare_entries(node, path)
        if any(self._compare_entries(node, path)):
            return [Mismatch(path, "has another value")]
        return ()

    def _compare_entries(self, branch: Branch, path: Path) -> Iterator[Mismatch]:
        same = {key for key, usual in self._literal_members.items() if _is_same(branch.raw.get(key), usual)}
        groups = self._group(
            branch.build_members([key for key in branch.raw if key not in same]) if same else branch.entries
        )
        is_equal = True
        for segment, entries in self._entries.items():
            if segment.label not in same:
                for mismatch in entries.find_mismatches(groups.get(segment, ()), (*path, segment)):
                    is_equal = False
                    yield mismatch
        for segment, nodes in groups.items():
            if segment not in self._entries:
                for mismatch in self._describe_extra(nodes, (*path, segment)):
                    is_equal = False
                    yield mismatch

        if not is_equal or self._has_order(branch, groups):
            return
        if not branch.place.is_ordered and self._tolerances.apply(LIST_ORDER):
            return
        predicate = "has another order"
        if not self.is_secret and not _has_secret(branch):
            predicate += f": {_render_order(branch)} instead of {_render_order(self._first)}"
        yield Mismatch(path, predicate, is_of_order=True)

    def _has_order(self, branch: Branch, groups: dict[Segment, list[Node]]) -> bool:
        """Returns whether a list that has the right items has them in the order of the references."""
        if self._order is None:
            return True
        compared = {segment for segment, nodes in groups.items() if not all(map(is_negligible, nodes))}
        actual = [segment for segment in self._list_segments(branch) if segment in compared]
        if actual != [segment for segment in self._order if segment in compared]:
            return False
        repeated = [segment for segment in compared if len(groups[segment]) > 1]
        return all(self._entries[segment].accepts_in_order(groups[segment]) for segment in repeated)

    def _describe_extra(self, nodes: Iterable[Node], path: Path) -> Iterator[Mismatch]:
        """Yields a mismatch for fields or items that no reference has. For a map, it yields one for each member."""
        for node in nodes:
            if is_negligible(node):
                _record_tolerances(node, self._tolerances)
            elif ends_with_unnamed_item(path):
                yield _describe_extra_item(node, path)
            elif not isinstance(node, Branch) or not node.entries:
                predicate = (
                    "is set, but should not be" if _has_secret(node) else f"is {_render(node)}, but should not be set"
                )
                yield Mismatch(path, predicate, is_excess=True, is_number=_read_count(node) > 0, content=classify(node))
            elif path[-1].is_item or node.origin.is_in_string:
                yield Mismatch(path, "is set, but should not be", is_excess=True)
            else:
                for segment, child in node.entries:
                    yield from self._describe_extra([child], (*path, segment))

    def find_gaps(self, path: Path) -> Iterator[tuple[Path, str]]:
        yield from super().find_gaps(path)
        for segment, entries in self._entries.items():
            inner_path = (*path, segment)
            gaps = [gap for item in entries.items for gap in item.find_gaps(inner_path)]
            if entries.is_open:
                gaps.append(
                    (inner_path, Disagreement.COUNT if ends_with_unnamed_item(inner_path) else Disagreement.PRESENCE)
                )
            for gap_path, reason in gaps:
                yield path if self._hides_keys else gap_path, reason


def _is_same(value: object, other: object) -> bool:
    """Returns whether two values are certainly the same JSON. `==` is not enough, because in Python `True == 1`."""
    return value == other and (isinstance(value, str) or repr(value) == repr(other))


def _has_label(item: Node, label: str) -> bool:
    """Returns whether the name or type of an item is literally this label, and thus has no incidental part."""
    key = find_label_key(item.raw)
    return key is not None and item.raw[key] == label


def _find_fixed_labels(branches: Sequence[Branch]) -> set[Segment] | None:
    """Returns the labels that are the same in all references, if the map or list also has random labels; otherwise None.

    Labels count as random if each reference has a label that no other reference has, such as a generated key.
    """
    if len(branches) == 1 or dict(branches[0].entries).keys() == dict(branches[1].entries).keys():
        return None
    runs = [{segment for segment, child in branch.entries if not is_negligible(child)} for branch in branches]
    uses = Counter(segment for run in runs for segment in run)
    if not all(any(uses[segment] == 1 for segment in run) for run in runs):
        return None
    return {segment for branch in branches for segment, _ in branch.entries if uses[segment] in (0, len(branches))}


def _fill_absent(runs: Sequence[Sequence[Node]], *, is_item: bool) -> Sequence[Sequence[Node]]:
    """Inserts an empty map or list for each reference that lacks one that other references have.

    `runs` has, for each reference, the entries with one label.
    """
    if all(runs):
        return runs
    first = next(run[0] for run in runs if run)
    if isinstance(first, Ignored):
        return [run or [first] for run in runs]
    if is_item or isinstance(first, Value):
        return runs
    absent = Absent([] if first.is_list else {}, first.place, first.origin)
    return [run or [absent] for run in runs]


def _record_tolerances(node: Node, tolerances: Tolerances) -> None:
    """Marks as applied the tolerances that let an ignored or empty field differ, so that the report lists them."""
    if isinstance(node, Ignored) and isinstance(node.exclusion, Tolerance):
        tolerances.apply(node.exclusion)
    elif isinstance(node, Branch) and not isinstance(node, Absent):
        if not node.entries:
            tolerances.apply(EQUIVALENT_FORM)
        for _, child in node.entries:
            _record_tolerances(child, tolerances)


def classify(actual: Node, usual: Node | None = None) -> DifferenceContent:
    """Returns whether a value looks like a time, a hash, a larger number or a sentence.

    Both the run's value `actual` and the reference's value `usual` must look like that. Otherwise the result is OTHER.
    """
    usual = usual or actual
    if not (isinstance(actual, Value) and isinstance(usual, Value) and actual.is_string and usual.is_string):
        return DifferenceContent.OTHER
    if all(any(token.is_recent_time for token in value.tokens) for value in (actual, usual)):
        return DifferenceContent.TIME
    if _HASH.fullmatch(actual.text) and _HASH.fullmatch(usual.text):
        return DifferenceContent.HASH
    if actual.text.isdecimal() and usual.text.isdecimal() and float(actual.text) > float(usual.text):
        return DifferenceContent.LARGER_NUMERAL
    if " " in actual.text and " " in usual.text:
        return DifferenceContent.SENTENCE
    return DifferenceContent.OTHER


def _choose_verb(path: Path) -> str:
    """Returns the verb for a mismatch: "has" for an unnamed item, as in "args has …", and otherwise "is"."""
    return "has" if ends_with_unnamed_item(path) else "is"


def _describe_extra_item(node: Node, path: Path) -> Mismatch:
    return Mismatch(path, f"also has {'another value' if _has_secret(node) else _render(node)}", is_excess=True)


def _read_count(node: Node) -> int:
    """Returns the value of a whole number; -1 for anything else."""
    return int(node.text) if isinstance(node, Value) and not node.is_string and node.text.isdecimal() else -1


def _fingerprint(node: Node) -> Fingerprint:
    if isinstance(node, Ignored):
        return frozenset()
    depth = len(node.place.path)  # the labels above the node may be random
    return frozenset((value.place.path[depth:], token.stable) for value in walk_values(node) for token in value.tokens)


def _keep_common(runs: Sequence[Sequence[Node]]) -> list[list[Node]]:
    """Returns the nodes of each reference, without those nodes whose content some other reference lacks."""
    by_content: list[dict[str, list[Node]]] = [defaultdict(list) for _ in runs]
    for run, groups in zip(runs, by_content, strict=True):
        for node in run:
            groups[json.dumps(_to_plain(node), sort_keys=True)].append(node)
    counts = {content: min(len(groups.get(content, ())) for groups in by_content) for content in by_content[0]}
    return [[node for content, count in counts.items() for node in groups[content][:count]] for groups in by_content]


def _pair_by_similarity(nodes: Sequence[Node], others: Sequence[Node]) -> dict[int, int]:
    """Pairs nodes with the most similar ones in `others`, and returns a map between their positions.

    Among equally similar candidates, the one at the nearest position is preferred.
    """
    if not nodes or not others:
        return {}
    if nodes is others or len(nodes) == len(others) == 1:
        return {at: at for at in range(len(nodes))}
    prints, other_prints = [*map(_fingerprint, nodes)], [*map(_fingerprint, others)]
    if prints == other_prints:
        return {at: at for at in range(len(nodes))}
    candidates = sorted(
        (len(one ^ other), abs(at - other_at), at, other_at)
        for at, one in enumerate(prints)
        for other_at, other in enumerate(other_prints)
    )
    pairs: dict[int, int] = {}
    taken: set[int] = set()
    for _, _, at, other_at in candidates:
        if at not in pairs and other_at not in taken:
            pairs[at] = other_at
            taken.add(other_at)
    return dict(sorted(pairs.items()))


def _match(items: Sequence[Expectation], nodes: Sequence[Node]) -> dict[int, int]:
    """Pairs as many nodes as possible with an expectation that accepts them (Kuhn's algorithm for bipartite matching).

    Returns a map from the position of a node to the position of its expectation.
    """
    accepted = [[at for at, node in enumerate(nodes) if item.accepts(node)] for item in items]
    partners: dict[int, int] = {}

    def assign(item: int, visited: set[int]) -> bool:
        for node in sorted(accepted[item], key=partners.__contains__):  # free nodes first, to keep the recursion flat
            if node not in visited:
                visited.add(node)
                if node not in partners or assign(partners[node], visited):
                    partners[node] = item
                    return True
        return False

    for item in range(len(items)):
        assign(item, set())
    return partners


def _has_secret(node: Node) -> bool:
    if isinstance(node, Branch):
        return node.is_secret or any(_has_secret(child) for _, child in node.entries)
    return isinstance(node, Value) and node.is_secret


def _to_plain(node: Node) -> object:
    if isinstance(node, Branch):
        entries = [(segment.label, _to_plain(child)) for segment, child in node.entries if not is_negligible(child)]
        return [child for _, child in entries] if node.is_list else dict(entries)
    if isinstance(node, Ignored):
        return None
    text = "".join(token.stable for token in node.tokens)
    return text if node.is_string or node.generation or text != node.text else node.raw


def _render(node: Node) -> str:
    return truncate(json.dumps(_to_plain(node), ensure_ascii=False))


def _render_order(branch: Branch) -> str:
    return truncate(
        json.dumps([segment.label or _to_plain(child) for segment, child in branch.entries], ensure_ascii=False)
    )
