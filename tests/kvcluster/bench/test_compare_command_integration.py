"""`kvcluster bench compare`: verdicts, the gate for CI, and the HTML page."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from kvcluster import cli
from kvcluster.bench import Plan, build_result
from kvcluster.bench.report import encode_json, read_sides
from kvcluster.errors import ConfigError
from tests.kvcluster.cli.conftest import Output

Runs = list[dict[str, Any]]
Compare = Callable[..., Output]


def make_runs(*throughputs: float, plan: Plan = Plan(workload="put"), **fields: Any) -> Runs:
    base = {**build_result(plan, []).to_json(), "operations": 100, "latency_ms": {"max": 1}}
    return [{**base, "throughput": throughput, **fields} for throughput in throughputs]


BASELINE = make_runs(950, 1000, 1050)


@pytest.fixture
def compare(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Compare:
    """Compares the baseline, as a directory of results, with other runs, as the file that --runs writes."""
    monkeypatch.chdir(tmp_path)
    Path("before").mkdir()
    for number, result in enumerate(BASELINE):
        Path(f"before/{number}.json").write_text(encode_json(result))

    def run(runs: Runs, *flags: str) -> Output:
        Path("after.json").write_text(encode_json(runs))
        with pytest.raises(SystemExit) as exit:
            cli.run(["bench", "compare", "before", "after.json", *flags])
        return Output(int(exit.value.code or 0), *capsys.readouterr())

    return run


@pytest.mark.parametrize(
    ("throughputs", "row"),
    [
        ((1100, 1200, 1250), "1,000 (950 – 1,050) 1,200 (1,100 – 1,250) 1.20 better"),
        ((1000, 1200, 1250), "1,000 (950 – 1,050) 1,200 (1,000 – 1,250) 1.20 same"),
        ((500, 500), "1,000 (950 – 1,050) 500 0.50 worse"),
    ],
)
def test_a_difference_counts_only_beyond_the_spread(compare: Compare, throughputs: tuple[int, ...], row: str):
    output = compare(make_runs(*throughputs))
    header, first, *_ = (" ".join(line.split()) for line in output.out.splitlines())
    assert (output.code, header, first) == (0, "metric before after.json ratio", f"throughput (/s) {row}")


BUSY = {"system": "", "python": "", "load": [0, 0], "cpus": 2, "usable_cpus": 2, "idle_cores": 0, "other_cores": 1}


@pytest.mark.parametrize(
    ("throughput", "fields", "doubt"),
    [
        (2000, {"host": BUSY}, "the host is busy"),
        (500, {"host": BUSY}, "the host is busy"),
        (2000, {"generator": {"saturated": True, "cpu_share": 1.0}}, "the generator is saturated"),
    ],
)
def test_a_gate_on_doubtful_runs_is_inconclusive(compare: Compare, throughput: int, fields: Any, doubt: str):
    runs = make_runs(throughput) + make_runs(throughput, **fields)
    output = compare(runs, "--fail-if", "throughput < -10%", "--html", "page.html")
    assert output.code == 3 and output.err.startswith("kvcluster: inconclusive: ") and doubt in output.err
    for report in (output.out, Path("page.html").read_text()):
        assert f"Doubtful: after.json: {doubt} in 1 of 2 runs." in report
        assert not any(word in report for word in ("better", "worse", "Passed", "Failed"))
        assert ("Spread it over more" in report) == ("saturated" in doubt)  # these runs have a single client


@pytest.mark.parametrize(
    ("runs", "condition"),
    [
        (make_runs(999, 999, host=BUSY, errors=1), "errors > 0"),
        (make_runs(999, host=BUSY) + make_runs(5), "throughput < 10"),
    ],
)
def test_doubts_excuse_no_fault_and_no_other_run(compare: Compare, runs: Runs, condition: str):
    assert compare(runs, "--fail-if", "throughput < -10%", "--fail-if", condition).code == 1


@pytest.mark.parametrize(
    ("runs", "condition", "code", "message"),
    [
        (make_runs(900, 900), "throughput < -10%", 0, ""),
        (make_runs(900, 900, plan=Plan(workload="put", yes=True)), "throughput < -10%", 0, ""),
        (make_runs(800, 800), "throughput < -10%", 1, "the median changed by -20.0%, from 1,000 to 800\n"),
        (make_runs(800, 800, 990), "throughput < -10 %", 1, "the spreads overlap"),
        (make_runs(1300, 1300), "throughput > +25%", 1, "+30.0%"),
        (make_runs(999, 999, errors=3), "errors > 10%", 1, "the median changed from 0 to 3"),
        (make_runs(999, 999) + make_runs(999, errors=3), "errors > 0", 1, "it is 3 in a run of after.json"),
        (
            make_runs(999, 999, watch={"lost": 3}),
            "throughput < -10%",
            1,
            "in a run of after.json: events that break a guarantee: 3",
        ),
        (make_runs(999, 999), "lost > 0", 3, "a run has no lost"),
        (make_runs(500, 500), "throughput < -10", 2, "for a change, write 'throughput < -10%'"),
        (make_runs(500, 500), "speed < -10%", 2, "unknown metric 'speed'"),
    ],
)
def test_gate(compare: Compare, runs: Runs, condition: str, code: int, message: str):
    output = compare(runs, "--fail-if", condition)
    assert output.code == code and message in output.err and len(output.err.splitlines()) == bool(code)


def test_a_gate_on_the_latency_does_not_pass_if_requests_have_failed(compare: Compare):
    """Requests that a hanging server leaves unanswered are errors, and are missing from the latencies."""
    runs = [{**run, "errors": 4} for run in make_runs(2000, 2000)]
    output = compare(runs, "--fail-if", "max_ms > 1000")
    assert output.code == 3 and "some operations failed and have no latency" in output.err


@pytest.mark.parametrize(
    ("runs", "reason"),
    [
        (make_runs(2000), "there is only one run in after.json"),
        (make_runs(2000, 2000, plan=Plan(workload="range")), "the workloads differ: put and range"),
        (make_runs(2000, 2000, plan=Plan(workload="put", val_size=8)), "the workloads differ: val_size is 256 and 8"),
        (make_runs(2000, 2000, interrupted="connection lost"), "a run of after.json was interrupted"),
        (make_runs(2000, 2000, 0), "a run of after.json completed no operation"),
    ],
)
def test_no_verdict(compare: Compare, runs: Runs, reason: str):
    output = compare(runs, "--fail-if", "throughput < -10%", "--html", "page.html")
    assert output.code == 2 and reason in output.err
    for report in (output.out, Path("page.html").read_text()):
        assert f"No verdict: {reason}" in report
        assert not any(word in report for word in ("better", "worse", "same", "Passed"))


def test_another_server_with_the_same_load_gets_a_verdict(compare: Compare):
    plan = Plan(workload="put", endpoints=["https://other:2379"], ca_file="ca.crt", seed=2, server_pids=[1])
    assert compare(make_runs(999, 999, plan=plan), "--fail-if", "throughput < -10%").code == 0


@pytest.mark.parametrize("result", ["after.json", "before/0.json"])
def test_the_page_never_replaces_a_result(compare: Compare, result: str):
    output = compare(BASELINE, "--html", result)
    assert output.code == 2 and "could overwrite a result" in output.err
    assert "<html" not in Path(result).read_text()


def test_the_page_is_written_even_if_the_gate_fails(compare: Compare):
    runs = make_runs(500, 510, server_version="<script>")
    assert compare(runs, "--fail-if", "throughput < -10%", "--fail-if", "errors > 0", "--html", "page.html").code == 1
    page = Path("page.html").read_text()
    assert "Failed: throughput &lt; -10%" in page and "Passed: errors &gt; 0" in page and "<b>worse</b>" in page
    assert "<circle" in page and "<script" not in page


@pytest.mark.parametrize(
    ("runs", "message"),
    [
        (make_runs(999, 999, started_at="noon"), "the run of noon is twice in after.json"),
        (make_runs(999, 998, version=3), "its version is 3, and this kvcluster reads the version 2"),
        (make_runs(999, float("nan")), "throughput must be a finite number, not nan"),
        (make_runs(999, 998, latency_ms={"p99": float("inf")}), "latency_ms.p99 must be a finite number, not inf"),
        (make_runs(999, 998, errors="none"), "errors must be a finite number, not 'none'"),
        (make_runs(999, 998, histogram="???"), "not an encoded histogram"),
    ],
)
def test_invalid_runs_are_rejected(compare: Compare, runs: Runs, message: str):
    output = compare(runs, "--fail-if", "throughput < -10%")
    assert (output.code, output.out) == (2, "") and message in output.err and len(output.err.splitlines()) == 1


def test_a_run_is_not_compared_with_itself(tmp_path: Path):
    for name in ("result.json", "copy.json"):
        (tmp_path / name).write_text(encode_json(make_runs(999, 998, started_at="noon")))
    with pytest.raises(ConfigError, match="both sides are"):
        read_sides(tmp_path / "result.json", tmp_path / "../" / tmp_path.name / "result.json")
    with pytest.raises(ConfigError, match=r"the run of noon is in both result\.json and copy\.json"):
        read_sides(tmp_path / "result.json", tmp_path / "copy.json")
