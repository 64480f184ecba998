"""The names that the numbered keys of a watch test have in etcd. This module is pure.

    without parts                bench/0000000042            the plan's prefix, and the number of the key
    a part with one prefix       bench/config/3004
    a part with 300 prefixes     bench/services/042/0342     the keys of a part take its prefixes in turn

The number is padded with zeros until the key has `key_size` bytes. The numbers continue from one part to the next.
"""

from __future__ import annotations

from typing import NamedTuple

from kvcluster.bench.model import Model
from kvcluster.bench.plan import Plan


class _Format(NamedTuple):
    """All names of a span begin with `start`, and end with a number of `digits` digits.

    If the span has several `prefixes`, the number of the prefix lies in between, with `prefix_digits` digits.
    """

    keys: range
    start: bytes
    prefixes: int
    prefix_digits: int
    digits: int

    def build_prefix(self, key: int) -> bytes:
        if self.prefixes == 1:
            return self.start
        return b"%s%0*d/" % (self.start, self.prefix_digits, (key - self.keys.start) % self.prefixes)

    def build_name(self, key: int) -> bytes:
        return b"%s%0*d" % (self.build_prefix(key), self.digits, key)


class KeyNames:
    """Translates between numbers and names. It has no table, because a test may have millions of keys and use few."""

    def __init__(self, plan: Plan, model: Model) -> None:
        self._prefix = plan.prefix.encode()
        self._model = model
        self._max_digits = len(str(model.key_count))
        self._formats: dict[str, _Format] = {}
        for span in model.disjoint_spans:
            start = b"%s%s/" % (self._prefix, span.part.encode()) if span.part else self._prefix
            layout = _Format(span.keys, start, span.prefixes, len(str(span.prefixes - 1)), digits=0)
            digits = max(plan.key_size - len(layout.build_prefix(span.first)), len(str(model.key_count - 1)))
            self._formats[span.part] = layout._replace(digits=digits)

    def build_name(self, key: int) -> bytes:
        return self._formats[self._model.find_span(key).part].build_name(key)

    def find_number(self, name: bytes) -> int | None:
        """Returns the number of a key, or None if the test has no key with this name."""
        part = name.removeprefix(self._prefix).partition(b"/")[0] if self._model.parts else b""
        layout = self._formats.get(part.decode(errors="replace"))
        if layout is None:
            return None
        # The zeros may be far more digits than `int` accepts.
        digits = name[-min(layout.digits, self._max_digits) :]
        if digits.isdigit() and (key := int(digits)) in layout.keys and layout.build_name(key) == name:
            return key
        return None

    def find_prefix(self, part: str, key: int) -> bytes:
        """Returns the prefix of a part that has this key. For the part "", it is the prefix of the whole test."""
        return self._formats[part].build_prefix(key) if part else self._prefix

    def find_bounds(self) -> tuple[bytes, bytes]:
        """Returns the first and the last name in the order of etcd."""
        spans = self._model.disjoint_spans
        first = min(self.build_name(span.first) for span in spans)
        last = max(self.build_name(span.select(span.prefixes - 1)[-1]) for span in spans)
        return first, last
