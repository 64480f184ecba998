"""The TTL-after-finished controller: deletes finished Jobs and their pods after ttlSecondsAfterFinished.

Upstream: pkg/controller/ttlafterfinished.
"""

from __future__ import annotations

from apiserver.client import is_deleting
from apiserver.controllers.controller import ObjectController, delete_object
from apiserver.controllers.job.status import find_true_condition
from apiserver.objects import api
from apiserver.objects.meta import parse_time


class TtlAfterFinishedController(ObjectController[api.Job]):
    resource = api.JOBS

    def _changed(self, job: api.Job) -> None:
        if not is_deleting(job) and _expires_s(job) is not None:
            self.enqueue(job)

    async def reconcile_object(self, key: str, job: api.Job) -> None:
        if is_deleting(job) or (expires_s := _expires_s(job)) is None:
            return
        remaining_s = expires_s - self._clock.now_s()
        if remaining_s > 0:
            self.queue.add_after(key, remaining_s, is_routine=True)
            return
        version = job["metadata"]["resourceVersion"]
        await delete_object(self._client, api.JOBS, job, resource_version=version, propagation_policy="Foreground")


def _expires_s(job: api.Job) -> float | None:
    """Returns the Job's expiry time in seconds since the epoch, or None if it is unfinished or has no TTL."""
    ttl_s = job["spec"].get("ttlSecondsAfterFinished")
    finished = find_true_condition(job, "Complete") or find_true_condition(job, "Failed")
    if ttl_s is None or finished is None or not finished.get("lastTransitionTime"):
        return None
    return parse_time(finished["lastTransitionTime"]) + float(ttl_s)
