"""Stable names: the names of objects with `*` for the parts that differ from run to run, such as "web-*-*".

These parts are the suffix of a generated name, the hash of a pod template, a UID, a time or an address. If the operator
chooses random names itself, the reference runs show which parts of them vary.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import permutations
from typing import NamedTuple

from apiserver.client import Object
from apiserver.explore.end_state import EndState, ObjectName
from apiserver.explore.masks import ADDRESS, UID, mask_times
from apiserver.objects.meta import NAME_ALPHABET
from apiserver.objects.meta.names import MAX_GENERATED_BASE, RANDOM_CHARS

HASH_LABELS = ("pod-template-hash", "controller-revision-hash", "controller.kubernetes.io/hash")
"""The labels with the hash of a pod template. The templates are compared, so their hashes need not be."""
_SUFFIX = re.compile(f"[{NAME_ALPHABET}]{{{RANDOM_CHARS}}}")
_SEPARATOR = re.compile(r"([-.:])")


class NamePatterns(NamedTuple):
    """The patterns of an operator's random names, learned from the reference runs.

    Attributes:
        fixed: The kinds and names that occur in all reference runs.
        patterns: The kinds and stable names of the others.
    """

    fixed: frozenset[tuple[str, str]] = frozenset()
    patterns: Sequence[tuple[str, str]] = ()

    def find(self, kind: str, name: str) -> str | None:
        """Returns the pattern that a random name matches; None if the name is not random."""
        if (kind, name) in self.fixed:
            return None
        return next(
            (pattern for of_kind, pattern in self.patterns if of_kind == kind and _matches(pattern, name)), None
        )


def learn_patterns(references: Sequence[EndState]) -> NamePatterns:
    """Pairs each name that one reference run lacks with the most similar name that it has instead."""
    runs = []
    for state in references:
        names = StableNames(state, NamePatterns())
        runs.append({(name.kind, names.translate(name).name) for name, _ in state.all_objects()})
    fixed = frozenset(set.intersection(*runs))
    patterns = set()
    for one, other in permutations(runs, 2):
        for kind, name in one - other:
            merged = [_merge(name, partner) for of_kind, partner in other - one if of_kind == kind]
            if best := min(filter(None, merged), key=_specificity, default=None):
                patterns.add((kind, best))
    return NamePatterns(fixed, sorted(patterns, key=lambda entry: _specificity(entry[1])))


def _specificity(pattern: str) -> tuple[int, str]:
    """Returns a sort key that puts patterns with fewer wildcards first."""
    return pattern.count("*"), pattern


def _merge(name: str, other: str) -> str | None:
    """Replaces the words in which two names differ by `*`. Returns None if their numbers of words differ."""
    words, others = _SEPARATOR.split(name), _SEPARATOR.split(other)
    if words[1::2] != others[1::2]:
        return None
    return "".join(word if word == other_word else "*" for word, other_word in zip(words, others, strict=True))


def _matches(pattern: str, name: str) -> bool:
    return _merge(pattern, name) == pattern


class StableNames:
    """Translates the names in one run to stable names."""

    def __init__(self, state: EndState, patterns: NamePatterns) -> None:
        self._random_parts = _Replacer({part: "*" for _, obj in state.all_objects() for part in _random_parts(obj)})
        self._patterns = patterns
        chosen = {
            plain: pattern
            for name, _ in (state.all_objects() if patterns.patterns else ())
            if (pattern := patterns.find(name.kind, plain := self._apply_rules(name.name)))
        }
        self._chosen_names = _Replacer(chosen, whole_words=True)

    def translate(self, name: ObjectName) -> ObjectName:
        """Returns the stable name of an object."""
        return ObjectName(
            name.kind, self._stable_name("Namespace", name.namespace), self._stable_name(name.kind, name.name)
        )

    def replace_in(self, text: str) -> str:
        """Replaces the names in a string, such as the value of a label, by stable names."""
        return self._chosen_names(self._random_parts(text))

    def _stable_name(self, kind: str, name: str) -> str:
        plain = self._apply_rules(name)
        return plain and (self._patterns.find(kind, plain) or plain)

    def _apply_rules(self, name: str) -> str:
        return self._random_parts(mask_times(ADDRESS.sub("*", UID.sub("*", name)), "*"))


def _random_parts(obj: Object) -> Iterator[str]:
    metadata = obj["metadata"]
    if base := metadata.get("generateName", "")[:MAX_GENERATED_BASE]:
        suffix = metadata["name"].removeprefix(base)
        if _SUFFIX.fullmatch(suffix):  # the pods of a StatefulSet have a generateName, but fixed names
            yield suffix
    for label in HASH_LABELS:
        value = (metadata.get("labels") or {}).get(label, "").rpartition("-")[2]
        if len(value) >= RANDOM_CHARS:
            yield value


class _Replacer:
    """Replaces several substrings in one pass, the longest first."""

    def __init__(self, replacements: Mapping[str, str], *, whole_words: bool = False) -> None:
        self._replacements = replacements
        choices = "|".join(map(re.escape, sorted(replacements, key=len, reverse=True)))
        self._pattern = re.compile(rf"(?<![a-z0-9])(?:{choices})(?![a-z0-9])" if whole_words else choices)

    def __call__(self, text: str) -> str:
        return self._pattern.sub(lambda match: self._replacements[match[0]], text) if self._replacements else text
