"""Starts runs on copies of the user's cluster, as many at once as the host allows."""

from __future__ import annotations

import itertools
import os
from collections.abc import Callable
from concurrent.futures import Future, wait
from functools import partial
from typing import Any

from apiserver.explore.cluster_copy import ClusterCopy
from apiserver.explore.running.runs import BaseRun, InterferenceError, RejectedSampleError, Seat, SharedPortError
from apiserver.explore.running.states import State
from apiserver.testing.operator.durations import POLL_S

MAX_WAITING = 24
"""How many runs may wait at once, each with a cluster and an operator. Further runs start later.

It bounds the memory: an operator in Python or Go takes tens of megabytes, and its guard another ten.
"""
MAX_INTERFERENCES = 2
"""After so many operators have exited beside others without a fault, runs take turns. One may have crashed by chance."""
TURNS_NOTE = (
    "The operator exits when it runs twice at once, so the runs took turns. "
    "If it listens on a fixed port, write {port} in its command instead."
)
WEBHOOK_TURNS_NOTE = "The operator's webhooks listen on a fixed port of the host, so the runs took turns."

AnyRun = BaseRun[Any]


def count_cores() -> int:
    """Returns the number of cores that this process may use. `os.process_cpu_count` needs Python 3.13."""
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


class ClusterPool:
    """Starts runs on copies of a cluster. Leaving the `with` block stops all runs and copies.

    Args:
        create_copy: Returns a new copy.
        jobs: The number of runs at once, apart from those that wait for a timer. With None, a run starts whenever a core
            is free. The next operator then starts while the others are idle, and no wait costs time.
    """

    def __init__(self, create_copy: Callable[[], ClusterCopy], jobs: int | None) -> None:
        self._jobs = jobs
        self._cores = count_cores()
        self._create_copy = create_copy
        self._clusters: list[ClusterCopy] = []
        self._running: dict[AnyRun, tuple[ClusterCopy, Future[Any]]] = {}
        self._numbers = itertools.count()
        self._interferences: list[InterferenceError] = []

    def __enter__(self) -> ClusterPool:
        return self

    def __exit__(self, *_: object) -> None:
        for _cluster, future in self._running.values():
            future.cancel()  # all operators are killed first, in case a second Ctrl-C interrupts the rest
        for cluster in self._clusters:
            cluster.stop()

    @property
    def takes_turns(self) -> bool:
        """Whether only one operator can run at a time, for example because it has a fixed port."""
        return self._shares_port or len(self._interferences) >= MAX_INTERFERENCES

    @property
    def _shares_port(self) -> bool:
        return any(isinstance(error, SharedPortError) for error in self._interferences)

    def list_notes(self) -> list[str]:
        """Returns what the user should know about the runs that were repeated."""
        if self.takes_turns:
            return [WEBHOOK_TURNS_NOTE if self._shares_port else TURNS_NOTE]
        return [f"One run was repeated, because {error}" for error in self._interferences]

    @property
    def has_room(self) -> bool:
        """Whether another run may start, even if it has to share a core."""
        if self.takes_turns:
            return not self._running
        runs = [
            run for run in self._running if run.state is not State.HOLDING
        ]  # controls stay until they are cancelled
        if self._jobs is None:
            return len(runs) < MAX_WAITING + self._cores
        return len(runs) < MAX_WAITING + self._jobs and sum(not run.is_waiting for run in runs) < self._jobs

    @property
    def has_capacity(self) -> bool:
        """Whether another run may start without slowing down the others."""
        return self.has_room and (self._jobs is not None or sum(run.is_busy for run in self._running) < self._cores)

    def start(self, run: AnyRun, *, on_new_copy: bool = False) -> None:
        """Starts a run. `collect` returns its result."""
        taken = [cluster for cluster, _ in self._running.values()]
        free = [] if on_new_copy else [cluster for cluster in self._clusters if cluster not in taken]
        cluster = free[0] if free else self._add_cluster()
        seat = Seat(cluster, next(self._numbers), is_alone=self.takes_turns)
        self._running[run] = (cluster, cluster.submit(partial(run.execute, seat)))

    def cancel(self, run: AnyRun) -> None:
        """Stops a run and its cluster, which the scenario might keep using."""
        if run in self._running:
            cluster, future = self._running.pop(run)
            future.cancel()
            cluster.stop()
            self._clusters.remove(cluster)

    def collect(self) -> list[tuple[AnyRun, Any]]:
        """Waits briefly, and returns the runs that have finished, each with its result.

        The result is None if another run may have disturbed the operator. Such a run must be repeated. If the server has
        rejected its sample, the result is that RejectedSampleError.

        Raises:
            ExplorationError: A run has raised it.
        """
        wait([future for _, future in self._running.values()], POLL_S, "FIRST_COMPLETED")
        results = []
        for run, (_, future) in list(self._running.items()):
            if future.done():
                del self._running[run]
                try:
                    results.append((run, future.result()))
                except RejectedSampleError as error:
                    results.append((run, error))
                except InterferenceError as error:
                    self._interferences.append(error)
                    results.append((run, None))
        return results

    def _add_cluster(self) -> ClusterCopy:
        cluster = self._create_copy()
        self._clusters.append(cluster)
        cluster.start()
        return cluster
