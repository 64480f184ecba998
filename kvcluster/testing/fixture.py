"""The logic of the fixture `etcd`."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

import pytest

import kvcluster
from kvcluster.testing.cache import ClusterCache
from kvcluster.testing.reports import add_section

if TYPE_CHECKING:
    from kvcluster.cluster import Cluster

SEED = 1
"""The default seed. It is constant, so that a failure is reproducible."""
MAX_KEYS = 100
"""The maximum number of keys in a failure report, so that it fits on one screen. Later keys are left out."""


def read_markers(node: pytest.Item, fixture: str) -> dict[str, Any]:
    """Merges the arguments from the markers of the function, its class and its module. The closest marker wins."""
    arguments: dict[str, Any] = {}
    for marker in reversed(list(node.iter_markers(fixture))):
        if marker.args:
            raise pytest.UsageError(f"{node.nodeid}: the marker {fixture} takes named arguments only, such as seed=2")
        arguments |= marker.kwargs
    return arguments


def open_etcd(request: pytest.FixtureRequest, defaults: dict[str, Any], clusters: ClusterCache) -> Cluster:
    """Returns the running cluster for a test. `defaults` are the arguments of a test without markers."""
    arguments = {"seed": SEED, **defaults, **read_markers(request.node, "etcd")}
    cluster: Cluster = clusters.get(kvcluster.Cluster, arguments)
    add_section(request, arguments, partial(_describe, cluster))
    return cluster


def _describe(etcd: Cluster, context: str) -> str:
    return "Keys: " + (", ".join(etcd.keys()[:MAX_KEYS]) or "none")
