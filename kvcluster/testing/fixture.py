"""The logic of the fixture `etcd`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest

import kvcluster
from kvcluster.support.sockets.proxies import bypassing_proxy
from kvcluster.testing.etcd_report import describe_etcd
from kvcluster.testing.reports import add_section
from kvcluster.testing.unused_faults import check_faults_of

if TYPE_CHECKING:
    from kvcluster.cluster import Cluster

SEED = 1
"""The default seed. It is constant, so that a failure is reproducible."""


def read_markers(node: pytest.Item, fixture: str) -> dict[str, Any]:
    """Merges the arguments from the markers of the function, its class and its module. The closest marker wins."""
    arguments: dict[str, Any] = {}
    for marker in reversed(list(node.iter_markers(fixture))):
        if marker.args:
            raise pytest.UsageError(f"{node.nodeid}: the marker {fixture} takes named arguments only, such as seed=2")
        arguments |= marker.kwargs
    return arguments


@contextmanager
def open_etcd(request: pytest.FixtureRequest, defaults: dict[str, Any]) -> Iterator[Cluster]:
    """Yields a new cluster for a test. `defaults` are the arguments of a test without markers."""
    arguments = {"seed": SEED, **defaults, **read_markers(request.node, "etcd")}
    with kvcluster.Cluster(**arguments) as cluster, bypassing_proxy(cluster.urls):
        add_section(request, arguments, partial(describe_etcd, cluster))
        check_faults_of(request.node, cluster)
        yield cluster
