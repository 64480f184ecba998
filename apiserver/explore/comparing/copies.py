"""Finds the fields that repeat a random value, such as a password in a URL, or its checksum in an annotation.

A random value cannot be compared with the references. Its copies can be compared with the value itself: an operator that
generates a new password after a crash may leave the old one in another object.
"""

from __future__ import annotations

import base64
import hashlib
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from apiserver.explore.comparing.fields import Branch, Value, walk_values
from apiserver.explore.differences import SECRET, ObjectName
from apiserver.explore.paths import Path

MIN_RANDOM_CHARS = 8
"""The shortest string that counts as a random value, and the length to which a checksum may be cut.

Shorter strings may be equal by chance.
"""
CHECKSUMS = ("md5", "sha1", "sha256", "sha512")


class Location(NamedTuple):
    """The address of a field: the stable name of its object, such as "secret/login", and the path in that object."""

    name: ObjectName
    path: Path


Strings = Mapping[Location, Sequence[Value]]
"""All string values of one state, by the field that holds them."""


class Copy(NamedTuple):
    """Two fields of which `target` repeats the random value of `source`, or its checksum, in every reference.

    For example, the source is a password in a Secret, and the target is a URL with that password. `is_whole` is true if
    the target equals the source, and does not merely contain it.
    """

    source: Location
    target: Location
    is_whole: bool

    def is_broken(self, sources: Sequence[Value], targets: Sequence[Value]) -> bool:
        """Returns whether a run has both fields, but its target does not repeat the value of its source."""
        if not sources or not targets:
            return False
        return not (_all_equal(targets, sources) if self.is_whole else _all_contain(targets, _list_forms(sources)))


def collect_strings(groups: Iterable[tuple[ObjectName, Sequence[Branch]]]) -> Strings:
    """Returns the strings in the trees of these objects."""
    strings = defaultdict(list)
    for name, trees in groups:
        for tree in trees:
            for value in walk_values(tree):
                if value.is_string:
                    strings[Location(name, value.place.path)].append(value)
    return dict(strings)


def find_copies(references: Sequence[Strings]) -> list[Copy]:
    """Returns the fields that repeat a random value of another field in every reference.

    Each such field gets one source. If several fields could be the source, a field of a Secret is preferred.
    """
    random = {}
    for location in sorted(references[0], key=lambda place: (place.name.group_kind != SECRET, place)):
        runs = [reference.get(location, ()) for reference in references]
        if not all(runs) or any(len(value.text) < MIN_RANDOM_CHARS for values in runs for value in values):
            continue
        # Times, addresses and generated names are compared by what they stand for, and can be equal by chance.
        contents = {frozenset(map(_read_random_part, values)) for values in runs}
        if len(contents) == len(runs) > 1:
            random[location] = runs
    copies: dict[Location, Copy] = {}
    for source, runs in random.items():
        if source not in copies and all(len(values) == 1 for values in runs):
            forms = [*map(_list_forms, runs)]
            for target in random:
                if (
                    target != source
                    and target not in copies
                    and all(map(_all_contain, random[target], forms, strict=False))
                ):
                    copies[target] = Copy(source, target, all(map(_all_equal, random[target], runs, strict=False)))
    return list(copies.values())


def _read_random_part(value: Value) -> str:
    return "".join(token.text for token in value.tokens if not token.meaning and token.time_s is None)


def _list_forms(values: Iterable[Value]) -> list[str]:
    """Returns the forms in which another field may repeat these values: as they are, in base64, or as a checksum."""
    forms = []
    for value in values:
        data = value.text.encode(errors="replace")
        forms += [value.text, base64.b64encode(data).decode()]
        forms += [hashlib.new(name, data, usedforsecurity=False).hexdigest()[:MIN_RANDOM_CHARS] for name in CHECKSUMS]
    return forms


def _all_equal(copies: Iterable[Value], values: Iterable[Value]) -> bool:
    return {copy.text for copy in copies} <= {value.text for value in values}


def _all_contain(copies: Iterable[Value], forms: Sequence[str]) -> bool:
    return all(any(form in copy.text for form in forms) for copy in copies)
