"""The CronJob controller: creates a Job at each scheduled time, and deletes old ones.

Each reconcile takes these steps:

1. Remove finished and missing Jobs from status.active.
2. Delete finished Jobs beyond the history limits.
3. Create the Job for the latest scheduled time that has passed, unless startingDeadlineSeconds have elapsed. If another
   Job is running, concurrencyPolicy Forbid skips the run, and Replace deletes the running Job first.
4. Requeue the CronJob for the next scheduled time.

A Job's name is derived from its scheduled time, so that each time gets at most one Job. If several times were
missed, at most the latest gets a Job (cron_timing.py).

Upstream: pkg/controller/cronjob.
"""

from __future__ import annotations

import copy
from datetime import UTC, datetime
from typing import cast
from zoneinfo import ZoneInfo

from apiserver.client import Object, controller_of, is_deleting, key_of, reference_to
from apiserver.controllers.controller import Controller, ControllerContext, find_object, if_changed
from apiserver.controllers.job.cron_timing import NeverFiresError, find_missed, next_time_s
from apiserver.controllers.job.status import find_true_condition, is_finished
from apiserver.controllers.workload.ownership import controller_reference, owner_of
from apiserver.controllers.workload.pod_control import is_namespace_terminating
from apiserver.errors import StatusError
from apiserver.objects import api
from apiserver.objects.meta import format_time
from apiserver.objects.meta.values.cron import CronError, Schedule, parse_schedule

SCHEDULED_AT = "batch.kubernetes.io/cronjob-scheduled-timestamp"
RESYNC_S = 12 * 3600.0
"""The default of kube-controller-manager's --min-resync-period, after which it revisits a CronJob that it did not requeue."""
NEXT_DELTA_S = 0.1
"""The delay after the scheduled time at which the CronJob is reconciled, to allow for clock skew.

Upstream: nextScheduleDelta.
"""


