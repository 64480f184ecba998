"""The coordinator's progress reports, with a scripted worker in virtual time."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from types import SimpleNamespace
from unittest import mock

import pytest

from kvcluster.bench import BenchProgress, Plan, workers
from tests.kvcluster.bench.stub import Queue, Stub, in_virtual_time


class ScriptedWorker(workers.Worker):
    def send(self, kind: str, data: object = None) -> None:
        pass


def test_counts_of_a_late_worker_are_not_reported_twice(monkeypatch: pytest.MonkeyPatch):
    reports: list[BenchProgress] = []
    monkeypatch.setattr(workers, "find_server_version", mock.AsyncMock(return_value=""))
    monkeypatch.setattr(workers, "metrics_sources", lambda plan: nullcontext({}))

    async def main() -> None:
        loop = asyncio.get_running_loop()
        monkeypatch.setattr(workers, "time", SimpleNamespace(monotonic=loop.time))
        run = workers.BenchRun(Plan(workload="put"), reports.append, None)
        worker = ScriptedWorker()
        run.on_message(worker, "ready", None)
        for time_s, operations in [(1.0, 100), (2.3, 200), (3.3, 300)]:
            counts = {"operations": operations, "errors": 0, "rate": 100}
            loop.call_later(time_s, run.on_message, worker, "progress", counts)
        loop.call_later(6.5, run.on_message, worker, "failed", "the script has ended")
        await run.run_until_done([worker])

    in_virtual_time(Stub(Queue(0.01)), main())
    assert [report.operations for report in reports] == [100, 200, 300, 300], "only a stalled worker is repeated"
