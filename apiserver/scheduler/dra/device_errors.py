"""Errors of the DRA allocator (devices/), defined here so that the plugin can handle them without importing it.

Upstream: k8s.io/dynamic-resource-allocation/structured.
"""

from __future__ import annotations

from typing import NamedTuple


class DeviceAllocationError(Exception):
    """A claim, DeviceClass or pool is invalid, so trying other nodes is useless. The messages are kube-scheduler's.

    kube-scheduler treats this as an error, and retries the pod with backoff.
    """


class MissingClassError(DeviceAllocationError):
    """A request names a DeviceClass that does not exist. The pod is unschedulable until DeviceClasses change."""


class DeviceRejection(NamedTuple):
    """The reason why allocation failed on a node, with upstream's message, such as "cannot allocate all claims"."""

    reason: str
