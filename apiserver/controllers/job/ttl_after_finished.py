"""The TTL-after-finished controller: deletes finished Jobs and their pods after ttlSecondsAfterFinished.

Upstream: pkg/controller/ttlafterfinished.
"""

from __future__ import annotations

from apiserver.client import Object, is_deleting
from apiserver.controllers.controller import ObjectController, delete_object
from apiserver.controllers.job.status import find_true_condition
from apiserver.objects.meta import parse_time

JOBS = "batch/v1/jobs"


class TtlAfterFinishedController(ObjectController):
    resource = JOBS

    def _changed(self, job: Object) -> None:
        if not is_deleting(job) and _expires_s(job) is not None:
            self.enqueue(job)

    async def reconcile_object(self, key: str, job: Object) -> None:
        if is_deleting(job) or (expires_s := _expires_s(job)) is None:
            return
        remaining_s = expires_s - self._clock.now_s()
        if remaining_s > 0:
            self.queue.add_after(key, remaining_s, is_routine=True)
            return
        version = job["metadata"]["resourceVersion"]
        await delete_object(self._client, JOBS, job, resource_version=version, propagation_policy="Foreground")


def _expires_s(job: Object) -> float | None:
    """Returns the Job's expiry time in seconds since the epoch, or None if it is unfinished or has no TTL."""
    ttl_s = job["spec"].get("ttlSecondsAfterFinished")
    finished = find_true_condition(job, "Complete") or find_true_condition(job, "Failed")
    if ttl_s is None or finished is None or not finished.get("lastTransitionTime"):
        return None
    return parse_time(finished["lastTransitionTime"]) + float(ttl_s)
