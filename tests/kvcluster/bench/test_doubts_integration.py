"""When a host counts as busy, and that every report of a result has its doubts."""

from __future__ import annotations

import asyncio
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from kvcluster.bench import GeneratorUsage, Host, Latency, Plan, Result, TimelineRow, build_result
from kvcluster.bench.doubts import find_doubts
from kvcluster.bench.host import usage
from kvcluster.bench.report import build_csv, build_html, build_text, parse_condition, plots, spread_text
from kvcluster.support.process import inspection

EMPTY = build_result(Plan(workload="put"), [])
HOST = Host(system="Linux", python="3.11", load=[0, 0], cpus=2, usable_cpus=2)
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")


def make_result(waited_share: float = 0.0, **host: float) -> Result:
    generator = GeneratorUsage(waited_share=waited_share)
    timeline = [TimelineRow(ops=1, p50_ms=1, p99_ms=1, max_ms=1)]
    return replace(
        EMPTY, throughput=1, operations=1, timeline=timeline, generator=generator, host=replace(HOST, **host)
    )


@pytest.mark.parametrize(
    ("result", "is_busy"),
    [
        pytest.param(make_result(0.4, idle_cores=0, other_cores=0.1), False, id="the server uses both cores"),
        pytest.param(make_result(0.0, idle_cores=0.9, other_cores=1), False, id="a core is still idle"),
        pytest.param(make_result(0.4, idle_cores=0.9, other_cores=1), True, id="the generator waits for others"),
        pytest.param(make_result(0.0, idle_cores=0, other_cores=1), True, id="only the server waits for others"),
    ],
)
def test_only_other_processes_make_a_host_busy(result: Result, is_busy: bool):
    assert result.doubts == ["the host is busy"] * is_busy == find_doubts(result)


def test_without_the_usage_of_other_processes_a_waiting_generator_makes_a_host_busy():
    assert make_result(0.4).doubts == ["the host is busy"]


def test_a_suspended_generator_is_a_doubt():
    generator = GeneratorUsage(longest_delay_ms=2000)
    assert replace(EMPTY, generator=generator, latency_ms=Latency(max=2000)).doubts == ["the generator stalled"]


def test_every_report_names_the_number_of_workers(monkeypatch: pytest.MonkeyPatch, tmp_path: Path):
    result = replace(
        make_result(idle_cores=1, other_cores=0),
        plan=Plan(workload="put", clients=8),
        generator=GeneratorUsage(cpu_share=1, saturated=True),
        histogram="",
    )
    pictures: list[str] = []
    monkeypatch.setattr(plots, "save_png", lambda figure, path: pictures.append(plots.to_svg(figure)))
    plots.draw_png(replace(result, timeline=[]), tmp_path)
    reports = [build_text(result), build_csv(result), build_html(replace(result, timeline=[])), spread_text([result])]
    assert all("Use --workers 2." in report for report in (*pictures, *reports))


def test_every_report_has_the_doubts(monkeypatch: pytest.MonkeyPatch, tmp_path: Path):
    result = replace(make_result(idle_cores=0, other_cores=1), histogram="")
    pictures: list[str] = []
    monkeypatch.setattr(plots, "save_png", lambda figure, path: pictures.append(plots.to_svg(figure)))
    plots.draw_png(replace(result, timeline=[]), tmp_path)
    reports = [build_text(result), build_csv(result), build_html(replace(result, timeline=[])), spread_text([result])]
    assert all("host is busy" in report for report in (*result.to_json()["doubts"], *pictures, *reports))


@pytest.mark.parametrize(
    ("condition", "outcome"),
    [("p99_ms > 1", "inconclusive"), ("throughput < 5", "inconclusive"), ("errors > 0", "passed"),
     ("rss_mb > 1", "inconclusive")],
)  # fmt: skip
def test_a_condition_on_a_doubtful_run(condition: str, outcome: str):
    assert parse_condition(condition).claim(make_result(idle_cores=0, other_cores=1)).outcome == outcome


@pytest.mark.parametrize("changes", [{"interrupted": "no response for 30 s"}, {"operations": 0, "throughput": 0}])
@pytest.mark.parametrize("condition", ["errors > 0", "throughput > 100"])
def test_no_condition_passes_on_an_incomplete_run(condition: str, changes: dict[str, Any]):
    complete = make_result(idle_cores=1, other_cores=0)
    assert parse_condition(condition).claim(complete).outcome == "passed"
    assert parse_condition(condition).claim(replace(complete, **changes)).outcome == "inconclusive"


def test_a_report_says_if_the_host_was_not_checked():
    assert "It was not checked" in build_text(make_result())
    assert "It was not checked" not in build_text(make_result(idle_cores=1, other_cores=0))


