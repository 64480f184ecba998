"""Learns from the trees of the references what a run must have, and finds where the tree of a run differs.

What the references have in common is expected. What they disagree on is accepted, and is listed with its reason.
"""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from apiserver.diagnosis.differences import truncate
from apiserver.explore.comparing.fields import OUTDATED, Branch, Ignored, Node, Value, is_negligible, walk_values
from apiserver.explore.comparing.values import ExpectedValue
from apiserver.explore.differences import COUNT_VARIES, KEYS_VARY, ORDER_VARIES, PRESENCE_VARIES, VALUE_VARIES

NOT_MAINTAINED = "it is outdated in a reference"
EMPTY = "it is empty, which equals an absent field"
SORTED_BY_CHANCE = "the order is not compared, since it may follow from incidental values"
RANDOM_KEY = "*"

Fingerprint = frozenset[tuple[str, str]]


class Mismatch(NamedTuple):
    """A difference in one object: its path, and a predicate such as "is 2 instead of 3"."""

    path: str
    predicate: str
    is_of_order: bool = False
    is_excess: bool = False
    is_number: bool = False


class Expectation:
    """What is expected of one field. This base class accepts any content.

    Attributes:
        reasons: Why some changes of the field itself are accepted.
        is_exact: Whether the field is the same in every run.
        may_be_absent: Whether a run may lack it.
        is_secret: Whether it has the value of a Secret in a reference.
    """

    def __init__(self, nodes: Sequence[Node], *reasons: str, may_be_absent: bool = False) -> None:
        self.example = nodes[0]
        self.reasons = list(reasons)
        self.is_exact = False
        self.may_be_absent = may_be_absent
        self.is_secret = any(map(_has_secret, nodes))

    def find_mismatches(self, node: Node, path: str) -> Iterator[Mismatch]:
        """Yields the differences of a run's field."""
        return iter(())

    def accepts(self, node: Node) -> bool:
        """Returns whether a run's field has no difference."""
        return next(self.find_mismatches(node, ""), None) is None

    def find_gaps(self, path: str) -> Iterator[tuple[str, str]]:
        """Yields the path and the reason of everything in this field that is not compared."""
        return ((path, reason) for reason in self.reasons)

    def _describe_other_type(self, node: Node, path: str) -> Mismatch:
        if self.is_secret or _has_secret(node):
            return Mismatch(path, "has another value")
        return Mismatch(path, f"is {_render(node)} instead of {_render(self.example)}")


def learn(nodes: Sequence[Node]) -> Expectation:
    """Returns what the versions of one field in all references have in common."""
    if ignored := [node.reason for node in nodes if isinstance(node, Ignored)]:
        return Expectation(nodes, ignored[0], may_be_absent=True)
    values = [node for node in nodes if isinstance(node, Value)]
    branches = [node for node in nodes if isinstance(node, Branch)]
    if any(value.text == OUTDATED.text for value in values):
        return Expectation(nodes, NOT_MAINTAINED)
    if not branches:
        return _Scalar(values)
    if values or len({branch.is_list for branch in branches}) > 1:
        return Expectation(nodes, VALUE_VARIES)
    return _Container(branches)


class _Scalar(Expectation):
    def __init__(self, values: Sequence[Value]) -> None:
        self._template = ExpectedValue(values)
        super().__init__(values, *self._template.reasons)
        self.is_exact = self._template.is_exact

    def find_mismatches(self, node: Node, path: str) -> Iterator[Mismatch]:
        if isinstance(node, Ignored) or (isinstance(node, Value) and self._template.accepts(node)):
            return
        if isinstance(node, Value) and not self.is_secret and not node.is_secret:
            is_larger = _read_count(node) > _read_count(self.example) >= 0
            predicate, is_of_order = self._template.describe_mismatch(node), self._template.is_reordered(node)
            yield Mismatch(path, predicate, is_of_order, is_excess=is_larger, is_number=is_larger)
        else:
            yield self._describe_other_type(node, path)


