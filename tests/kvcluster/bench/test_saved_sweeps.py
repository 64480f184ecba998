"""`bench compare` with the files of two sweeps, and the heading of a sweep."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from kvcluster.bench import Plan, Result, Sweep, run_sweep
from kvcluster.bench.report import SweepReport, build_sweep_text, encode_json, read_sweep
from kvcluster.cli.bench_compare import compare_command
from tests.kvcluster.bench.sweep_results import make_result

WATCH = Plan(workload="watch", streams=5, watch_per_stream=20, conns=2)


def sweep_server(capacity: int, plan: Plan = WATCH, **settings) -> SweepReport:
    async def run(step_plan: Plan) -> Result:
        return make_result(step_plan, p99_ms=5 if step_plan.rate <= capacity else 500)

    sweep = Sweep(**settings)
    curve = asyncio.run(run_sweep(plan, sweep, run=run))
    return SweepReport(workload=plan.workload, vary=sweep.vary, slo=sweep.slo, curves=[("etcd", curve)])


def run_compare(directory: Path, a: object, b: object, *flags: str) -> tuple[int, str]:
    paths = [directory / "a.json", directory / "b.json"]
    for path, content in zip(paths, (a, b), strict=True):
        path.write_text(encode_json(content))
    result = CliRunner().invoke(compare_command, [*map(str, paths), *flags], catch_exceptions=False)
    return result.exit_code, result.output


@pytest.mark.parametrize(
    ("settings", "last_line"),
    [
        ({}, "The second knee is 2.00 times the first."),
        ({"maximum": 400}, "No ratio: a knee is only a lower bound."),
        ({"slo": ["p99_ms < 50"]}, "No ratio: the SLOs differ."),
        ({"plan": replace(WATCH, conns=1)}, "No ratio: the workloads differ: conns is 2 and 1."),
    ],
)
def test_both_knees_are_printed(tmp_path: Path, settings: dict, last_line: str):
    code, output = run_compare(tmp_path, sweep_server(200), sweep_server(400, **settings))
    assert code == 0
    assert "etcd: 200 writes/s" in output and "400 writes/s" in output
    assert output.splitlines()[-1] == last_line


def test_a_saved_sweep_is_read_back_as_it_was_written(tmp_path: Path):
    path = tmp_path / "sweep.json"
    path.write_text(encode_json(sweep_server(200, max_steps=2)))
    assert encode_json(read_sweep(path)) == path.read_text()


def test_a_sweep_is_not_compared_with_itself(tmp_path: Path):
    path = tmp_path / "sweep.json"
    path.write_text(encode_json(sweep_server(200)))
    result = CliRunner().invoke(compare_command, [str(path), str(path)], catch_exceptions=False)
    assert result.exit_code == 2 and "both sides are" in result.output


def test_what_cannot_be_compared_is_rejected(tmp_path: Path):
    sweep = sweep_server(200)
    for other, flags, message in [
        (sweep, ["--fail-if", "errors > 0"], "for two sweeps, leave these flags out"),
        (sweep.results()[0], [], "can only be compared with the file of another sweep"),
        ({**sweep.to_json(), "curves": [{"name": "etcd"}]}, [], "curves[0].sweep is missing"),
    ]:
        code, output = run_compare(tmp_path, sweep, other, *flags)
        assert code == 2 and message in output


@pytest.mark.parametrize(
    ("plan", "vary", "phrase"),
    [
        (WATCH, "rate", "5 streams, 2 connections"),
        (WATCH, "watchers", "20 watchers per stream, 2 connections"),
        (Plan(workload="put", conns=4), "rate", "4 connections"),
        (Plan(workload="kube-watch", informers=10, watches_per_conn=5), "rate", "10 streams, 2 connections"),
        (Plan(workload="kube-watch", watches_per_conn=5), "watchers", "5 streams per connection"),
    ],
)
def test_the_heading_names_the_connections_and_streams(plan: Plan, vary: str, phrase: str):
    heading = build_sweep_text(sweep_server(200, plan, vary=vary, max_steps=1)).splitlines()[0]
    assert phrase in heading
