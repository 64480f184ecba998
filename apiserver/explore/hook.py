"""What `LocalCluster.explore` calls: checks the arguments, and reads the cluster that the runs copy."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Any

from apiserver.client import Manifests
from apiserver.explore.cluster_copy import ClusterCopy
from apiserver.explore.explorer import explore
from apiserver.explore.planning.selection import Selection
from apiserver.explore.properties.samples import read_samples
from apiserver.explore.results import Exploration, FaultKind, Property
from apiserver.testing.access import backend_of, thread_of
from apiserver.testing.operator.deployment import choose_deployment
from apiserver.testing.sync import LocalCluster


def explore_cluster(
    kube: LocalCluster,
    scenario: Callable[[LocalCluster], object] | None,
    *,
    samples: Manifests | None,
    properties: Collection[Property] | None,
    deployment: str | None,
    faults: Collection[FaultKind] | None,
    only: str | Sequence[str],
    skip: str | Sequence[str],
    all_writes: bool,
    shard: tuple[int, int] | None,
    **options: Any,
) -> Exploration:
    """Runs an exploration on copies of `kube`. `LocalCluster.explore` documents the arguments and errors."""
    __tracebackhide__ = True  # pytest shows the report without this source
    if scenario is None and not samples:
        raise TypeError("explore needs samples, a scenario, or both")
    if scenario is not None and (not callable(scenario) or inspect.iscoroutinefunction(scenario)):
        raise TypeError("the scenario must be a plain function that takes the cluster, and not a coroutine function")
    if scenario is not None and samples and faults is not None and not faults:
        raise ValueError("a scenario is run only with faults, but none is selected")
    backend = backend_of(kube)
    backend.check_simulated("explore")
    selection = Selection(
        faults=faults, properties=properties, has_samples=bool(samples), only=only, skip=skip, shard=shard,
        all_writes=all_writes,
    )  # fmt: skip
    loaded = []
    if samples:
        namespaces = [namespace["metadata"]["name"] for namespace in kube.list("namespaces")]
        loaded = read_samples(samples, kube.list("customresourcedefinitions"), namespaces)
    snapshot = kube.snapshot()
    chosen = thread_of(kube).run(choose_deployment, backend.client(user_agent="test/kvcluster"), deployment)
    notes = list(backend.notes)
    if chosen.note:
        notes.insert(0, chosen.note)
    create_copy = partial(ClusterCopy, kube, snapshot, enforces_rbac=chosen.deployment is not None)
    return explore(
        create_copy, selection, deployment=chosen.deployment, notes=notes, scenario=scenario, samples=loaded, **options
    )
