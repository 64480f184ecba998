"""The report about an etcd cluster after a test has failed. This module does not import pytest."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.failures import Failure

if TYPE_CHECKING:
    from kvcluster.cluster import Cluster

MAX_KEYS, MAX_REQUESTS = 100, 8
"""The maximum numbers of keys and of requests in a failure report, so that it fits on one screen."""


def describe_etcd(etcd: Cluster, failure: Failure) -> str:
    """Returns the keys of a cluster and its last requests."""
    try:
        lines = ["Keys: " + (", ".join(etcd.keys()[:MAX_KEYS]) or "none")]
    except STORE_ERRORS as error:  # it has no leader, for example
        lines = [f"The keys cannot be read: {error}"]
    with suppress(RuntimeError):  # intercept_requests=False
        if etcd.requests:
            lines += ["Last requests:", etcd.requests.tail(MAX_REQUESTS)]
    return "\n".join(lines)
