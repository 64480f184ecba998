"""Relates the clocks of several hosts to one reference clock. It is pure.

The latency of an event is the difference between two clocks: that of its writer and that of its watcher. So each worker
asks for the reference time before a run. That time was read between the request and the response, which bounds the offset
whatever the delays of the network are (Cristian's algorithm).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple


class ClockSample(NamedTuple):
    """A reading of the reference clock, between two readings of the local clock."""

    sent_ns: int
    reference_ns: int
    received_ns: int


class ClockOffset(NamedTuple):
    """Adding `offset_ns` to the local clock gives the reference time, to within `uncertainty_ns`."""

    offset_ns: int = 0
    uncertainty_ns: int = 0

    def contradicts(self, other: ClockOffset) -> bool:
        """Returns whether a clock must have jumped or drifted between the two estimates."""
        return abs(self.offset_ns - other.offset_ns) > self.uncertainty_ns + other.uncertainty_ns


SAME_CLOCK = ClockOffset()
"""The offset between the processes of one host."""


def estimate_offset(samples: Sequence[ClockSample]) -> ClockOffset:
    """Estimates the offset of the local clock from the fastest of one or more round trips."""
    fastest = min(samples, key=lambda sample: abs(sample.received_ns - sample.sent_ns))
    lowest_ns = fastest.reference_ns - fastest.received_ns
    highest_ns = fastest.reference_ns - fastest.sent_ns
    offset_ns = (lowest_ns + highest_ns) // 2
    if lowest_ns <= 0 <= highest_ns:
        offset_ns = 0  # the clocks may well be synchronized, and a correction would only add the error of the estimate
    return ClockOffset(offset_ns, max(abs(offset_ns - lowest_ns), abs(highest_ns - offset_ns)))


def find_uncertainty_ns(offsets: Iterable[ClockOffset]) -> int:
    """Returns how far any two of these clocks may differ after their correction."""
    uncertainties_ns = sorted(offset.uncertainty_ns for offset in offsets)
    return sum(uncertainties_ns[-2:])
