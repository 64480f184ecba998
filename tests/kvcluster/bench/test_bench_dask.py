"""Load tests on a Dask cluster."""

from __future__ import annotations

import pytest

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
