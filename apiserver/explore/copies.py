"""Finds the fields that repeat a random value, such as a password in a URL, or its checksum in an annotation.

A random value cannot be compared with the references. Its copies can be compared with the value itself: an operator that
generates a new password after a crash may leave the old one in another object.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Iterable, Sequence
from itertools import permutations
from typing import NamedTuple

from apiserver.explore.end_state import ObjectName
from apiserver.explore.fields import FlatState
from apiserver.explore.masks import ADDRESS, mask_times

MIN_RANDOM_CHARS = 8
"""Shorter strings may be equal by chance. A checksum may be shortened to this length."""
CHECKSUMS = ("md5", "sha1", "sha256", "sha512")


class Location(NamedTuple):
    """A field of an object."""

    name: ObjectName
    path: str

    def read(self, run: FlatState) -> str:
        """Returns the field's value if it may be a random string; otherwise ""."""
        fields = run.fields(self.name).get(self.path, ())
        value = fields[0].original if len(fields) == 1 else None
        return value if isinstance(value, str) and len(value) >= MIN_RANDOM_CHARS else ""


class Copy(NamedTuple):
    """A field that contains the value of another, or its checksum, in every reference."""

    source: Location
    target: Location

    def is_broken(self, run: FlatState) -> bool:
        """Returns whether both fields exist in a run, but no longer match."""
        value, copy = self.source.read(run), self.target.read(run)
        return bool(value and copy) and not _contains(copy, value)

    def __str__(self) -> str:
        return f"{self.target.name}: {self.target.path} does not match {self.source.path} of {self.source.name}"


def find_copies(references: Sequence[FlatState], names: Iterable[ObjectName]) -> list[Copy]:
    """Returns the copies among the fields of these objects. Each field has at most one source; Secrets are preferred."""
    random = {}
    for name in sorted(names, key=lambda candidate: (candidate.kind != "Secret", candidate)):
        for path in references[0].fields(name):
            values = [Location(name, path).read(reference) for reference in references]
            if all(values) and len(set(values)) == len(values) > 1:
                random[Location(name, path)] = values
    copies: dict[Location, Copy] = {}
    for source, target in permutations(random, 2):
        first = random[source][0]
        is_free = source not in copies and target not in copies
        is_original = mask_times(first) == first and not ADDRESS.fullmatch(first)  # times can be equal by chance
        if is_free and is_original and all(map(_contains, random[target], random[source])):
            copies[target] = Copy(source, target)
    return list(copies.values())


def _contains(copy: str, value: str) -> bool:
    data = value.encode(errors="replace")
    checksums = (
        hashlib.new(algorithm, data, usedforsecurity=False).hexdigest()[:MIN_RANDOM_CHARS] for algorithm in CHECKSUMS
    )
    return any(form in copy for form in (value, base64.b64encode(data).decode(), *checksums))
