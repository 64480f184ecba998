"""Several named `--endpoints` get the same load at the same time. Endpoints of different clusters are never merged."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from dataclasses import replace

import pytest

from apiserver import LocalCluster
from kvcluster import AsyncCluster, Server, ServerConfig
from kvcluster.bench import LoadError, Plan, ServerProcess, build_result, run_plan
from kvcluster.bench.clusters import check_one_cluster
from kvcluster.bench.report import compare_text, parse_gate_condition
from kvcluster.bench.report.compare import Side
from kvcluster.bench.report.side_by_side import compare_side_by_side, judge_cpu
from kvcluster.harness.claims import Outcome
from tests.helpers.ports import free_ports
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.bench.test_command_integration import run_bench

PLAN = Plan(workload="put", rate=100, duration_s=10)


@pytest.fixture(autouse=True)
def wait_for_slow_endpoints(monkeypatch):
    monkeypatch.setattr("kvcluster.bench.clusters.TIMEOUT_S", WAIT_S)


def build_side(name, pid, cpu_s, operations=1000):
    server = ServerProcess(pid=pid, cpu_s=cpu_s, rss_mb=50, cpu_us_per_op=cpu_s / operations * 1e6)
    result = build_result(PLAN, [])
    return Side(name, [replace(result, operations=operations, throughput=operations / 10, servers=[server])])


@pytest.mark.parametrize(
    ("before", "after", "verdict", "outcome"),
    [
        ((1, 1.0), (2, 1.1), "same", Outcome.PASSED),
        ((1, 1.0), (2, 2.0), "worse", Outcome.FAILED),
        ((1, 2.0), (2, 1.0), "better", Outcome.PASSED),
        ((1, 1.0), (2, 1.0, 500), "worse", Outcome.FAILED),
        ((1, 0.3, 500), (2, 1.0), "inconclusive", Outcome.INCONCLUSIVE),
        ((1, 1.0), (1, 1.0), "", Outcome.INCONCLUSIVE),
        ((1, 0.02), (2, 0.04), "", Outcome.INCONCLUSIVE),
    ],
    ids=["equal", "slower", "faster", "slower and behind", "baseline behind", "one process", "too little work"],
)
def test_only_a_measurable_difference_of_cpu_time_gets_a_verdict(before, after, verdict, outcome):
    comparison = compare_side_by_side(build_side("before", *before), build_side("after", *after))
    assert {row.name: row.verdict for row in comparison.rows if row.verdict} == (
        {"cpu_us_per_op": verdict} if verdict else {}
    )
    assert judge_cpu(parse_gate_condition("cpu_us_per_op > +25%"), comparison).outcome is outcome
    assert "errors" not in compare_text(comparison)  # 0 on both sides


def test_the_command_finds_the_process_of_each_server():
    servers, flags = [], []
    try:
        for name, port in zip("ab", free_ports(2), strict=True):
            url = f"http://127.0.0.1:{port}"
            serve = ["serve", "--in-memory", f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
            peer = f"--listen-peer-urls=http://127.0.0.1:{free_ports(1)[0]}"
            servers.append(subprocess.Popen([sys.executable, "-m", "kvcluster", *serve, peer], stdout=subprocess.PIPE))
            flags += ["--endpoints", f"{name}={url}"]
        assert all(server.stdout.readline() for server in servers)
        output = asyncio.run(run_bench("put", *flags, "--rate=100", "--total=20", "--warm-up=0", "--delete"))
    finally:
        for server in servers:
            server.terminate()
            server.communicate()
    assert output.code == 0, output
    assert output.out.split()[:4] == ["metric", "a", "b", "ratio"]
    assert "server memory" in output.out and "share a process" not in output.out
    assert output.out.count("Deleted") == 2


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("--endpoints a=h:1 --endpoints b=h:2", "need --rate"),
        ("--endpoints h:1 --endpoints b=h:2 --rate 1", "h:1 has no name"),
        ("--endpoints a=h:1 --endpoints a=h:2 --rate 1", "a name of its own"),
        ("--endpoints a=h:1 --endpoints b=h:1 --rate 1", "is on two sides"),
        ("--endpoints a=h:1 --endpoints b=h:2 --rate 1 --fail-if cpu_us_per_op>5%", "by 25% or more"),
    ],
)
def test_a_comparison_that_could_mislead_is_rejected(run_invalid, line, message):
    assert message in run_invalid("bench", "put", *line.split())


async def test_two_stores_are_not_taken_for_one_cluster():
    async with AsyncCluster(members=1, seed=1) as first, AsyncCluster(members=3, seed=2) as second:
        with pytest.raises(LoadError, match="belong to different clusters"):
            await run_plan(Plan(workload="watch", endpoints=[await first.listen(), await second.listen()]))
        assert not await first.client().range(prefix=b"")


def build_server(port):
    urls = (f"http://127.0.0.1:{port}",)
    peer_urls = (f"http://127.0.0.1:{free_ports(1)[0]}",)
    return Server(ServerConfig(listen_client_urls=urls, advertise_client_urls=urls, listen_peer_urls=peer_urls))


async def test_two_servers_with_the_default_ids_are_not_taken_for_one_member():
    ports = free_ports(2)
    async with build_server(ports[0]) as first, build_server(ports[1]) as second:
        await first.ready()
        await second.ready()
        assert (await first.client().status()).member_id == (await second.client().status()).member_id
        with pytest.raises(LoadError, match="belong to different clusters"):
            await run_plan(Plan(workload="put", total=2, endpoints=[f"127.0.0.1:{port}" for port in ports]))
        await check_one_cluster(Plan(workload="put", endpoints=[f"127.0.0.1:{ports[0]}", f"localhost:{ports[0]}"]))


async def test_two_api_servers_are_not_taken_for_one_cluster():
    with LocalCluster(nodes=0) as first, LocalCluster(nodes=0) as second:
        plan = Plan(workload="kube-watch", endpoints=[first.url, second.url])
        with pytest.raises(LoadError, match="belong to different clusters"):
            await run_plan(plan)