class ExpectedItems:
    """Things that have no identity of their own: the objects of a group, or the entries of a branch with one label.

    Args:
        runs: The things in each reference.

    Attributes:
        items: What is expected of each.
        is_open: Whether a run may have more, because the references have different numbers.
        has_one_order: Whether all references have them in the same order.
    """

    def __init__(self, runs: Sequence[Sequence[Node]]) -> None:
        self.is_open = len({*map(len, runs)}) > 1
        if self.is_open:
            runs = _keep_common(runs)
        orders = [_pair_by_similarity(runs[0], run) for run in runs]
        self.items = [
            learn([run[order[at]] for run, order in zip(runs, orders, strict=True)]) for at in range(len(runs[0]))
        ]
        self.has_one_order = not self.is_open and all([*order.values()] == sorted(order) for order in orders)

    def accepts_in_order(self, nodes: Sequence[Node]) -> bool:
        """Returns whether each thing of a run is the one that is expected at its position."""
        return len(nodes) == len(self.items) and all(map(Expectation.accepts, self.items, nodes))

    def find_mismatches(self, nodes: Sequence[Node], path: str) -> Iterator[Mismatch]:
        """Yields the differences, whatever the order. Things without a partner are compared with the most similar."""
        if len(nodes) == len(self.items) == 1:
            yield from self.items[0].find_mismatches(nodes[0], path)
            return
        if self.accepts_in_order(nodes):
            return
        partners = _match(self.items, nodes)
        missing = [item for at, item in enumerate(self.items) if at not in partners.values()]
        extra = [] if self.is_open else [node for at, node in enumerate(nodes) if at not in partners]
        pairs = _pair_by_similarity([item.example for item in missing], extra)
        for at, item in enumerate(missing):
            if at in pairs:
                yield from item.find_mismatches(extra[pairs[at]], path)
            elif not item.may_be_absent:
                shown = "a value" if item.is_secret else _render(item.example)
                yield Mismatch(path, f"lacks {shown}" if path.endswith("[]") else "is missing")
        for at, node in enumerate(extra):
            if at not in pairs.values() and not is_negligible(node):
                yield _describe_extra_item(node, path)


class _Container(Expectation):
    def __init__(self, branches: Sequence[Branch]) -> None:
        super().__init__(branches, *dict.fromkeys(loss for branch in branches for loss in branch.losses))
        self._first = branches[0]
        self._is_opaque = any(branch.is_secret for branch in branches)
        labels = [{label for label, child in branch.entries if not is_negligible(child)} for branch in branches]
        uses = Counter(label for run in labels for label in run)
        self._has_random_keys = len(branches) > 1 and all(any(uses[label] == 1 for label in run) for run in labels)
        self._shared = {label for branch in branches for label, _ in branch.entries}
        if self._has_random_keys:
            self._shared = {label for label in self._shared if uses[label] in (0, len(branches))}
            self.reasons.append(KEYS_VARY)
        runs = [self._group(branch) for branch in branches]
        self._entries = {
            label: _learn_entries([run.get(label, []) for run in runs], is_item=self._first.is_list)
            for label in dict.fromkeys(label for run in runs for label in run)
        }
        items = [item for entries in self._entries.values() for item in entries.items]
        is_closed = not any(entries.is_open for entries in self._entries.values())
        self.is_exact = is_closed and not self._has_random_keys and all(item.is_exact for item in items)
        self.may_be_absent = any(branch.is_negligible for branch in branches) or (
            any(branch.entries for branch in branches) and all(item.may_be_absent for item in items)
        )
        self.reasons += [EMPTY] * (self._first.is_negligible and not items)
        self._order = self._learn_order(branches) if self._first.is_ordered and len(items) > 1 else None

    def _label(self, label: str) -> str:
        return RANDOM_KEY if self._has_random_keys and label not in self._shared else label

    def _group(self, branch: Branch) -> dict[str, list[Node]]:
        groups = defaultdict(list)
        for label, child in branch.entries:
            groups[self._label(label)].append(child)
        return groups

    def _list_labels(self, branch: Branch) -> list[str]:
        return [self._label(label) for label, _ in branch.entries]

    def _learn_order(self, branches: Sequence[Branch]) -> list[str] | None:
        """Returns the labels in their order; None if the order is not compared."""
        order = self._list_labels(self._first)
        is_unanimous = all(self._list_labels(branch) == order for branch in branches)
        if not is_unanimous or not all(entries.has_one_order for entries in self._entries.values()):
            self.reasons.append(ORDER_VARIES)
            return None
        for label, entries in self._entries.items():
            has_fixed_label = bool(label) and "*" not in label and "<" not in label
            if has_fixed_label or any(item.is_exact for item in entries.items):
                return order
        self.reasons.append(SORTED_BY_CHANCE)
        return None

    def find_mismatches(self, node: Node, path: str) -> Iterator[Mismatch]:
        if isinstance(node, Ignored):
            return
        if not isinstance(node, Branch) or node.is_list != self._first.is_list:
            yield self._describe_other_type(node, path)
        elif not (self._is_opaque or node.is_secret):
            yield from self._compare_entries(node, path)
        elif any(self._compare_entries(node, path)):
            yield Mismatch(path, "has another value")

    def _compare_entries(self, branch: Branch, path: str) -> Iterator[Mismatch]:
        groups, is_equal = self._group(branch), True
        for label in sorted({*self._entries, *groups}):
            inner_path, nodes = branch.path_of(path, label), groups.get(label, [])
            if label in self._entries:
                mismatches = self._entries[label].find_mismatches(nodes, inner_path)
            else:
                mismatches = (mismatch for node in nodes for mismatch in _describe_extra(node, inner_path))
            for mismatch in mismatches:
                is_equal = False
                yield mismatch
        if is_equal and self._order is not None and not self._has_order(branch, groups):
            is_shown = not (self.is_secret or _has_secret(branch))
            detail = f": {_render_order(branch)} instead of {_render_order(self._first)}" if is_shown else ""
            yield Mismatch(path, f"has another order{detail}", is_of_order=True)

    def _has_order(self, branch: Branch, groups: dict[str, list[Node]]) -> bool:
        assert self._order is not None
        compared = {label for label, nodes in groups.items() if not all(map(is_negligible, nodes))}
        actual, usual = (
            [label for label in order if label in compared] for order in (self._list_labels(branch), self._order)
        )
        return actual == usual and all(self._entries[label].accepts_in_order(groups[label]) for label in compared)

    def find_gaps(self, path: str) -> Iterator[tuple[str, str]]:
        yield from super().find_gaps(path)
        for label, entries in self._entries.items():
            inner_path = self._first.path_of(path, label)
            gaps = [gap for item in entries.items for gap in item.find_gaps(inner_path)]
            if entries.is_open:
                gaps.append((inner_path, COUNT_VARIES if self._first.is_list and not label else PRESENCE_VARIES))
            yield from ((path if self._is_opaque else gap_path, reason) for gap_path, reason in gaps)


