"""Load tests on a Dask cluster."""

from __future__ import annotations

import asyncio
import os
import signal
from dataclasses import replace

import pytest

from kvcluster import AsyncCluster
from kvcluster.bench import LoadError, Plan, run_on_dask

pytestmark = pytest.mark.integration


async def test_too_few_threads_are_reported():
    """The reader would take the only thread, and wait for the writer for ever."""
    distributed = pytest.importorskip("distributed")
    async with (
        distributed.Scheduler(host="127.0.0.1", port=0, dashboard_address="127.0.0.1:0") as scheduler,
        distributed.Worker(scheduler.address, nthreads=1, dashboard_address="127.0.0.1:0"),
    ):
        with pytest.raises(
            LoadError, match="too few free threads in the Dask cluster: it has 1, and this test needs 2"
        ):
            await run_on_dask(Plan(workload="watch", timeout_s=0.01), scheduler.address, lambda progress: None)


@pytest.mark.parametrize("spare_threads", [0, 1])
async def test_a_run_ends_with_its_result_if_a_dask_worker_dies(spare_threads: int):
    """With a spare thread, Dask starts the lost task again. Without one, it keeps the task until there is a thread."""
    distributed = pytest.importorskip("distributed")
    is_running = asyncio.Event()
    async with (
        AsyncCluster(members=1) as cluster,
        distributed.Scheduler(host="127.0.0.1", port=0, dashboard_address="127.0.0.1:0") as scheduler,
        distributed.Nanny(scheduler.address, nthreads=1) as victim,
        distributed.Worker(scheduler.address, nthreads=1, dashboard_address="127.0.0.1:0") as survivor,
    ):
        plan = Plan(workload="put", endpoints=[await cluster.listen()], workers=2, conns=2, rate=20, duration_s=600)
        plan = replace(plan, warm_up_s=0, clock="time")
        run = asyncio.create_task(run_on_dask(plan, scheduler.address, lambda progress: is_running.set()))
        await is_running.wait()
        if not spare_threads:
            victim.status = distributed.Status.closing_gracefully  # so that the nanny starts no new Dask worker
        os.kill(victim.pid, signal.SIGKILL)
        result = await run
        assert survivor.status is distributed.Status.running
    assert result.interrupted == "a Dask worker was lost"
    assert result.generator.workers == 1 and result.operations > 0
