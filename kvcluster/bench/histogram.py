"""A histogram of latencies that can be merged with others, and stored in a result file.

The histogram is a DDSketch (package `ddsketch`). Its buckets grow exponentially, so a latency of 1 ms and a latency of 10 s
are known with the same relative error. Merging two histograms adds the counts of their buckets, and adds no error.
"""

from __future__ import annotations

import base64
import math
import zlib
from collections.abc import Iterator

from ddsketch import DDSketch
from ddsketch.pb import ddsketch_pb2
from ddsketch.pb.proto import DDSketchProto, KeyMappingProto
from google.protobuf.message import DecodeError

RELATIVE_ERROR = 0.0005
"""The largest error of a bucket: 0.05 %, far below the noise of a run. Half of this error needs twice as many buckets."""


class Histogram:
    """Counts latencies in whole microseconds."""

    def __init__(self) -> None:
        self._sketch = DDSketch(relative_accuracy=RELATIVE_ERROR)

    @property
    def count(self) -> int:
        """The number of latencies."""
        return round(self._sketch.count)

    def add(self, latency_us: int, count: int = 1) -> None:
        """Counts `count` operations with this latency, which must be at least 1 µs."""
        self._sketch.add(latency_us, count)

    def merge(self, other: Histogram) -> None:
        """Adds all latencies of another histogram to this one."""
        self._sketch.merge(other._sketch)

    def percentile_us(self, percent: float) -> int:
        """Returns the lowest latency that `percent` of all latencies do not exceed, or 0 if the histogram is empty.

        The percentile 0 is the minimum, and the percentile 100 is the maximum.
        """
        if self.count == 0:
            return 0
        # The nearest rank, from 1. Without `round`, 99.9 % of 1,000 would be 999.0000000000001, and so the rank 1,000.
        rank = max(math.ceil(round(self.count * percent / 100, 6)), 1)
        # DDSketch rounds `quantile * (count - 1)` down to an index, so its p99 of ten latencies is not the slowest one.
        # Ask for the quantile halfway between the wanted index and the next one.
        if rank == self.count:
            quantile = 1.0
        else:
            quantile = (rank - 0.5) / (self.count - 1)
        return round(self._sketch.get_quantile_value(quantile))

    def buckets(self) -> Iterator[tuple[int, int]]:
        """Yields (latency in µs, count) for each bucket that is not empty, from the fastest to the slowest."""
        message = DDSketchProto.to_proto(self._sketch)
        mapping = KeyMappingProto.from_proto(message.mapping)
        store = message.positiveValues
        for index, count in enumerate(store.contiguousBinCounts, start=store.contiguousBinIndexOffset):
            if count:
                yield round(mapping.value(index)), round(count)

    def encode(self) -> str:
        """Returns DDSketch's protobuf message, compressed with zlib, in base64."""
        message = DDSketchProto.to_proto(self._sketch).SerializeToString()
        return base64.b64encode(zlib.compress(message)).decode("ascii")

    @classmethod
    def decode(cls, encoded: str) -> Histogram:
        """Decodes the string of `encode`. Raises ValueError for invalid data."""
        histogram = cls()
        try:
            message = ddsketch_pb2.DDSketch.FromString(zlib.decompress(base64.b64decode(encoded)))
            histogram._sketch.merge(DDSketchProto.from_proto(message))
        except (ValueError, IndexError, OverflowError, zlib.error, DecodeError) as error:
            raise ValueError(f"not an encoded histogram: {error}") from error
        return histogram