def _learn_entries(runs: Sequence[Sequence[Node]], *, is_item: bool) -> ExpectedItems:
    """Learns the entries with one label. A map or list that only some references have counts as empty in the others."""
    nodes = [node for run in runs for node in run]
    if all(runs) or (is_item and not isinstance(nodes[0], Ignored)) or isinstance(nodes[0], Value):
        return ExpectedItems(runs)
    first = nodes[0]
    absent = Branch([], first.is_list, is_negligible=True) if isinstance(first, Branch) else first
    return ExpectedItems([run or [absent] for run in runs])


def _describe_extra(node: Node, path: str) -> Iterator[Mismatch]:
    """Describes a field or an item that no reference has."""
    if is_negligible(node):
        return
    has_entries = isinstance(node, Branch) and bool(node.entries)
    if path.endswith("[]"):
        yield _describe_extra_item(node, path)
    elif isinstance(node, Branch) and has_entries and not node.is_secret and not path.endswith("]"):
        for label, child in node.entries:
            yield from _describe_extra(child, node.path_of(path, label))
    elif has_entries or _has_secret(node):
        yield Mismatch(path, "is set, but should not be", is_excess=True)
    else:
        yield Mismatch(
            path, f"is {_render(node)}, but should not be set", is_excess=True, is_number=_read_count(node) > 0
        )


def _describe_extra_item(node: Node, path: str) -> Mismatch:
    return Mismatch(path, f"also has {'another value' if _has_secret(node) else _render(node)}", is_excess=True)


def _read_count(node: Node) -> int:
    """Returns the value of a whole number; -1 for anything else."""
    return int(node.text) if isinstance(node, Value) and not node.is_string and node.text.isdecimal() else -1


def _fingerprint(node: Node) -> Fingerprint:
    return frozenset((path, token.stable) for path, value in walk_values(node) for token in value.tokens)


def _keep_common(runs: Sequence[Sequence[Node]]) -> list[list[Node]]:
    """Returns of each run the things that all runs have."""
    by_content: list[dict[str, list[Node]]] = [defaultdict(list) for _ in runs]
    for run, groups in zip(runs, by_content, strict=True):
        for node in run:
            groups[json.dumps(_to_plain(node), sort_keys=True)].append(node)
    counts = {content: min(len(groups.get(content, ())) for groups in by_content) for content in by_content[0]}
    return [[node for content, count in counts.items() for node in groups[content][:count]] for groups in by_content]


def _pair_by_similarity(nodes: Sequence[Node], others: Sequence[Node]) -> dict[int, int]:
    """Returns the position of a partner for as many nodes as possible. Of equal ones, the nearest is preferred."""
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
    """Returns for as many nodes as possible the position of an item that accepts it (Kuhn's algorithm)."""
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
        entries = [(label, _to_plain(child)) for label, child in node.entries if not is_negligible(child)]
        return [child for _, child in entries] if node.is_list else dict(entries)
    if isinstance(node, Ignored):
        return None
    text = "".join(token.stable for token in node.tokens)
    return text if node.is_string or "<" in text or "*" in text else json.loads(text)


def _render(node: Node) -> str:
    return truncate(json.dumps(_to_plain(node), ensure_ascii=False))


def _render_order(branch: Branch) -> str:
    return truncate(json.dumps([label or _to_plain(child) for label, child in branch.entries], ensure_ascii=False))
