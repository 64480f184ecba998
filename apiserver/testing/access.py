"""What an application, such as `explore`, may use of a LocalCluster besides its public methods.

These are functions and not attributes, so that editors do not offer them to the authors of tests.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from apiserver.testing.aio import AsyncLocalCluster
from apiserver.testing.sync import FakeCluster, LocalCluster
from kvcluster.support.process.loop_thread import LoopThread


def backend_of(kube: FakeCluster) -> AsyncLocalCluster:
    """Returns the asynchronous cluster. Its methods must be called in the event loop of `thread_of(kube)`."""
    return kube._inner.backend


def thread_of(kube: FakeCluster) -> LoopThread:
    """Returns the thread in which the cluster runs."""
    return kube._thread


def arguments_of(kube: LocalCluster) -> Mapping[str, Any]:
    """Returns the keyword arguments with which `LocalCluster` creates an equal cluster."""
    return kube._arguments
