"""A pool of copies of the user's cluster, for parallel runs."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future, wait
from typing import Any

from apiserver.explore.cluster_copy import ClusterCopy
from apiserver.explore.runs import BaseRun

MAX_WAITING = 24
"""How many runs may wait for a timer at once, each with a cluster and an operator. Further runs start later.

It bounds the memory: an operator in Python or Go takes tens of megabytes, and its guard another ten.
"""
CHECK_S = 0.1
"""How often the pool checks whether a run has begun to wait.

It is small beside BRIEF_S, after which a run counts as waiting. A finished run is noticed at once.
"""


class ClusterPool:
    """Starts runs on copies of a cluster. Leaving the `with` block stops all runs and copies.

    A run that waits for a timer frees its job slot.

    Attributes:
        max_waiting: How many runs may wait while another starts. With 0, operators never run concurrently in one job.
    """

    def __init__(self, create_copy: Callable[[], ClusterCopy], jobs: int) -> None:
        self.max_waiting = MAX_WAITING
        self._jobs = jobs
        self._create_copy = create_copy
        self._clusters: list[ClusterCopy] = []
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

    def find_cluster(self) -> ClusterCopy:
        """Returns a copy on which no run is in progress."""
        busy = [run.kube for run in self._running]
        return next((cluster for cluster in self._clusters if cluster not in busy), None) or self._add_cluster()

    def start(self, run: BaseRun) -> None:
        """Starts a run. `collect` returns its result."""
        self._running[run] = run.kube.submit(run.execute)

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

    def _add_cluster(self) -> ClusterCopy:
        cluster = self._create_copy()
        self._clusters.append(cluster)
        cluster.start()
        return cluster
