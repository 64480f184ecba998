"""Lease (coordination.k8s.io/v1): held by a leader or a node, which renews it to show that it is alive.

Upstream: pkg/apis/coordination/validation, pkg/registry/coordination/lease.
"""

from __future__ import annotations

from apiserver.errors import Causes
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import not_negative
from apiserver.objects.kinds.tables import AGE, NAME, column, table_of
from apiserver.objects.meta import invalid


def _validate(lease: api.Lease) -> Causes:
    spec = lease.get("spec") or {}
    seconds = spec.get("leaseDurationSeconds")
    if seconds is not None and seconds <= 0:
        yield invalid("spec.leaseDurationSeconds", seconds, "must be greater than 0")
    yield from not_negative(spec.get("leaseTransitions"), "spec.leaseTransitions")


RESOURCE = declare(
    "coordination.k8s.io/v1 leases",
    api.Lease,
    table=table_of(NAME, column("Holder", "spec.holderIdentity"), AGE),
    unconditional_update=False,
    create_on_update=True,
    shares_fields=True,
    validate=_validate,
)
