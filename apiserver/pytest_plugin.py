"""The markers of the fixtures `kube` and `etcd`, with arguments that editors and type checkers know.

    @mark_kube(nodes=3, time="manual")               # the same as pytest.mark.kube
    def test_eviction(kube: LocalCluster): ...

The fixtures are in kvcluster.pytest_plugin. Naming this module as a plugin loads that one.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, ParamSpec

import pytest

P = ParamSpec("P")

pytest_plugins = ["kvcluster.pytest_plugin"]

if TYPE_CHECKING:  # collecting tests does not load the clusters
    from apiserver.cluster import LocalCluster
    from kvcluster.cluster import Cluster

    def _mark(cluster: Callable[P, object]) -> Callable[P, pytest.MarkDecorator]: ...

    mark_kube, mark_etcd = _mark(LocalCluster), _mark(Cluster)
else:
    mark_kube, mark_etcd = pytest.mark.kube, pytest.mark.etcd
