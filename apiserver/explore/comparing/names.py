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
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.comparing.times import TIME, is_near, parse_time
from apiserver.explore.differences import POD, ObjectName
from apiserver.objects.meta import NAME_ALPHABET
from apiserver.objects.meta.values.names import MAX_GENERATED_BASE, RANDOM_CHARS

HASH_LABELS = frozenset(["pod-template-hash", "controller-revision-hash", "controller.kubernetes.io/hash"])
"""The labels whose value is the hash of a pod template.

The templates themselves are compared, so their hashes need not be.
"""
UID = r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
DIGIT = re.compile(r"\d")
"""A quick test before the slower search for UIDs, addresses and times, which all contain a digit."""
_UID = re.compile(UID)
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
        patterns: The kind and the pattern of each name that varies, such as "backup-*".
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
    """Finds the names that the operator chooses at random, and returns their patterns.

    A name that one reference lacks is paired with the most similar name that this reference has instead. For example,
    "backup-a1" and "backup-x9" give the pattern "backup-*".
    """
    if len(references) == 1:
        return NamePatterns()
    kinds = {name.group_kind for state in references for name in state.written}
    runs = []
    for state in references:
        names = StableNames(state, NamePatterns())
        candidates = [name for name, _ in state.all_objects() if name.group_kind in kinds]
        runs.append({(name.group_kind, names.translate(name).name) for name in candidates})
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


def find_occurrences(text: str, words: Iterable[str]) -> Iterator[tuple[int, int]]:
    """Yields the start and the end of each occurrence of the words in a text.

    It uses no regex, because each run has other words, and would have to compile another regex.
    """
    for word in filter(text.__contains__, words):
        start = text.find(word)
        while start >= 0:
            yield start, start + len(word)
            start = text.find(word, start + 1)


class StableNames:
    """Translates the names in one run to stable names, such as "web-5d8f7c9b6-x7k2p" to "web-*-*".

    Attributes:
        by_uid: The name of the object with each UID, including the deleted objects.
        chosen: The stable name for each name that the operator has chosen at random.
    """

    def __init__(self, state: EndState, patterns: NamePatterns) -> None:
        self.by_uid: dict[str, ObjectName] = {}
        self.chosen: dict[str, str] = {}
        self._periods = state.periods
        self._patterns = patterns
        self._parts: set[str] = set()
        self._translated: dict[ObjectName, ObjectName] = {}
        self._plain: dict[str, str] = {}
        for name, obj in state.all_objects():
            metadata = obj["metadata"]
            self.by_uid[metadata.get("uid")] = name
            if (
                "generateName" in metadata
                or name.kind == "Pod"
                or not HASH_LABELS.isdisjoint(metadata.get("labels") or ())
            ):
                self._parts.update(_random_parts(name, obj))
        if kinds := {kind for kind, _ in patterns.patterns}:
            for name, _ in state.all_objects():
                if name.group_kind in kinds and (
                    pattern := patterns.find(name.group_kind, self._apply_rules(name.name))
                ):
                    self.chosen[name.name] = pattern

    def translate(self, name: ObjectName) -> ObjectName:
        """Returns the stable name of an object."""
        if name not in self._translated:
            stable = "*" if name.group_kind == _IP_ADDRESS else self._stable_name(name.group_kind, name.name)
            namespace = self._stable_name(_NAMESPACE, name.namespace)
            self._translated[name] = ObjectName(name.kind, namespace, stable, name.group)
        return self._translated[name]

    def find_random_parts(self, text: str) -> list[tuple[int, int]]:
        """Returns the start and the end of each suffix of a generated name, and of each hash of a pod template."""
        spans = list(find_occurrences(text, self._parts))
        if not spans:
            return []
        uids = [match.span() for match in _UID.finditer(text)]  # a UID may contain a random part by chance
        parts = []
        position = 0
        for start, end in sorted(spans + uids, key=lambda span: (span[0], -span[1])):
            if start >= position:
                position = end
                if (start, end) not in uids:
                    parts.append((start, end))
        return parts

    def _stable_name(self, kind: GroupKind, name: str) -> str:
        plain = self._apply_rules(name)
        if plain and self._patterns.patterns:
            return self._patterns.find(kind, plain) or plain
        return plain

    def _apply_rules(self, name: str) -> str:
        if name not in self._plain:
            plain = name
            for start, end in reversed(self.find_random_parts(name)):
                plain = f"{plain[:start]}*{plain[end:]}"
            if DIGIT.search(plain):
                plain = _UID_OR_TIME.sub(lambda match: "*" if self._is_incidental(match) else match[0], plain)
            self._plain[name] = plain
        return self._plain[name]

    def _is_incidental(self, match: re.Match[str]) -> bool:
        if match["uid"]:
            return match[0] in self.by_uid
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