class CronJobController(Controller):
    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._cron_jobs = context.informers.informer(api.CRON_JOBS)
        self._cron_jobs.add_handler(on_add=self.enqueue, on_update=self._on_cron_job_updated)
        self._jobs = context.informers.informer(api.JOBS)
        self._recorder = context.recorder("cronjob-controller")
        job_updated = if_changed(lambda job: (is_finished(job), controller_of(job)), self._on_job_event)
        self._jobs.add_handler(on_add=self._on_job_event, on_update=job_updated, on_delete=self._on_job_event)

    def _on_cron_job_updated(self, old: api.CronJob, new: api.CronJob) -> None:
        """As upstream, a new schedule only sets the timer. A time that it has already missed waits for the next reconcile."""
        if all(old["spec"].get(field) == new["spec"].get(field) for field in ("schedule", "timeZone")):
            self.enqueue(new)
            return
        schedule = self._parse_schedule(new)
        if schedule is None:
            return
        next_s = next_time_s(new, schedule, self._clock.now_s())
        if next_s is None:
            self.enqueue(new)  # the reconcile reports that the schedule never fires
        else:
            self._enqueue_at(key_of(new), next_s)

    def _enqueue_at(self, key: str, time_s: float) -> None:
        self.queue.add_after(key, time_s + NEXT_DELTA_S - self._clock.now_s(), is_routine=True)

    def _on_job_event(self, job: api.Job) -> None:
        owner = owner_of(job, "CronJob", self._cron_jobs)
        if owner is not None:
            self.enqueue(owner)

    # ------------------------------------------------------------------------------------------------ reconcile

    async def reconcile(self, key: str) -> None:
        cached = self._cron_jobs.store.find(key)
        if cached is None:
            return
        cron_job = copy.deepcopy(cached)
        before = copy.deepcopy(cron_job.get("status") or {})
        uid = cron_job["metadata"]["uid"]
        jobs = [job for job in self._jobs.owned_by(uid) if (controller_of(job) or {}).get("uid") == uid]
        await self._update_active(cron_job, jobs)
        jobs = await self._prune_finished_jobs(cron_job, jobs)
        next_s = None
        if not is_deleting(cron_job) and not cron_job["spec"].get("suspend"):
            next_s = await self._follow_schedule(cron_job, jobs, before.get("active") or [])
        if cron_job["status"] != before:
            await self._update_status(api.CRON_JOBS, cron_job, cron_job["status"])
        if next_s is not None:
            self._enqueue_at(key, next_s)

    async def _update_active(self, cron_job: api.CronJob, jobs: list[api.Job]) -> None:
        """Updates status.active: removes Jobs that are finished or gone, and records events for them."""
        status = cron_job.setdefault("status", {})
        known = {job["metadata"]["uid"]: job for job in jobs}
        kept = []
        for reference in status.get("active") or ():
            job = known.pop(reference.get("uid", ""), None)
            if job is None:
                # The informer may be late, or the Job has lost its owner. As upstream, it stays active until it is gone.
                if await self._find_job(cron_job, reference) is not None:
                    kept.append(reference)
                    continue
                message = f"Active job went missing: {reference.get('name', '')}"
                self._recorder.event(cron_job, "Normal", "MissingJob", message)
            elif is_finished(job):
                condition = "Complete" if find_true_condition(job, "Complete") else "Failed"
                message = f"Saw completed job: {job['metadata']['name']}, condition: {condition}"
                self._recorder.event(cron_job, "Normal", "SawCompletedJob", message)
            else:
                kept.append(reference)
        for job in known.values():
            if is_finished(job):
                continue
            if SCHEDULED_AT in (job["metadata"].get("annotations") or {}):
                kept.append(reference_to(job))  # this controller created it, but the status write was lost
            else:
                message = f"Saw a job that the controller did not create or forgot: {job['metadata']['name']}"
                self._recorder.event(cron_job, "Warning", "UnexpectedJob", message)
        status["active"] = kept
        if not kept:
            del status["active"]
        # A completionTime is null if a client has set it to Go's zero time.
        done = [job["status"].get("completionTime") or "" for job in jobs if find_true_condition(job, "Complete")]
        latest = max([*done, status.get("lastSuccessfulTime") or ""])
        status["lastSuccessfulTime"] = latest
        if not latest:
            del status["lastSuccessfulTime"]

    async def _find_job(self, cron_job: api.CronJob, reference: api.ObjectReference) -> api.Job | None:
        """Reads the Job that an entry of status.active names from the server, whoever owns it."""
        if not reference.get("name"):
            return None
        return await find_object(self._client, api.JOBS, reference["name"], cron_job["metadata"]["namespace"])

    async def _prune_finished_jobs(self, cron_job: api.CronJob, jobs: list[api.Job]) -> list[api.Job]:
        """Deletes finished Jobs beyond the history limits. Returns the remaining Jobs."""
        deleted = set()
        for type, limit in (
            ("Complete", cron_job["spec"].get("successfulJobsHistoryLimit", 3)),
            ("Failed", cron_job["spec"].get("failedJobsHistoryLimit", 1)),
        ):
            finished = [job for job in jobs if find_true_condition(job, type)]
            finished.sort(key=lambda job: (job["status"].get("startTime") or "", job["metadata"]["name"]))
            for job in finished[: max(len(finished) - limit, 0)]:
                await self._delete(cron_job, job)
                deleted.add(job["metadata"]["uid"])
        return [job for job in jobs if job["metadata"]["uid"] not in deleted]

    async def _follow_schedule(
        self, cron_job: api.CronJob, jobs: list[api.Job], stored_active: list[api.ObjectReference]
    ) -> float | None:
        """Creates the Job that is due. Returns the time of the next reconcile in Unix seconds, or None if there is none.

        `stored_active` is status.active as it was before this reconcile.
        """
        spec, status = cron_job["spec"], cron_job["status"]
        now_s = self._clock.now_s()
        schedule = self._parse_schedule(cron_job)
        if schedule is None:
            return None
        try:
            missed = find_missed(cron_job, schedule, now_s)
        except NeverFiresError as error:
            message = f"invalid schedule: {spec['schedule']} : {error}"
            self._recorder.event(cron_job, "Warning", "InvalidSchedule", message)
            return None
        if missed.needs_warning:
            message = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew"
            self._recorder.event(cron_job, "Warning", "TooManyMissedTimes", message)
        due_s = missed.latest_s
        if due_s is None:
            return next_time_s(cron_job, schedule, now_s)

        name = f"{cron_job['metadata']['name']}-{int(due_s) // 60}"
        if any(job["metadata"]["name"] == name for job in jobs):
            # Either the status write was lost, or `@every` fires again within the minute that the name stands for.
            is_known = any(reference.get("name") == name for reference in stored_active)
            if not is_known:
                status["lastScheduleTime"] = format_time(due_s)
        elif spec.get("concurrencyPolicy") == "Forbid" and status.get("active"):
            message = "Not starting job because prior execution is running and concurrency policy is Forbid"
            self._recorder.event(cron_job, "Normal", "JobAlreadyActive", message)
        else:
            if spec.get("concurrencyPolicy") == "Replace":
                await self._delete_active_jobs(cron_job, jobs)
            if not await self._create(cron_job, name, due_s):
                return now_s + RESYNC_S
        return next_time_s(cron_job, schedule, now_s)

    def _parse_schedule(self, cron_job: api.CronJob) -> Schedule | None:
        """Returns the schedule. If it is invalid, records an Event and returns None."""
        spec = cron_job["spec"]
        try:
            return parse_schedule(spec["schedule"], spec.get("timeZone") or "")
        except CronError as error:
            reason, message = "UnparseableSchedule", f'unparseable schedule: "{spec["schedule"]}" : {error}'
            if spec.get("timeZone") and "location" in str(error):
                zone = spec["timeZone"]
                reason, message = "UnknownTimeZone", f'invalid timeZone: "{zone}": unknown time zone {zone}'
            self._recorder.event(cron_job, "Warning", reason, message)
            return None

    # ------------------------------------------------------------------------------------------------ writes

    async def _create(self, cron_job: api.CronJob, name: str, due_s: float) -> bool:
        """Creates a Job and records it in the status. Returns False if its name is taken, or the namespace is terminating."""
        built = build_job(cron_job, name, due_s)
        try:
            job = await self._client.create(api.JOBS, built)
        except StatusError as error:
            if is_namespace_terminating(error):
                return False
            if error.reason != "AlreadyExists":
                self._recorder.event(cron_job, "Warning", "FailedCreate", f"Error creating job: {error.message}")
                raise
            job = await self._client.get(api.JOBS, name, cron_job["metadata"]["namespace"])
            if (controller_of(job) or {}).get("uid") != cron_job["metadata"]["uid"]:
                return False
        else:
            self._recorder.event(cron_job, "Normal", "SuccessfulCreate", f"Created job {name}")
        status = cron_job["status"]
        others = [
            reference for reference in status.get("active") or () if reference.get("uid") != job["metadata"]["uid"]
        ]
        status["active"] = others if is_finished(job) else [*others, reference_to(job)]
        status["lastScheduleTime"] = format_time(due_s)
        return True

    async def _delete_active_jobs(self, cron_job: api.CronJob, jobs: list[api.Job]) -> None:
        status = cron_job["status"]
        owned = {job["metadata"]["uid"]: job for job in jobs}
        for reference in status.get("active") or ():
            job = owned.get(reference.get("uid", "")) or await self._find_job(cron_job, reference)
            if job is not None:
                await self._delete(cron_job, job)
        status.pop("active", None)

    async def _delete(self, cron_job: api.CronJob, job: api.Job) -> None:
        metadata = job["metadata"]
        try:
            await self._client.delete(
                api.JOBS, metadata["name"], metadata["namespace"], uid=metadata["uid"], propagation_policy="Background"
            )
        except StatusError as error:
            if error.reason in ("NotFound", "Conflict"):
                return
            self._recorder.event(cron_job, "Warning", "FailedDelete", f"Deleted job: {error.message}")
            raise
        self._recorder.event(cron_job, "Normal", "SuccessfulDelete", f"Deleted job {metadata['name']}")


def build_job(cron_job: api.CronJob | Object, name: str, due_s: float) -> api.Job:
    cron_job = cast(api.CronJob, cron_job)  # it may be a user's manifest
    template = cron_job["spec"]["jobTemplate"]
    metadata = template.get("metadata") or {}
    zone = cron_job["spec"].get("timeZone")
    when = datetime.fromtimestamp(due_s, ZoneInfo(zone) if zone else UTC).isoformat().replace("+00:00", "Z")
    job_metadata: api.ObjectMeta = {
        "name": name,
        "namespace": cron_job["metadata"]["namespace"],
        "annotations": {**(metadata.get("annotations") or {}), SCHEDULED_AT: when},
        "ownerReferences": [controller_reference(cron_job)],
    }
    if metadata.get("labels"):
        job_metadata["labels"] = dict(metadata["labels"])
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": job_metadata, "spec": copy.deepcopy(template["spec"])}
