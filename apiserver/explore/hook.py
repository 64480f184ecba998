"""The implementation of `LocalCluster.explore`: checks the arguments, runs the explorer in a thread, and reports the result."""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import wait
from contextlib import closing
from functools import partial
from math import inf

from apiserver.client import Manifests
from apiserver.explore.active_tolerances import Tolerances
from apiserver.explore.cluster_copy import ClusterCopy
from apiserver.explore.explorer import Explorer, Inputs
from apiserver.explore.planning.selection import Selection
from apiserver.explore.reporting.accepted import read_accepted
from apiserver.explore.reporting.artifacts import Artifacts
from apiserver.explore.reporting.conclusion import conclude, conclude_plan
from apiserver.explore.reporting.progress import show_progress
from apiserver.explore.reporting.slow_timers import suggest_faster_clock
from apiserver.explore.results import Exploration, FaultKind, Property
from apiserver.explore.running.driver import Settings
from apiserver.explore.running.pool import ClusterPool
from apiserver.testing.access import LocalCluster, backend_of, thread_of
from apiserver.testing.operator.deployment import choose_deployment
from apiserver.testing.operator.operator_pod import describe_limitations, describe_unapplied, find_address_warning
from apiserver.testing.operator.supervisor import build_command
from apiserver.testing.processes.policy_check import find_policy_warning
from kvcluster.support.concurrency.loop_thread import LoopThread
from kvcluster.support.predicates import check_callback
from kvcluster.support.timing.unpatched import monotonic

PROGRESS_INTERVAL_S = 0.25
"""How often the progress is updated. The progress bar is drawn at the same rate."""


def explore_cluster(
    kube: LocalCluster,
    scenario: Callable[[LocalCluster], object] | None,
    *,
    operator: Sequence[str | os.PathLike[str]],
    samples: Manifests | None,
    properties: Collection[Property] | None,
    all_fields: bool,
    env: Mapping[str, str] | None,
    deployment: str | None,
    faults: Collection[FaultKind] | None,
    masks: str | Sequence[str],
    disabled_tolerances: str | Sequence[str],
    only: str | Sequence[str],
    skip: str | Sequence[str],
    all_writes: bool,
    shard: tuple[int, int] | None,
    budget_s: float | None,
    list_only: bool,
    jobs: int | None,
    patience_s: float,
    clock_rate: float,
    accepted: str | os.PathLike[str] | None,
    strict: bool,
    artifacts: str | os.PathLike[str] | None,
    check: bool,
) -> Exploration:
    """Runs an exploration on copies of `kube`. `LocalCluster.explore` documents the arguments and errors."""
    __tracebackhide__ = True  # pytest shows the report without this source
    began_s = monotonic()

    # Check all arguments first: the references take seconds, and a typo should not cost them.
    if scenario is None and not samples:
        raise TypeError("explore needs samples, a scenario, or both")
    check_callback("scenario", scenario, ["kube"], is_optional=True)
    if scenario is not None and samples and faults is not None and not faults:
        raise ValueError("a scenario is run only with faults, but none is selected")
    backend = backend_of(kube)
    backend.check_simulated("explore")
    selection = Selection(
        faults=faults,
        properties=properties,
        has_samples=bool(samples),
        only=only,
        skip=skip,
        shard=shard,
        all_writes=all_writes,
    )
    _check_limits(jobs, patience_s, budget_s)
    command = build_command(operator, env or {}, clock_rate)
    tolerances = Tolerances(masks, disabled_tolerances)
    entries = read_accepted(accepted)

    # Read the cluster that the runs copy.
    crds = kube.list("customresourcedefinitions") if samples else []
    namespaces = [namespace["metadata"]["name"] for namespace in kube.list("namespaces")]
    snapshot = kube.snapshot()
    chosen = thread_of(kube).run(choose_deployment, backend.client(user_agent="test/kvcluster"), deployment)
    create_copy = partial(ClusterCopy, kube, snapshot, enforces_rbac=chosen.deployment is not None)

    settings = Settings(command._replace(deployment=chosen.deployment), patience_s, tolerances, Artifacts(artifacts))
    pool = ClusterPool(create_copy, settings, jobs)
    inputs = Inputs(scenario, samples, crds, namespaces, all_fields, list_only)
    explorer = Explorer(pool, inputs, selection, inf if budget_s is None else budget_s)
    is_interrupted = False
    try:
        with closing(pool):
            _run_with_progress(explorer)
    except KeyboardInterrupt:
        is_interrupted = True
    thread_of(kube).failed_checks.check()  # if a task of a copy failed, the runs are no evidence

    exploration = explorer.build_result(is_interrupted=is_interrupted)
    exploration = exploration._replace(duration_s=monotonic() - began_s, clock_rate=clock_rate)
    notes: list[str | None] = [chosen.note, *backend.commands.notes, *exploration.notes]
    notes.append(thread_of(kube).run(backend.ledger.describe_failures))  # a test also fails at its end
    if list_only and not is_interrupted:
        return conclude_plan(exploration._replace(notes=list(filter(None, notes))), check=check)
    notes.append(describe_limitations(chosen.deployment))
    if chosen.deployment is not None:
        notes.append(describe_unapplied(chosen.deployment, calls_probes=False))
    notes += [
        thread_of(kube).run(find_address_warning, backend, chosen.deployment),
        thread_of(kube).run(find_policy_warning, backend, chosen.deployment),
        *pool.list_notes(),
        *tolerances.list_notes(),
    ]
    if command.clock is None:
        notes.append(suggest_faster_clock(exploration.runs, exploration.duration_s, command.program.words))
    return conclude(
        exploration._replace(notes=list(filter(None, notes))),
        tolerances=tolerances,
        accepted=entries,
        strict=strict,
        check=check,
        artifacts=settings.artifacts,
    )


def _check_limits(jobs: int | None, patience_s: float, budget_s: float | None) -> None:
    if jobs is not None and (not isinstance(jobs, int) or jobs < 1):
        raise ValueError(f"jobs {jobs!r}: it must be a whole number, at least 1")
    durations = {"patience_s": patience_s}
    if budget_s is not None:
        durations["budget_s"] = budget_s
    for name, seconds in durations.items():
        if not isinstance(seconds, int | float) or not 0 < seconds < inf:
            raise ValueError(f"{name} {seconds!r}: it must be a number of seconds above 0")


def _run_with_progress(explorer: Explorer) -> None:
    """Runs the explorer in a thread with an event loop of its own, and shows its progress.

    The calling thread may already have a running loop, and it must stay free to receive Ctrl-C.
    """
    __tracebackhide__ = True
    thread = LoopThread("explore")
    with show_progress() as progress:
        try:
            thread.start().call_soon_threadsafe(thread.failed_checks.collect_bugs)
            running = thread.submit(explorer.run, progress.say)
            is_done = False
            while not is_done:
                is_done = bool(wait([running], PROGRESS_INTERVAL_S).done)
                if explorer.is_running_cases:
                    scheduler = explorer.scheduler
                    progress(scheduler.results.copy().values(), len(explorer.planned), scheduler.waiting)
            running.result()
        finally:
            thread.stop()  # it cancels all runs, which kills their operators
    thread.failed_checks.check()