def fake_host(monkeypatch: pytest.MonkeyPatch, *, idle_s: float, processes: dict[int, tuple[str, float]]) -> None:
    """Pretends a host with two CPUs, and no visible socket. `processes` has the command line and the CPU seconds of each."""
    cpus = [inspection.CpuTimes(idle_s, 0, 1), inspection.CpuTimes(0, 0, 1)]  # the second CPU is never idle
    usages = {pid: inspection.Usage(cpu_s, 0, 1) for pid, (_, cpu_s) in processes.items()}
    monkeypatch.setattr(inspection, "read_cpu_times", lambda: cpus)
    monkeypatch.setattr(inspection, "read_usage", usages.get)
    monkeypatch.setattr(inspection, "list_pids", processes.keys)
    monkeypatch.setattr(inspection, "read_command_line", lambda pid: processes[pid][0].split())
    monkeypatch.setattr(inspection, "read_affinity", lambda pid: [0, 1])
    monkeypatch.setattr(inspection, "list_tcp_sockets", list)


@on_linux
@pytest.mark.parametrize(
    ("command", "other_cores"),
    [("/usr/bin/etcd --name a", 0), ("python3 -P -m kvcluster serve", 0), ("make -j2", 1.2), ("python kvcluster bench", 1.2)],
)  # fmt: skip
def test_a_server_whose_sockets_are_hidden_is_known_by_its_name(
    monkeypatch: pytest.MonkeyPatch, command: str, other_cores: float
):
    clock: Any = type("Clock", (), {"monotonic": iter([0, 100]).__next__})
    monkeypatch.setattr(usage, "time", clock)
    fake_host(monkeypatch, idle_s=0, processes={7: ("worker", 1), 8: (command, 50)})
    meter = usage.CpuUsage([], worker_pids=[7])
    fake_host(monkeypatch, idle_s=10, processes={7: ("worker", 71), 8: (command, 170)})
    meter.sample()
    host = meter.add_to(Host())
    assert (host.idle_cores, host.other_cores) == (0.1, other_cores)


@on_linux
@pytest.mark.parametrize(("allowed", "cpus", "other_cores"), [([0], 1, 0), ([0, 1], 2, 1), ([4, 6], 2, 1)])
def test_the_load_of_a_cpu_that_the_test_cannot_use_does_not_count(
    monkeypatch: pytest.MonkeyPatch, allowed: list[int], cpus: int, other_cores: float
):
    clock: Any = type("Clock", (), {"monotonic": iter([0, 100]).__next__})
    monkeypatch.setattr(usage, "time", clock)
    fake_host(monkeypatch, idle_s=0, processes={7: ("worker", 0)})
    monkeypatch.setattr(inspection, "read_affinity", lambda pid: allowed)
    meter = usage.CpuUsage([], worker_pids=[7])
    fake_host(monkeypatch, idle_s=10, processes={7: ("worker", 90)})
    meter.sample()
    assert meter.add_to(Host()) == Host(usable_cpus=cpus, idle_cores=0.1, other_cores=other_cores)


@on_linux
@pytest.mark.parametrize(("address", "servers"), [("10.0.0.1", {8}), ("10.0.0.2", set())], ids=["local", "remote"])
def test_a_local_etcd_is_not_the_server_of_a_remote_endpoint(
    monkeypatch: pytest.MonkeyPatch, address: str, servers: set[int]
):
    fake_host(monkeypatch, idle_s=0, processes={7: ("worker", 0), 8: ("etcd", 0)})
    connection = inspection.TcpSocket(7, "10.0.0.1", 36864, address, 2379)
    monkeypatch.setattr(inspection, "list_tcp_sockets", lambda: [connection])
    assert usage.find_servers([7]) == servers


RELAY = """
import socket, sys
server = socket.create_server(("127.0.0.1", 0))
upstream = [socket.create_connection(("127.0.0.1", int(port))) for port in sys.argv[1:]]
print(server.getsockname()[1], flush=True)
sys.stdin.readline()
client = server.accept()
print(flush=True)
sys.stdin.read()
"""


@on_linux
async def test_the_server_is_what_the_workers_are_connected_to_and_what_is_behind_that():
    processes, ports = [], []
    pipe = asyncio.subprocess.PIPE
    try:
        for _ in ("server", "proxy", "worker", "a client of the worker"):
            processes.append(
                await asyncio.create_subprocess_exec(sys.executable, "-Sc", RELAY, *ports[-1:], stdin=pipe, stdout=pipe)
            )
            ports.append((await processes[-1].stdout.readline()).decode())
        for process in processes[:-1]:
            process.stdin.write(b"accept\n")
            await process.stdout.readline()
        server, proxy, worker, _ = (process.pid for process in processes)
        assert usage.find_servers([worker]) == {server, proxy}
    finally:
        for process in processes:
            process.kill()
            await process.communicate()
