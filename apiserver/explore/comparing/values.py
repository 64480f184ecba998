"""Builds a template from the versions of one string or number in the references, and matches a run's value against it.

    "user=ada pw=Xk29 db=10.96.3.7"
    "user=ada pw=9fQa db=10.96.8.1"      user=ada pw=* db=<address of service/db>

Words on which the references agree are compared. Where they differ, the words must stand for the same thing if they do
so in the references, and are otherwise a gap that any text fills.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from difflib import SequenceMatcher
from itertools import groupby
from typing import NamedTuple

from apiserver.diagnosis.differences import MAX_VALUE_CHARS
from apiserver.explore.comparing.fields import Value
from apiserver.explore.comparing.times import Period, has_similar_distance, moves_with_run
from apiserver.explore.comparing.tokens import Token
from apiserver.explore.differences import Disagreement

MOVING_TIME = "it has a time that may move with the start of the run"
CONTEXT_CHARS = 30
"""How much of a long value is shown before its first difference. It leaves most of MAX_VALUE_CHARS for the rest."""


class _Word(NamedTuple):
    """A word of a template, which all references have.

    If `is_literal` is true, a run must have the text of `token`. Otherwise it must have a word with the same meaning.

    `is_moving` marks a distant time whose text differs between the references only because their starts do.
    """

    token: Token
    is_literal: bool
    is_moving: bool = False

    def __str__(self) -> str:
        return self.token.text if self.is_literal or self.is_moving else self.token.meaning or "<time>"


_Slot = _Word | None
"""One position in a template: a word, or None for a gap that any text may fill."""


class ExpectedValue:
    """A template such as "user=ada pw=*", built from the versions of one value in the references.

    Attributes:
        reasons: Why some changes of the value are accepted.
        is_exact: Whether it is the same text in every run.
    """

    def __init__(self, values: Sequence[Value]) -> None:
        self._first = values[0]
        self._is_string = {value.is_string for value in values}
        self._may_be_empty = not all(value.text for value in values)
        self._is_multiline = False
        columns = _align([value.tokens for value in values])
        self._slots = _drop_chance([_learn_word(column, values) for column in columns], values)
        self._words = _find_shuffled_words(values) if None in self._slots else None
        self._is_permuted = self._words is not None and all(map(self._has_same_words, values))
        self._is_multiline = None in self._slots and any(self._find_mismatch(value) for value in values)
        self.is_exact = all(slot is not None and slot.is_literal for slot in self._slots)
        self.reasons = list(dict.fromkeys(self._explain()))

    def _explain(self) -> Iterator[str]:
        if self._words is not None:
            yield Disagreement.ORDER
        if None in self._slots:
            yield Disagreement.PART if any(self._slots) or self._words else Disagreement.VALUE
        for word in filter(None, self._slots):
            if word.token.time_s is not None:
                yield MOVING_TIME if word.is_literal or word.is_moving else Disagreement.PART
            elif word.token.loss and not word.is_literal:
                yield word.token.loss

    def accepts(self, value: Value) -> bool:
        """Returns whether a value of a run fits the template."""
        if value.is_string not in self._is_string or not (value.text or self._may_be_empty):
            return False
        if self.is_exact and value.text == self._first.text:
            return True
        tokens = value.tokens
        if len(tokens) == len(self._slots) == 1 and self._slots[0] is not None:
            return self._fits(self._slots[0], tokens[0], value.periods)
        if self._words is not None:
            return self._has_same_words(value) if self._is_permuted else _count_words(value.tokens) >= self._words
        return self._find_mismatch(value) is None

    def _has_same_words(self, value: Value) -> bool:
        """Returns whether a value has the words of the first reference, in any order."""
        return _count_words(value.tokens) == _count_words(self._first.tokens)

    def is_reordered(self, value: Value) -> bool:
        """Returns whether a value differs from the first reference only in the order of its words."""
        actual, usual = [*map(_key, value.tokens)], [*map(_key, self._first.tokens)]
        return actual != usual and sorted(actual) == sorted(usual)

    def _find_mismatch(self, value: Value) -> tuple[int, int] | None:
        """Returns the slot and the token at which a value stops fitting; None if it fits."""
        tokens, positions = value.tokens, {0}
        for index, slot in enumerate(self._slots):
            if slot is None:
                reached = set(self._skip_gap(tokens, positions))
            else:
                reached = {
                    at + 1 for at in positions if at < len(tokens) and self._fits(slot, tokens[at], value.periods)
                }
            if not reached:
                return index, min(positions)
            positions = reached
        return None if len(tokens) in positions else (len(self._slots), max(positions))

    def _skip_gap(self, tokens: Sequence[Token], starts: set[int]) -> Iterator[int]:
        """Yields the token positions at which a gap can end, if it starts at one of `starts`.

        A gap does not cross a line break, unless it does so in the references.
        """
        is_inside = False
        for at in range(min(starts), len(tokens) + 1):
            is_inside = at in starts or (is_inside and (self._is_multiline or tokens[at - 1].text != "\n"))
            if is_inside:
                yield at

    def _fits(self, word: _Word, token: Token, periods: Sequence[Period]) -> bool:
        usual = word.token
        if word.is_literal and token.text == usual.text:
            return True
        if usual.time_s is not None and token.time_s is not None:
            if word.is_moving:  # the references cannot rule out a jitter that is shorter than their runs
                return has_similar_distance(usual.time_s, self._first.periods, token.time_s, periods)
            return not word.is_literal or moves_with_run(usual.time_s, self._first.periods, token.time_s, periods)
        return not word.is_literal and bool(usual.meaning) and _key(token) == _key(usual)

    def describe_mismatch(self, value: Value) -> str:
        """Describes a value that is not accepted, such as "2 instead of 3". Long values are cut to their difference."""
        usual = ["*" if slot is None else str(slot) for slot in self._slots]
        literals = {word.token.stable for word in self._slots if word and word.is_literal}
        actual = [token.text if token.stable in literals else token.stable for token in value.tokens]
        slot, position = self._find_mismatch(value) or (0, 0)
        same = _count_common_prefix("".join(actual[position:]), "".join(usual[slot:]))
        shown, wanted = _excerpt(actual, position, same), _excerpt(usual, slot, same)
        return f"{value.quote(shown)} instead of {self._first.quote(wanted)}"


def _count_common_prefix(first: str, second: str) -> int:
    limit = min(len(first), len(second))
    length = 0
    while length < limit and first[length] == second[length]:
        length += 1
    return length


def _excerpt(words: Sequence[str], position: int, offset: int) -> str:
    """Joins words to a text. If the text is too long, returns only the part around the first difference.

    That difference is `offset` characters after the start of the word at `position`.
    """
    text = "".join(words)
    if len(text) <= MAX_VALUE_CHARS:
        return text
    start = max(0, sum(map(len, words[:position])) + offset - CONTEXT_CHARS)
    end = start + MAX_VALUE_CHARS
    before = "…" if start > 0 else ""
    after = "…" if end < len(text) else ""
    return before + text[start:end] + after


def _key(token: Token) -> tuple[str, str]:
    """Returns the key by which tokens of different runs are matched. All times that are far from their runs have the same key."""
    return ("<a distant time>" if token.time_s is not None else token.stable), token.group


def _align(runs: Sequence[Sequence[Token]]) -> list[list[Token] | None]:
    """Aligns the tokens of the references, like a diff.

    Returns a column for each token of the first reference, with the matching token of every reference. None marks a
    position at which the references cannot be aligned.
    """
    first = runs[0]
    columns: list[list[Token]] = [[token] for token in first]
    insertions: set[int] = set()
    for other in runs[1:]:
        if len(other) == len(first):
            for column, token in zip(columns, other, strict=True):
                column.append(token)
            continue
        matcher = SequenceMatcher(None, [*map(_key, first)], [*map(_key, other)])
        for operation, start, end, other_start, other_end in matcher.get_opcodes():
            if operation == "equal":
                for column, token in zip(columns[start:end], other[other_start:other_end], strict=True):
                    column.append(token)
            elif operation == "insert":
                insertions.add(start)
    aligned: list[list[Token] | None] = []
    for at, column in enumerate(columns):
        if at in insertions:
            aligned.append(None)
        aligned.append(column if len(column) == len(runs) else None)
    if len(first) in insertions:
        aligned.append(None)
    return aligned


def _learn_word(column: Sequence[Token] | None, values: Sequence[Value]) -> _Slot:
    if column is None:
        return None
    is_same_thing = len({*map(_key, column)}) == 1
    if len({token.text for token in column}) == 1:
        is_incidental = is_same_thing and all(token.is_incidental for token in column)
        return _Word(column[0], is_literal=not is_incidental)
    return _Word(column[0], is_literal=False, is_moving=_is_moving(column, values)) if is_same_thing else None


def _is_moving(column: Sequence[Token], values: Sequence[Value]) -> bool:
    """Returns whether the tokens are times at the same distance from their runs, such as "in 90 days" in each reference."""
    usual_s = column[0].time_s
    return usual_s is not None and all(
        token.time_s is not None and moves_with_run(usual_s, values[0].periods, token.time_s, value.periods)
        for token, value in zip(column, values, strict=True)
    )


def _drop_chance(slots: list[_Slot], values: Sequence[Value]) -> list[_Slot]:
    """Widens the gaps of a template to include words on which the references may agree only by chance.

    These are punctuation, single characters, and numbers that are joined to a gap by "-" or ".".
    """
    if None not in slots:
        return slots
    for order in (range(len(slots)), range(len(slots) - 1, -1, -1)):
        for gap, joint, number in zip(order, order[1:], order[2:], strict=False):
            if slots[gap] is None and str(slots[joint]) in ("-", ".") and str(slots[number]).isdecimal():
                slots[joint] = slots[number] = None
    has_fixed_lines = len({value.text.count("\n") for value in values}) == 1
    widened: list[_Slot] = []
    for is_gap, group in groupby(slots, lambda slot: slot is None):
        words = list(group)
        if not is_gap and any(len(str(word)) > 1 or (has_fixed_lines and str(word) == "\n") for word in words):
            widened += words
        elif not widened or widened[-1] is not None:
            widened.append(None)
    return widened


def _count_words(tokens: Iterable[Token]) -> Counter[tuple[str, str]]:
    return Counter(key for key in map(_key, tokens) if len(key[0]) > 1 or key[0].isalnum())


def _find_shuffled_words(values: Sequence[Value]) -> Counter[tuple[str, str]] | None:
    """Returns the common words if the references have them in different orders, as when a map is printed."""
    counts = [_count_words(value.tokens) for value in values]
    common = counts[0].copy()
    for count in counts:
        common &= count
    # A word that one reference has more often is a random value that equals a fixed word.
    words = {key for key in common if all(count[key] == common[key] for count in counts)}
    orders = {tuple(key for key in map(_key, value.tokens) if key in words) for value in values}
    return Counter({key: common[key] for key in words}) if len(orders) > 1 else None
