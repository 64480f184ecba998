"""Reports of load tests as text, JSON, CSV, HTML and PNG; conditions for --fail-if."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from kvcluster.bench import Host, Plan, Result, ServerProcess, Violation, WatchResult, build_result
from kvcluster.bench.interruptions import Cause, Interruption
from kvcluster.bench.measurements import HEALTHY_EVENTS, SLOW_EVENTS, WRITES, ScenarioResult, Series, TimelineRow
from kvcluster.bench.metrics import FailConditionError
from kvcluster.bench.recorder import Recorder
from kvcluster.bench.report import build_csv, build_html, build_text, draw_png, encode_json, parse_condition, read_runs
from kvcluster.bench.report.plots import plot_throughput
from kvcluster.bench.result import WorkerResult
from kvcluster.errors import ConfigError

IDLE_WORKER = WorkerResult(recording=Recorder().recording(), unit="puts", begun_s=0.0, finished_s=1.0)


def make_result(*, workload: str = "put", slowness: int = 1, errors: int = 0, interrupted: str | None = None) -> Result:
    """The result of three seconds with 1,000 operations each, which take 1 to 1000 µs times `slowness`."""
    times_s = iter(range(10))
    recorder = Recorder(lambda: next(times_s))
    for _ in range(3):
        for latency_us in range(1, 1001):
            recorder.counts[latency_us * slowness] += 1
        recorder.tick()
    for _ in range(errors):
        recorder.fail("etcdserver: too many requests (code 8)")
    worker = WorkerResult(
        recording=recorder.recording(), unit="puts", begun_s=10.0, finished_s=13.0, cpu_s=1.5, cpu_share=0.5 * slowness,
        waited_share=0.05, longest_delay_s=0.25,
    )  # fmt: skip
    return build_result(
        Plan(workload=workload, total=3000),
        [worker],
        servers=[ServerProcess(pid=42, cpu_s=0.03, rss_mb=1234.5)],
        interruption=Interruption(interrupted, Cause.SERVER) if interrupted else None,
        host=Host(system="Linux", cpus=2, python="3.11.7", load=[0.5, 7.25]),
        server_version="3.5.1",
    )


def test_json_has_the_documented_fields():
    result = json.loads(encode_json(make_result()))
    assert result["workload"] == "put" and result["unit"] == "puts"
    assert result["throughput"] == 1000 and result["duration_s"] == 3 and result["errors"] == 0
    assert {"p50", "p90", "p99", "p99.9", "max"} <= set(result["latency_ms"])
    assert result["latency_ms"]["p50"] == pytest.approx(0.5, rel=0.01)
    assert result["servers"][0]["cpu_us_per_op"] == 10


def test_a_result_is_read_back_from_its_file(tmp_path: Path):
    result = replace(make_result(errors=1), watch=WatchResult(lost=1, first_violation=Violation(kind="lost")))
    (tmp_path / "result.json").write_text(encode_json(result))
    assert read_runs(tmp_path / "result.json") == [result]


def test_reports_show_the_first_violation():
    violation = Violation(kind="wrong", watcher="7", key="bench/1", revision=12, detail="the value differs")
    result = replace(make_result(), watch=WatchResult(wrong=1, lost=2, first_violation=violation))
    for report in (build_text(result), build_html(result)):
        assert "guarantees of a watch: 2 lost, 1 wrong." in report
        assert "First violation: wrong, watcher 7, key bench/1, revision 12: the value differs." in report


def test_reports_say_why_fewer_events_have_a_latency_than_were_delivered():
    series = {HEALTHY_EVENTS: Series(operations=20), SLOW_EVENTS: Series(operations=10), WRITES: Series(operations=4)}
    result = replace(make_result(), series=series, watch=WatchResult(delivered=40))
    for report in (build_text(result), build_html(result)):
        assert "10 more events have no latency: deletions" in report
    assert "no latency" not in build_text(replace(result, watch=WatchResult(delivered=30)))


def test_text_report():
    text = build_text(make_result(errors=7))
    for line in (
        "  Total:     3.0000 s, 3,000 puts",
        "  Puts/sec:  1,000.0",
        "  Fastest:   0.001 ms",
        "Response time histogram:",
        "  99% in 0.990 ms.",
        "Server 42: 0.03 s of CPU, 10.0 µs per operation, 1,234 MB resident",
        "Server version: 3.5.1",
        "Machine: 2 CPUs, load average 0.5 before and 7.25 after the run, Linux, Python 3.11.7",
        "  Its own longest delay was 250.000 ms, 5% of the time without a free CPU. The latencies include it.",
        "  [7]\tetcdserver: too many requests (code 8)",
    ):
        assert line in text.splitlines(), text


def test_text_report_warns_of_a_saturated_load_generator():
    assert "The generator is saturated" in build_text(make_result(slowness=2))
    assert "saturated" not in build_text(make_result())


def test_text_report_of_an_interrupted_run_begins_with_the_reason():
    text = build_text(make_result(interrupted="http://127.0.0.1:1: connection lost"))
    assert text.startswith("INTERRUPTED: http://127.0.0.1:1: connection lost\n")


def test_reports_of_a_run_without_operations():
    result = build_result(Plan(workload="put"), [], interruption=Interruption("no response for 3 s", Cause.SERVER))
    assert "INTERRUPTED" in build_text(result)
    assert build_csv(result).splitlines()[1:] == ["put,,,,,,,,interrupted: no response for 3 s"]
    assert "<svg" not in build_html(result)


def test_csv_has_a_line_for_each_second():
    lines = build_csv(make_result()).splitlines()
    assert lines[0] == "workload,s,span_s,ops,errors,p50_ms,p99_ms,max_ms,doubts" and len(lines) == 4
    assert lines[1] == "put,0,1,1000,0,0.501,0.991,1.0,"  # the highest latencies in the buckets of 500 and 990 µs


def test_html_report_loads_nothing_and_escapes_text():
    page = build_html(make_result(errors=2, interrupted="<b>gone</b>"))
    assert page.count("<svg") == 3
    assert "&lt;b&gt;gone&lt;/b&gt;" in page and "<b>gone</b>" not in page
    assert "<script" not in page and 'href="http' not in page and 'src="' not in page
    assert "prefers-color-scheme: dark" in page


def test_the_plot_of_the_throughput_has_room_for_the_errors():
    from matplotlib.figure import Figure  # noqa: PLC0415 - only the tests of plots need it

    axes = Figure().subplots()
    plot_throughput(axes, replace(make_result(), timeline=[TimelineRow(s=1, span_s=1, ops=1, errors=5000)]))
    assert axes.get_ylim()[1] > 5000


def test_plots_are_a_png_file(tmp_path: Path):
    draw_png(make_result(), tmp_path / "plots.png")
    assert (tmp_path / "plots.png").read_bytes().startswith(b"\x89PNG\r\n")


def test_generator_that_waits_for_the_cpu_is_saturated():
    """On a busy host it uses little CPU, and yet the server is not the bottleneck."""
    worker = replace(IDLE_WORKER, cpu_s=0.3, cpu_share=0.3, waited_share=0.65, longest_delay_s=0.4)
    generator = build_result(Plan(workload="put"), [worker]).generator
    assert generator.saturated and generator.longest_delay_ms == 400


@pytest.mark.parametrize(
    ("condition", "is_met"),
    [("p99_ms > 0.5", True), ("p99_ms>2", False), ("throughput < 5000", True), ("errors == 0", True),
     ("errors != 0", False), ("p99.9_ms >= 1e3", False), ("rss_mb <= 2000", True)],
)  # fmt: skip
def test_fail_if_condition(condition: str, is_met: bool):
    failure = parse_condition(condition).failure(make_result())
    assert (failure is not None) == is_met


@pytest.mark.parametrize(
    ("metric", "unmeasured", "measured"),
    [
        ("lost", WatchResult(), WatchResult(watchers=1)),
        ("relists", WatchResult(), WatchResult(watchers=1)),
        ("skew_p99_ms", WatchResult(watchers=1), WatchResult(watchers=2)),
        ("not_caught_up", WatchResult(scenario=ScenarioResult()), WatchResult(scenario=ScenarioResult(watchers=1))),
    ],
)
def test_no_condition_passes_on_what_a_watch_test_has_not_measured(
    metric: str, unmeasured: WatchResult, measured: WatchResult
):
    condition, result = parse_condition(f"{metric} > 0"), make_result()
    assert condition.claim(replace(result, watch=measured)).outcome == "passed"
    assert condition.claim(replace(result, watch=unmeasured)).gap == f"{metric} > 0: a run has no {metric}"
    assert "Watch: " in build_text(replace(result, watch=unmeasured))


def test_run_without_operations_passes_no_condition_on_latency():
    assert parse_condition("p99_ms > 1e9").claim(replace(make_result(), operations=0)).outcome == "inconclusive"


@pytest.mark.parametrize(("text", "is_relative"), [("throughput < -10", False), ("throughput < -110%", True)])
def test_conditions_that_are_never_true_are_rejected(text: str, is_relative: bool):
    with pytest.raises(FailConditionError, match="no metric"):
        parse_condition(text, is_relative=is_relative)


@pytest.mark.parametrize("text", ["", "p99_ms", "p99_ms > fast", "speed > 3", "p99_ms >> 3", "1 < p99_ms"])
def test_invalid_fail_if_conditions_are_rejected(text: str):
    with pytest.raises(FailConditionError, match="--fail-if"):
        parse_condition(text)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("{", "not JSON"),
        ("[1]", "not a result"),
        ('{"workload": "put"}', "throughput, .* missing"),
        (None, "No such file"),
    ],
)
def test_invalid_result_files_are_rejected(tmp_path: Path, content: str | None, message: str):
    path = tmp_path / "r.json"
    if content is not None:
        path.write_text(content)
    with pytest.raises(ConfigError, match=message):
        read_runs(path)


def test_the_reports_name_a_claim_without_evidence():
    result = replace(make_result(), plan=Plan(workload="watch"), watch=WatchResult(watchers=1), timeline=[])
    for report in (build_text(result), build_html(result)):
        assert "inconclusive: each watcher gets each of its events" in report


@pytest.mark.parametrize(("conns", "is_reported"), [(2, True), (3, False)])
def test_endpoints_without_a_connection_are_reported(conns: int, is_reported: bool):
    plan = Plan(workload="put", endpoints=["a:1", "b:1", "c:1"], conns=conns, clients=3)
    report = build_text(replace(make_result(), plan=plan))
    assert ("Not all of the 3 endpoints got load" in report) == is_reported
