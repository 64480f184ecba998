"""What could falsify the numbers of a run is corrected or reported: clocks, CPU quotas, and events that never arrived."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvcluster.bench import Plan, Result, build_result
from kvcluster.bench.clocks import ClockOffset, ClockSample, estimate_offset
from kvcluster.bench.host.cpu_quota import QuotaMeter
from kvcluster.bench.measurements import HEALTHY_EVENTS, WRITES, ServerMetrics, ServerSample, WatchResult
from kvcluster.bench.recorder import Recorder
from kvcluster.bench.report import build_text, parse_condition, plots
from kvcluster.bench.result import WorkerResult

DELAYS_NS = st.integers(0, 10**9)


def make_result(latency_s: float = 0.002, **fields) -> Result:
    recorder = Recorder(lambda: 0)
    recorder.series(HEALTHY_EVENTS).record(latency_s)
    recorder.series(WRITES).record(0.001)
    worker = WorkerResult(recording=recorder.recording(), unit="events", begun_s=0, finished_s=1, **fields)
    return build_result(Plan(workload="put"), [worker, worker])


@given(st.integers(-(10**12), 10**12), st.lists(st.tuples(DELAYS_NS, DELAYS_NS), min_size=1))
def test_the_true_offset_is_within_the_uncertainty(true_ns: int, delays_ns: list[tuple[int, int]]):
    offset = estimate_offset([ClockSample(0, there + true_ns, there + back) for there, back in delays_ns])
    assert abs(offset.offset_ns - true_ns) <= offset.uncertainty_ns <= min(map(sum, delays_ns))


@pytest.mark.parametrize(("latency_s", "outcome"), [(-0.0019, "passed"), (-0.0021, "inconclusive")])
def test_a_latency_that_is_negative_beyond_the_uncertainty_passes_no_gate(latency_s: float, outcome: str):
    result = make_result(latency_s, clock_offset=ClockOffset(uncertainty_ns=1_000_000))
    assert parse_condition("p99_ms > 10").claim(result).outcome == outcome


@pytest.mark.parametrize("throttled", [0, 3])
@pytest.mark.parametrize(
    ("membership", "directory", "files"),
    [
        ("0::/pod/container", "pod", {"cpu.max": "50000 100000"}),
        ("1:cpu,cpuacct:/docker/id", "cpu", {"cpu.cfs_quota_us": "50000", "cpu.cfs_period_us": "100000"}),
    ],
)
def test_a_quota_is_named_and_throttling_is_a_doubt(tmp_path: Path, membership, directory, files, throttled):
    (tmp_path / "proc/1").mkdir(parents=True)
    (tmp_path / "proc/1/cgroup").write_text(membership)
    cgroup = tmp_path / "sys/fs/cgroup" / directory
    cgroup.mkdir(parents=True)
    for name, content in {**files, "cpu.stat": "nr_throttled 7"}.items():
        (cgroup / name).write_text(content)
    meter = QuotaMeter([1], tmp_path)
    meter.begin()
    (cgroup / "cpu.stat").write_text(f"nr_throttled {7 + throttled}")
    result = Result.from_json(make_result(cpu_quotas=meter.read()).to_json())
    assert "CPU quota: 0.5 cores" in build_text(result)
    assert result.doubts == (["a CPU quota throttled the run"] if throttled else [])


@pytest.mark.integration
def test_the_picture_has_the_verdict_and_only_what_fits_and_informs(monkeypatch: pytest.MonkeyPatch, tmp_path: Path):
    result = replace(
        make_result(),
        plan=Plan(workload="watch"),
        watch=WatchResult(watchers=2, puts_per_s=20, expected=80, delivered=40, undelivered=40),
        server_metrics=[ServerMetrics(endpoint="a", samples=[ServerSample(s=0, slow_watchers=0)])],
        interrupted="a long error " * 30,
    )
    figures = []
    monkeypatch.setattr(plots, "save_png", lambda figure, path: figures.append(figure))
    plots.draw_png(result, tmp_path)
    (figure,) = figures
    for text in figure.texts:
        assert all(figure.bbox.contains(*corner) for corner in text.get_window_extent().corners())
    assert [line.get_label() for line in figure.axes[2].lines] == ["writes"]
    picture = plots.to_svg(figure)
    assert "FAILED: watch, 2 watchers, 20 writes/s" in picture and "40 undelivered" in picture
    assert "slow watchers" not in picture


@pytest.mark.parametrize(
    ("count", "summary"), [(1, "1 watcher on 1 stream, 1 put,"), (2000, "2,000 watchers on 2,000 streams, 2,000 puts,")]
)
@pytest.mark.parametrize("relists", [0, 1])
def test_a_noun_in_the_report_agrees_with_its_number(count: int, summary: str, relists: int):
    names = (
        "watchers",
        "streams",
        "puts",
        "expected",
        "delivered",
        "compacted",
        "compacted_events",
        "lists",
        "wrong_lists",
    )
    result = make_result()
    watch = WatchResult(relists=relists, **dict.fromkeys(names, count))
    report = build_text(replace(result, watch=watch, generator=replace(result.generator, workers=count)))
    assert summary in report
    assert not re.findall(r"(?<![\d.,])(?<!of )1 [a-z]+[^sm\W]s\b|busiest of 1 ", report)
