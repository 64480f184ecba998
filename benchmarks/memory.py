"""Measures the resident memory of kvcluster and of etcd: `python -m benchmarks.memory`

    memory_churn    after 200,000 puts on 1,000 keys, compacted after every 50,000: the residue of old revisions
    memory_keys     with 1,000,000 keys, each put once with a value of 256 bytes

One run each is enough, because memory hardly varies. It includes the resident pages of etcd's memory-mapped file.
"""

from __future__ import annotations

import platform
from dataclasses import replace
from typing import Any

from benchmarks.pairs import measure_on, write
from benchmarks.servers import Server, etcd_name, etcd_server, kvcluster_server
from benchmarks.workloads import UNARY
from kvcluster import connect
from kvcluster.bench import Plan, run_plan

CHURN = replace(UNARY, total=50_000, warm_up_s=0.0)
KEYS = replace(UNARY, total=1_000_000, warm_up_s=0.0, key_space_size=1_000_000, sequential_keys=True, clients=128)


async def _put_all(server: Server, plan: Plan) -> None:
    result = await run_plan(replace(plan, endpoints=list(server.endpoints)))
    assert not result.interrupted, result.interrupted


async def _churn(server: Server) -> float:
    async with await connect(f"http://{server.endpoint}") as client:
        for _ in range(4):
            await _put_all(server, CHURN)
            await client.compact((await client.get(b"x")).revision, physical=True)
    return server.rss_mb()


async def measure_keys(server: Server) -> float:
    """Writes 1,000,000 keys, and returns the server's resident memory in megabytes."""
    await _put_all(server, KEYS)
    return server.rss_mb()


def _measure(name: str, title: str, measure: Any) -> dict[str, Any]:
    ours, etcd = measure_on(kvcluster_server, measure), measure_on(etcd_server, measure)
    summary = {
        "work": name, "title": title, "unit": "MB resident", "python": platform.python_version(),
        "compared_with": etcd_name(), "ours": round(ours), "etcd": round(etcd), "ratio": ours / etcd,
    }  # fmt: skip
    write(name, summary)
    print(f"{title}: ours {ours:,.0f} MB, {etcd_name()} {etcd:,.0f} MB, ratio {ours / etcd:.2f}", flush=True)
    return summary


def main() -> list[dict[str, Any]]:
    return [
        _measure("memory_churn", "memory after 200,000 puts on 1,000 keys, compacted", _churn),
        _measure("memory_keys", "memory with 1,000,000 keys of 256 bytes", measure_keys),
    ]


if __name__ == "__main__":
    main()
