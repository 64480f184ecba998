"""Measures whether a watcher that never reads delays the events of other watchers: `python -m benchmarks.isolation`

100 watchers on 10 streams receive 400 puts per second. The result is the ratio of their 99th percentile latencies, with
and without another watcher that never reads its socket. The server's memory is measured as well, because it must not
grow with the unread events.
"""

from __future__ import annotations

import asyncio
import platform
import socket
import statistics
from dataclasses import replace
from typing import Any

from benchmarks.pairs import write
from benchmarks.servers import Server, kvcluster_server
from benchmarks.workloads import WATCH
from kvcluster import pb
from kvcluster.bench import run_plan
from kvcluster.wire import ClientConnection


class StalledWatcher:
    """A client that watches a prefix and never reads from its socket."""

    def __init__(self, endpoint: str, prefix: bytes) -> None:
        host, _, port = endpoint.rpartition(":")
        self._socket = socket.create_connection((host, int(port)))
        connection = ClientConnection()
        stream = connection.open_stream("/etcdserverpb.Watch/Watch", lambda payload: None, lambda outcome: None)
        create = pb.WatchCreateRequest(key=prefix, range_end=prefix[:-1] + bytes([prefix[-1] + 1]))
        stream.send(pb.WatchRequest(create_request=create).SerializeToString())
        self._socket.sendall(b"".join(connection.take_output()))

    def close(self) -> None:
        self._socket.close()


async def _measure(server: Server, stalled: int) -> tuple[float, float]:
    """Returns the p99 in milliseconds and the server's memory in MB, with `stalled` watchers that never read."""
    plan = replace(
        WATCH, endpoints=list(server.endpoints), server_pids=list(server.pids),
        streams=10, watch_per_stream=10, put_total=2000, rate=400.0, workers=1,
    )  # fmt: skip
    watchers = [StalledWatcher(server.endpoint, plan.prefix.encode()) for _ in range(stalled)]
    try:
        result = (await run_plan(plan)).to_json()
    finally:
        for watcher in watchers:
            watcher.close()
    assert not result["interrupted"], result["interrupted"]
    return result["latency_ms"]["p99"], server.rss_mb()


def main(pairs: int = 5) -> dict[str, Any]:
    rows = []
    for number in range(1, pairs + 1):
        pair = []
        for stalled in (1, 0):
            with kvcluster_server() as server:
                pair.append(asyncio.run(_measure(server, stalled)))
        rows.append(pair)
        print(
            f"  pair {number}: p99 {pair[0][0]:.2f} ms with a stalled watcher, {pair[1][0]:.2f} ms without", flush=True
        )
    summary = {
        "work": "isolation",
        "title": "p99 watch latency with a stalled watcher, at 400 puts/s",
        "python": platform.python_version(),
        "ratio": statistics.median(stalled[0] / alone[0] for stalled, alone in rows),
        "p99_ms": [round(statistics.median(row[n][0] for row in rows), 3) for n in (0, 1)],
        "rss_mb": [round(statistics.median(row[n][1] for row in rows)) for n in (0, 1)],
    }
    write("isolation", summary)
    with_mb, without_mb = summary["rss_mb"]
    print(
        f"p99 with a stalled watcher, compared with the p99 without: {summary['ratio']:.2f}; "
        f"memory {with_mb} MB and {without_mb} MB"
    )
    return summary


if __name__ == "__main__":
    main()
