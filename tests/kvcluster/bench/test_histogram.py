"""The histogram of latencies: its precision, merging, and its encoding."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvcluster.bench.histogram import Histogram


def make_histogram(latencies_us) -> Histogram:
    histogram = Histogram()
    for latency_us in latencies_us:
        histogram.add(latency_us)
    return histogram


@given(st.integers(1, 60_000_000))
def test_a_latency_is_known_to_three_digits(latency_us: int):
    assert make_histogram([latency_us]).percentile_us(50) == pytest.approx(latency_us, rel=0.001)


@pytest.mark.parametrize(("percent", "expected_us"), [(0, 1), (10, 1), (11, 2), (50, 5), (90, 9), (99, 10), (100, 10)])
def test_percentiles_have_the_nearest_rank(percent: float, expected_us: int):
    assert make_histogram(range(1, 11)).percentile_us(percent) == expected_us


def test_one_slow_operation_in_a_thousand_is_above_p99_9():
    histogram = make_histogram([5] * 999 + [900])
    assert (histogram.percentile_us(99.9), histogram.percentile_us(99.99)) == (5, 900)


@pytest.mark.integration
def test_merging_encoded_histograms_adds_no_error():
    parts = [[], [7, 7, 5_000_000], [], [1, 7, 40_000]]
    merged = Histogram()
    for part in parts:
        merged.merge(Histogram.decode(make_histogram(part).encode()))
    assert list(merged.buckets()) == list(make_histogram(sum(parts, [])).buckets())
    assert merged.count == 6


@pytest.mark.parametrize("encoded", ["", "no base64", "AAAA", "eJz7DwABAAEA", "eJwDAAAAAAE="])
def test_invalid_data_is_rejected(encoded: str):
    with pytest.raises(ValueError, match="not an encoded histogram"):
        Histogram.decode(encoded)
