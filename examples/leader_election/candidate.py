"""Leader election with a Lease object: one of several processes is the leader, until it stops renewing the lease."""

from __future__ import annotations

import time
from collections.abc import Callable
from datetime import UTC, datetime

from kubernetes import client
from kubernetes.client.exceptions import ApiException


class Candidate:
    """A candidate for leadership. Call `lead` every few seconds. Tests pass their cluster's clock as `now_s`."""

    def __init__(
        self, api: client.CoordinationV1Api, name: str, duration_s: int = 15, now_s: Callable[[], float] = time.time
    ) -> None:
        self._api = api
        self._name = name
        self._duration_s = duration_s
        self._now_s = now_s

    def lead(self) -> bool:
        """Acquires or renews the lease. Returns whether this candidate is the leader."""
        now = datetime.fromtimestamp(self._now_s(), UTC)
        try:
            lease = self._api.read_namespaced_lease("leader", "default")
        except ApiException as error:
            if error.status != 404:
                raise
            lease = client.V1Lease(metadata=client.V1ObjectMeta(name="leader"), spec=client.V1LeaseSpec())
        spec = lease.spec
        if (
            spec.holder_identity not in (None, self._name)
            and (now - spec.renew_time).total_seconds() < self._duration_s
        ):
            return False
        spec.holder_identity, spec.renew_time, spec.lease_duration_seconds = self._name, now, self._duration_s
        try:
            if lease.metadata.resource_version is None:
                self._api.create_namespaced_lease("default", lease)
            else:
                self._api.replace_namespaced_lease("leader", "default", lease)
        except ApiException as error:
            if error.status != 409:
                raise
            return False  # another candidate was faster
        return True
