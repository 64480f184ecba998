"""A pool of copies of the user's cluster, for parallel runs."""

from __future__ import annotations

import asyncio
from concurrent.futures import Future, wait
from contextlib import suppress
from typing import Any

from apiserver.cluster.aio import SETTLE_S, AsyncLocalCluster
from apiserver.cluster.explore.runs import BaseRun
from apiserver.cluster.explore.scenario import Kube
from apiserver.cluster.snapshots import ClusterSnapshot
from kvcluster.timing.virtual_clock import VirtualClock

MAX_WAITING = 24
"""How many runs may wait for a timer at once, each with a cluster and an operator. Further runs start later."""
CHECK_S = 0.1
"""How often the pool checks whether a run has begun to wait."""


class ClusterPool:
    """Starts runs on copies of a cluster in its present state. Leaving the `with` block stops all runs and copies.

    A run that waits for a timer frees its job slot. The copies serve HTTPS, since clients send no credentials otherwise.

    Attributes:
        max_waiting: How many runs may wait while another starts. With 0, operators never run concurrently in one job.

    Raises:
        ValueError: The cluster cannot be copied.
    """

    def __init__(self, original: Kube, jobs: int) -> None:
        options = original._options
        if options.get("runtime", "simulated") != "simulated" or options.get("etcd_servers"):
            raise ValueError("explore needs a cluster with simulated nodes and its own store")
        self.max_waiting = MAX_WAITING
        self._jobs = jobs
        self._original = original
        original._check_started()
        self._snapshot: ClusterSnapshot = original._thread.run(original._inner.snapshot)
        self._clusters: list[Kube] = []
        self._running: dict[BaseRun, Future[Any]] = {}

    def __enter__(self) -> ClusterPool:
        return self

    def __exit__(self, *_: object) -> None:
        for future in self._running.values():
            future.cancel()  # all operators are killed first, in case a second Ctrl-C interrupts the rest
        for cluster in self._clusters:
            cluster.stop()

    @property
    def has_capacity(self) -> bool:
        """Whether another run may start."""
        waiting = sum(run.waiting_since_s is not None for run in self._running)
        return len(self._running) - waiting < self._jobs and waiting <= self.max_waiting

    def find_cluster(self) -> Kube:
        """Returns a copy on which no run is in progress."""
        busy = [run.kube for run in self._running]
        return next((each for each in self._clusters if each not in busy), None) or self._add_cluster()

    def start(self, run: BaseRun) -> None:
        """Starts a run. `collect` returns its result."""
        self._running[run] = run.kube._thread.submit(run.execute)

    def cancel(self, run: BaseRun) -> None:
        """Stops a run and its cluster, which the scenario might keep using."""
        if future := self._running.pop(run, None):
            future.cancel()
            run.kube.stop()
            self._clusters.remove(run.kube)

    def collect(self) -> list[tuple[BaseRun, Future[Any]]]:
        """Waits briefly, and returns the runs that have finished with their results."""
        wait(self._running.values(), CHECK_S, "FIRST_COMPLETED")
        return [(run, self._running.pop(run)) for run, future in list(self._running.items()) if future.done()]

    def _add_cluster(self) -> Kube:
        original = self._original
        clock = original._inner.clock
        cluster = original._with_options(
            time=VirtualClock(clock.mode, original._thread.run(clock.now_s)),
            seed=original._options.get("seed") or 0,
            tls=True,
            port=0,
            store_port=None,
            socket_dir=None,
            apply=(),
        )
        self._clusters.append(cluster)
        cluster.start()
        cluster._thread.run(_adopt, cluster._inner, self._snapshot)
        return cluster


async def _adopt(cluster: AsyncLocalCluster, snapshot: ClusterSnapshot) -> None:
    """Makes a snapshot the baseline, once the controllers have adapted it, for example to this cluster's CA."""
    await cluster.restore(snapshot)
    with suppress(TimeoutError):
        await asyncio.wait_for(cluster.clock.settle(), SETTLE_S)
    await cluster.set_baseline()
