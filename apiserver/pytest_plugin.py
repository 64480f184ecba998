"""Typed pytest markers for the `kube` and `etcd` fixtures, so that editors and type checkers know the arguments.

    @mark_kube(nodes=3, time="manual")               # the same as pytest.mark.kube
    def test_eviction(kube: LocalCluster): ...

The fixtures are in kvcluster.pytest_plugin. Loading this module as a plugin also loads the fixtures.
This module has no assertions, so it opts out of assertion rewriting: PYTEST_DONT_REWRITE.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

import pytest

__all__ = [
    "mark_etcd",
    "mark_kube",
]


pytest_plugins = ["kvcluster.pytest_plugin"]

if TYPE_CHECKING:  # collecting tests does not load the clusters
    from apiserver.testing.local import LocalCluster
    from kvcluster.cluster import Cluster

    def _mark[**P](cluster: Callable[P, object]) -> Callable[P, pytest.MarkDecorator]: ...

    mark_kube = _mark(LocalCluster)
    """`pytest.mark.kube`, typed with the arguments of `LocalCluster`."""
    mark_etcd = _mark(Cluster)
    """`pytest.mark.etcd`, typed with the arguments of `Cluster`."""
else:
    mark_kube, mark_etcd = pytest.mark.kube, pytest.mark.etcd
