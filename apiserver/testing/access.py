"""The interface of the fake cluster for applications, such as `explore`: its classes, and access to some internals.

The internals are behind functions and not attributes, so that editors do not offer them to the authors of tests.
"""

from __future__ import annotations

from collections.abc import Mapping
from copy import copy
from pathlib import Path
from typing import TYPE_CHECKING, Any

from apiserver.cluster.snapshots import ClusterSnapshot
from apiserver.cluster.triggers import ROLE_AGGREGATION
from apiserver.scheduler import SchedulerConfig
from apiserver.testing.aio import LocalBackend
from apiserver.testing.sync import FakeCluster, LocalCluster
from kvcluster.support.process.loop_thread import LoopThread

if TYPE_CHECKING:
    from apiserver.nodes.simulated import PodRule


def backend_of(kube: FakeCluster) -> LocalBackend:
    """Returns the asynchronous cluster. Its methods must be called in the event loop of `thread_of(kube)`."""
    return kube._inner.backend


def thread_of(kube: FakeCluster) -> LoopThread:
    """Returns the thread in which the cluster runs."""
    return kube._thread


def arguments_of(kube: LocalCluster) -> Mapping[str, Any]:
    """Returns the keyword arguments with which `LocalCluster` creates an equal cluster."""
    return kube._arguments


def copy_pod_rules(kube: FakeCluster) -> list[PodRule]:
    """Returns copies of the active rules of `kube.pods`, for a snapshot that another cluster restores."""
    fleet = backend_of(kube)._started_plane.builtin.fleet
    if fleet is None:
        return []
    return [copy(rule) for rule in fleet.rules.active]


def find_containerd_dir(cluster: LocalBackend) -> Path | None:
    """Returns the state directory of the containerd that a running cluster has started, or None if it has none."""
    nodes = cluster._started_plane.builtin.real_nodes
    return None if nodes is None else nodes.containerd_dir


def set_store_tick(kube: FakeCluster, tick_ms: int) -> None:
    """Sets the tick interval of a store that has one member. Call it before the cluster starts."""
    backend_of(kube)._store.single_tick_ms = tick_ms
