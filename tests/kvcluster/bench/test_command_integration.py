"""`kvcluster bench`, run as a process against a real server: result files, progress, exit codes, errors."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import get_args

import pytest

from apiserver import LocalCluster
from kvcluster import AsyncCluster, cli
from kvcluster.bench import Plan, Result, build_result
from kvcluster.bench.plan import WorkloadName
from kvcluster.cli.bench import WORKLOADS
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.cli.conftest import Output, RunInvalid

SMALL = ("--total", "300", "--clients", "4", "--conns", "2", "--warm-up", "0", "--no-progress")


async def run_bench(*arguments: str) -> Output:
    process = await start_bench(*arguments)
    async with asyncio.timeout(WAIT_S):
        out, err = await process.communicate()
    return Output(process.returncode or 0, out.decode(), err.decode())


async def start_bench(*arguments: str) -> asyncio.subprocess.Process:
    return await asyncio.create_subprocess_exec(
        sys.executable, "-m", "kvcluster", "bench", *arguments,
        env={"PATH": os.environ["PATH"], "TERM": "dumb", "COLUMNS": "200"},
        stdout=subprocess.PIPE, stderr=subprocess.PIPE,
    )  # fmt: skip


@pytest.fixture
async def url() -> AsyncIterator[str]:
    async with AsyncCluster(members=1) as cluster:
        yield await cluster.listen()


async def test_a_run_prints_its_results_and_writes_files(url: str, tmp_path: Path):
    files = {kind: tmp_path / f"r.{kind}" for kind in ("json", "csv", "html", "png")}
    flags = [text for kind, path in files.items() for text in (f"--{kind}", str(path))]
    output = await run_bench("put", "--endpoints", url, *SMALL, *flags, "--server-pid", str(os.getpid()))
    assert output.code == 0 and output.err == ""
    for text in ("Puts/sec:", "Latency distribution:", f"Server {os.getpid()}:"):
        assert text in output.out
    result = json.loads(files["json"].read_text())
    assert result["operations"] == 300 and result["plan"]["endpoints"] == [url]
    assert [(server["endpoint"], server["error"]) for server in result["server_metrics"]] == [(url, None)]
    assert files["csv"].read_text().startswith("workload,s,span_s,ops")
    assert "<svg" in files["html"].read_text() and files["png"].read_bytes().startswith(b"\x89PNG")
    (tmp_path / "later.json").write_text(json.dumps({**result, "started_at": "later"}))
    again = await run_bench("compare", str(files["json"]), str(tmp_path / "later.json"))
    assert again.code == 0 and again.out.splitlines()[1].split()[-1] == "1.00" and "No verdict" in again.out


async def test_progress_is_printed_as_lines_without_a_terminal(url: str):
    process = await start_bench("put", "--endpoints", url, "--duration", "600", "--rate", "100")
    assert process.stderr is not None
    async with asyncio.timeout(WAIT_S):
        lines = [(await process.stderr.readline()).decode()]
        while "warming up" in lines[-1]:
            lines.append((await process.stderr.readline()).decode())
        process.send_signal(signal.SIGINT)
        out, _ = await process.communicate()
    assert "done" in lines[-1] and "/s" in lines[-1] and "errors" in lines[-1]
    assert process.returncode == -signal.SIGINT
    assert out.decode().startswith("INTERRUPTED: stopped by the user")


async def test_fail_if_gives_exit_code_1(url: str):
    output = await run_bench("range", "--endpoints", url, *SMALL, "--fail-if", "errors > 0", "--fail-if", "errors == 0")
    assert output.code == 1
    assert output.err == "kvcluster: errors == 0: it is 0\n"


async def test_a_sweep_without_a_sustained_step_does_not_pass(url: str, tmp_path: Path):
    step = ("--start", "200", "--max-steps", "1", "--duration", "0.1", "--warm-up", "0")
    files = ("--csv", str(tmp_path / "steps.csv"), "--json", str(tmp_path / "steps.json"))
    output = await run_bench("sweep", "put", "--endpoints", f"ours={url}", "--slo", "max_ms < 0.001", *step, *files)
    report = json.loads((tmp_path / "steps.json").read_text())
    verdict = report["curves"][0]["limit"]["verdict"]  # a busy host makes the step inconclusive
    assert (output.code, output.err, report["outcome"]) == ({"failed": 1, "inconclusive": 3}[verdict], "", verdict)
    assert (report["slo"], [curve["name"] for curve in report["curves"]]) == (["max_ms < 0.001"], ["ours"])
    assert (tmp_path / "steps.csv").read_text().splitlines()[1].startswith("ours,")


@pytest.mark.parametrize(
    ("is_interrupted", "code", "line"),
    [
        (True, -signal.SIGINT, "The sweep was interrupted: stopped by the user."),
        (False, 3, "is inconclusive: generator saturated."),
    ],
)
def test_a_sweep_that_finds_no_limit_reports_its_finished_steps(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], is_interrupted: bool, code: int, line: str
):
    async def run_step(plan: Plan) -> Result:
        if plan.rate > 100 and is_interrupted:
            signal.raise_signal(signal.SIGINT)
            await asyncio.Event().wait()
        empty = build_result(plan, [])
        return replace(empty, operations=300, generator=replace(empty.generator, saturated=plan.rate > 100))

    monkeypatch.setattr("kvcluster.cli.bench_sweep.run_plan", run_step)
    monkeypatch.setattr("kvcluster.cli.running.exit_now", lambda code: None)  # a busy host may miss the time to stop
    with pytest.raises(SystemExit) as exit:
        cli.run(["bench", "sweep", "put"])
    out = capsys.readouterr().out
    assert exit.value.code == code and "at least 100 requests/s" in out and line in out


async def test_kube_watch_takes_the_server_from_a_kubeconfig():
    async with LocalCluster(nodes=0, controllers=None, scheduler=None) as kube:
        load = ("--informers", "3", "--put-total", "5", "--warm-up", "0", "--namespace", "load", "--no-progress")
        output = await run_bench("kube-watch", "--kubeconfig", str(kube.kubeconfig_path), *load)
        assert output.code == 0 and "15 of 15 events delivered" in output.out
        assert kube.requests.count(verb="watch", resource="configmaps", namespace="load") == 3


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        (("put", "--conns", "0"), "conns must be at least 1, not 0"),
        (("put", "--fail-if", "speed > 3"), "unknown metric 'speed'"),
        (("put", "--json", "/no/such/directory/r.json"), "the directory /no/such/directory does not exist"),
        (("mixed", "--read-ratio", "7"), "read_ratio must be from 0 to 1"),
        (("put", "--runs", "0"), "--runs must be at least 1"),
        (("put", "--json", "."), ". is a directory"),
        (("put", "--json", "r.out", "--csv", "./r.out"), "r.out is given for two formats"),
        (("put", "--cert", "client.crt"), "--cert and --key must be given together"),
        (("put", "--user", "alice"), "--user alice requires a password"),
        (("put", "--password", "secret"), "--password requires --user"),
        (("txn", "--mode", "cas", "--rate", "5"), "mode cas cannot run at a fixed rate"),
        (("sweep", "watch", "--slo", "p99_ms > 100"), "expected an upper limit"),
        (("sweep", "put", "--vary", "watchers"), "the workload put has no watchers"),
        (("sweep", "put", "--start", "50", "--rate", "500"), "--start and --rate both set"),
        (("put", "--endpoints", ","), "endpoints must name at least one server"),
        (("kube-watch",), "name it with --kubeconfig FILE or --endpoints URLS"),
        (("sweep", "kube-watch"), "name it with --kubeconfig FILE or --endpoints URLS"),
        (("compare", "no.json", "no.json"), "no.json: No such file or directory"),
    ],
)
def test_invalid_arguments_give_one_line_and_exit_code_2(
    run_invalid: RunInvalid, arguments: tuple[str, ...], text: str
):
    error = run_invalid("bench", *arguments)
    assert text in error and len(error.splitlines()) == 1


async def test_an_unreachable_server_gives_one_line_and_exit_code_2():
    output = await run_bench("put", "--endpoints", "127.0.0.1:1", "--no-progress")
    assert (output.code, output.err) == (2, "kvcluster: http://127.0.0.1:1: Connection refused\n")


def test_the_flags_match_the_fields_of_the_plan():
    """Every flag is a field of Plan, with the same default, but kube-watch takes its server from the kubeconfig."""
    assert sorted(WORKLOADS) == sorted(get_args(WorkloadName))
    for workload, (_, fields) in WORKLOADS.items():
        plan = Plan(workload=workload)
        for name, (_, default, _) in fields.items():
            # --watchers sets streams and watch_per_stream, and --file sets the model.
            value = 0 if name == "watchers" else getattr(plan, "model" if name == "file" else name)
            if name == "endpoints":
                value = "" if workload == "kube-watch" else ",".join(value)
            assert value == default, (workload, name)
