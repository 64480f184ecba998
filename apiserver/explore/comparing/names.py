"""Stable names: the names of objects with `*` for the parts that differ from run to run, such as "web-*-*".

These parts are the suffix of a generated name, the hash of a pod template, the UID of an object, or a time of the run.
If the operator chooses random names itself, the reference runs show which parts of them vary.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import permutations
from typing import NamedTuple

from apiserver.client import Object
from apiserver.explore.comparing.end_state import POD, EndState
from apiserver.explore.comparing.times import TIME, is_near, parse_time
from apiserver.explore.differences import ObjectName
from apiserver.objects.meta import NAME_ALPHABET
from apiserver.objects.meta.names import MAX_GENERATED_BASE, RANDOM_CHARS

HASH_LABELS = ("pod-template-hash", "controller-revision-hash", "controller.kubernetes.io/hash")
"""The labels with the hash of a pod template. The templates are compared, so their hashes need not be."""
UID = r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
_NAMESPACE, _IP_ADDRESS = ("", "Namespace"), ("networking.k8s.io", "IPAddress")
_SUFFIX = re.compile(f"[{NAME_ALPHABET}]{{{RANDOM_CHARS}}}")
_TOKEN_VOLUME = re.compile(f"kube-api-access-({_SUFFIX.pattern})")
_UID_OR_TIME = re.compile(f"(?P<uid>{UID})|{TIME}")
_SEPARATOR = re.compile(r"([-.:])")

GroupKind = tuple[str, str]


class NamePatterns(NamedTuple):
    """The patterns of an operator's random names, learned from the reference runs.

    Attributes:
        fixed: The kinds and names that occur in all reference runs.
        patterns: The kinds and stable names of the others.
    """

    fixed: frozenset[tuple[GroupKind, str]] = frozenset()
    patterns: Sequence[tuple[GroupKind, str]] = ()

    def find(self, kind: GroupKind, name: str) -> str | None:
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
        runs.append({(name.group_kind, names.translate(name).name) for name, _ in state.all_objects()})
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


def any_of(choices: Iterable[str]) -> str:
    """Returns a pattern that matches the longest of these strings, and nothing if there are none."""
    return "(?:{})".format("|".join(map(re.escape, sorted(sorted(choices), key=len, reverse=True))) or "(?!)")


class StableNames:
    """Translates the names in one run to stable names.

    Attributes:
        random_parts: A pattern for the suffixes of generated names, and for the hashes of pod templates.
        chosen: The stable name for each name that the operator has chosen at random.
    """

    def __init__(self, state: EndState, patterns: NamePatterns) -> None:
        self.random_parts = any_of({part for name, obj in state.all_objects() for part in _random_parts(name, obj)})
        self._parts = re.compile(f"(?P<uid>{UID})|{self.random_parts}")  # a UID may contain one by chance
        self._uids = {obj["metadata"].get("uid") for _, obj in state.all_objects()}
        self._periods = state.periods
        self._patterns = patterns
        self.chosen = {
            name.name: pattern
            for name, _ in (state.all_objects() if patterns.patterns else ())
            if (pattern := patterns.find(name.group_kind, self._apply_rules(name.name)))
        }

    def translate(self, name: ObjectName) -> ObjectName:
        """Returns the stable name of an object."""
        stable = "*" if name.group_kind == _IP_ADDRESS else self._stable_name(name.group_kind, name.name)
        return name._replace(namespace=self._stable_name(_NAMESPACE, name.namespace), name=stable)

    def _stable_name(self, kind: GroupKind, name: str) -> str:
        plain = self._apply_rules(name)
        return plain and (self._patterns.find(kind, plain) or plain)

    def _apply_rules(self, name: str) -> str:
        plain = self._parts.sub(lambda match: match["uid"] or "*", name)
        return _UID_OR_TIME.sub(lambda match: "*" if self._is_incidental(match) else match[0], plain)

    def _is_incidental(self, match: re.Match[str]) -> bool:
        if match["uid"]:
            return match[0] in self._uids
        time_s = parse_time(match[0], self._periods)
        return time_s is not None and is_near(time_s, self._periods)


def _random_parts(name: ObjectName, obj: Object) -> Iterator[str]:
    metadata = obj["metadata"]
    if base := metadata.get("generateName", "")[:MAX_GENERATED_BASE]:
        suffix = metadata["name"].removeprefix(base)
        if _SUFFIX.fullmatch(suffix):  # the pods of a StatefulSet have a generateName, but fixed names
            yield suffix
    for label in HASH_LABELS:
        value = (metadata.get("labels") or {}).get(label, "").rpartition("-")[2]
        if len(value) >= RANDOM_CHARS:
            yield value
    for volume in obj.get("spec", {}).get("volumes") or () if name.group_kind == POD else ():
        if match := _TOKEN_VOLUME.fullmatch(volume.get("name", "")):
            yield match[1]
