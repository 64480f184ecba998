"""Caches per-pod results for the ReplicaSet controller, so that a reconcile re-evaluates only the changed pods."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from apiserver.client import is_ready
from apiserver.controllers.workload.pods import is_active, is_terminating
from apiserver.objects import api

ReplicaOwner = api.ReplicaSet | api.ReplicationController


class Replica(NamedTuple):
    """The cached results for one version of a pod.

    `is_matching` refers to the owner's selector, and `has_all_labels` to the labels of its template.
    """

    pod: api.Pod
    is_matching: bool
    is_active: bool
    is_terminating: bool
    has_all_labels: bool
    is_ready: bool


class ReplicaCache:
    """The cache of one owner, valid until its spec changes. `matches` is the predicate of its selector."""

    def __init__(self, owner: ReplicaOwner, matches: Callable[[api.Pod], bool]) -> None:
        self.version = version_of(owner)
        self._matches = matches
        self._labels = ((owner["spec"]["template"].get("metadata") or {}).get("labels") or {}).items()
        self._entries: dict[str, Replica] = {}

    def __len__(self) -> int:
        return len(self._entries)

    def find(self, pod: api.Pod) -> Replica:
        """Returns the results for this version of the pod, and computes them if necessary."""
        metadata = pod["metadata"]
        entry = self._entries.get(metadata["name"])
        if entry is None or entry.pod is not pod:
            has_all_labels = self._labels <= (metadata.get("labels") or {}).items()
            entry = self._entries[metadata["name"]] = Replica(
                pod, self._matches(pod), is_active(pod), is_terminating(pod), has_all_labels, is_ready(pod)
            )
        return entry

    def evict_all_except(self, replicas: list[Replica]) -> None:
        """Evicts the cache entries of all pods except `replicas`."""
        if len(self._entries) > len(replicas):
            self._entries = {replica.pod["metadata"]["name"]: replica for replica in replicas}


def version_of(owner: ReplicaOwner) -> tuple[str, int]:
    """Returns the owner's UID and generation, which change with its spec."""
    metadata = owner["metadata"]
    return metadata["uid"], metadata.get("generation", 0)
