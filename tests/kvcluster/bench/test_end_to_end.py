"""The test of the load tester in `make test`: `kvcluster bench put`, as a process against a real server."""

from __future__ import annotations

from pathlib import Path

from kvcluster import AsyncCluster
from kvcluster.bench.report import read_runs
from tests.kvcluster.bench.test_command_integration import SMALL, run_bench


async def test_runs_produce_one_side_of_a_comparison(tmp_path: Path):
    side = tmp_path / "side.json"
    async with AsyncCluster(members=1) as cluster:
        url = await cluster.listen()
        output = await run_bench("put", "--endpoints", url, *SMALL, "--runs", "2", "--json", str(side))
    assert output.code == 0 and "Run 2 of 2:" in output.out and "Median (lowest – highest) of 2 runs" in output.out
    assert [run["operations"] for run in read_runs(side)] == [300, 300]
