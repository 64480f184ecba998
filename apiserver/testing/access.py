"""The interface of the fake cluster for applications, such as `explore`: its classes, and access to some internals.

The internals are behind functions and not attributes, so that editors do not offer them to the authors of tests.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from copy import copy
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from apiserver.cluster.snapshots import ClusterSnapshot
from apiserver.cluster.triggers import ROLE_AGGREGATION
from apiserver.scheduler import SchedulerConfig
from apiserver.testing.kube import KubeCluster
from apiserver.testing.local import LocalCluster
from apiserver.testing.local_backend import LocalBackend
from apiserver.testing.method_marks import Effect, effect_of
from kvcluster.harness.callers import BlockingCaller
from kvcluster.support.concurrency.loop_thread import LoopThread

if TYPE_CHECKING:
    from apiserver.cluster.hooks import RealNodes
    from apiserver.diagnosis.report import Finding
    from apiserver.nodes.simulated import PodRule


def backend_of(kube: LocalCluster) -> LocalBackend:
    """Returns the backend of a cluster. Its methods must be called in the event loop of `thread_of(kube)`."""
    return kube.aio._backend


def thread_of(kube: LocalCluster) -> LoopThread:
    """Returns the thread in which the cluster runs."""
    return kube._caller.thread


def list_findings(kube: KubeCluster) -> Sequence[Finding]:
    """Returns the lines of `kube.why()` as values. It also works for a real cluster."""
    return kube._caller.call(kube.aio._backend.objects.list_findings)


def with_caller[View: LocalCluster](kube: LocalCluster, view_class: type[View], caller: BlockingCaller) -> View:
    """Returns another blocking object for the same cluster, whose calls go through another caller."""
    view = view_class.__new__(view_class)
    vars(view).update(vars(kube), _caller=caller)
    return view


def arguments_of(kube: LocalCluster) -> Mapping[str, Any]:
    """Returns the keyword arguments with which `LocalCluster` creates an equal cluster."""
    return kube._arguments


def copy_pod_rules(kube: LocalCluster) -> dict[PodRule, frozenset[str]]:
    """Returns copies of the active rules of `kube.pods`, for a snapshot that another cluster restores."""
    fleet = backend_of(kube).planes.current.builtin.fleet
    if fleet is None:
        return {}
    return {copy(rule): takers for rule, takers in fleet.rules.active.items()}


def find_real_nodes(cluster: LocalBackend) -> RealNodes | None:
    """Returns the nodes of a running cluster, or None if they are simulated."""
    return cluster.planes.current.builtin.real_nodes


def set_store_tick(kube: LocalCluster, tick_ms: int) -> None:
    """Sets the tick interval of a store that has one member. Call it before the cluster starts."""
    backend_of(kube).cluster_store.single_tick_ms = tick_ms
