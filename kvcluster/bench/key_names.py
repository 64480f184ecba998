"""The names that the numbered keys of a watch test have in etcd. This module is pure.

    without parts                bench/0000000042            the plan's prefix, and the number of the key
    a part with one prefix       bench/config/3004
    a part with 300 prefixes     bench/services/042/0342     the keys of a part take its prefixes in turn

The number is padded with zeros until the key has `key_size` bytes. The numbers continue from one part to the next.
"""

from __future__ import annotations

from typing import NamedTuple

from kvcluster.bench.model import Model, Span
from kvcluster.bench.plan import Plan


class _Format(NamedTuple):
    """All names of a span begin with `start`, and end with a number of `digits` digits."""

    span: Span
    start: bytes
    digits: int

    def build_prefix(self, key: int) -> bytes:
        if self.span.prefixes == 1:
            return self.start
        return self.start + b"%0*d/" % (len(str(self.span.prefixes - 1)), (key - self.span.first) % self.span.prefixes)


class KeyNames:
    """Translates between numbers and names. It has no table, because a test may have millions of keys and use few."""

    def __init__(self, plan: Plan, model: Model) -> None:
        self._prefix = plan.prefix.encode()
        self._model = model
        self._formats: dict[str, _Format] = {}
        for span in model.disjoint_spans:
            start = b"%s%s/" % (self._prefix, span.part.encode()) if span.part else self._prefix
            layout = _Format(span, start, digits=0)
            digits = max(plan.key_size - len(layout.build_prefix(span.first)), len(str(model.key_count - 1)))
            self._formats[span.part] = layout._replace(digits=digits)

    def build_name(self, key: int) -> bytes:
        layout = self._formats[self._model.find_span(key).part]
        return b"%s%0*d" % (layout.build_prefix(key), layout.digits, key)

    def find_number(self, name: bytes) -> int | None:
        """Returns the number of a key, or None if the test has no key with this name."""
        part = name.removeprefix(self._prefix).partition(b"/")[0] if self._model.parts else b""
        layout = self._formats.get(part.decode(errors="replace"))
        if layout is None:
            return None
        # The zeros may be far more digits than `int` accepts.
        digits = name[-min(layout.digits, len(str(self._model.key_count))) :]
        if digits.isdigit() and int(digits) in layout.span.keys and self.build_name(int(digits)) == name:
            return int(digits)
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
