"""The CronJob controller: creates a Job at each scheduled time, and deletes old ones.

Each reconcile takes these steps:

1. Remove finished and missing Jobs from status.active.
2. Delete finished Jobs beyond the history limits.
3. Create the Job for the latest scheduled time that has passed, unless startingDeadlineSeconds have elapsed. If another
   Job is running, concurrencyPolicy Forbid skips the run, and Replace deletes the running Job first.
4. Requeue the CronJob for the next scheduled time.

A Job's name is derived from its scheduled time, so that each time gets at most one Job. If several times were
missed, only the latest gets a Job.

Upstream: pkg/controller/cronjob.
"""

from __future__ import annotations

import copy
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

from apiserver.client import Object, Objects, controller_of, is_deleting, reference_to
from apiserver.controllers.controller import ControllerContext, ObjectController, if_changed
from apiserver.controllers.job.status import find_true_condition, is_finished
from apiserver.controllers.workload.ownership import controller_reference, owner_of
from apiserver.controllers.workload.pod_control import is_namespace_terminating
from apiserver.errors import StatusError
from apiserver.objects.meta import format_time, parse_time
from apiserver.objects.meta.cron import CronError, Schedule, parse_schedule

CRON_JOBS = "batch/v1/cronjobs"
JOBS = "batch/v1/jobs"
SCHEDULED_AT = "batch.kubernetes.io/cronjob-scheduled-timestamp"
MANY_MISSED = 100
"""As upstream, more missed times than this cause a warning Event."""
MAX_COUNTED = 1000
"""Missed times are counted one by one, and a clock may jump by years. Any value above MANY_MISSED gives the same warning."""
NEXT_DELTA_S = 0.1
"""The delay after the scheduled time at which the CronJob is reconciled, to allow for clock skew.

Upstream: nextScheduleDelta.
"""


class CronJobController(ObjectController):
    resource = CRON_JOBS

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._jobs = context.informers.informer(JOBS)
        self._recorder = context.recorder("cronjob-controller")
        job_updated = if_changed(lambda job: (is_finished(job), controller_of(job)), self._on_job_event)
        self._jobs.add_handler(on_add=self._on_job_event, on_update=job_updated, on_delete=self._on_job_event)

    def _on_job_event(self, job: Object) -> None:
        owner = owner_of(job, "CronJob", self._objects)
        if owner is not None:
            self.enqueue(owner)

    # ------------------------------------------------------------------------------------------------ reconcile

    async def reconcile_object(self, key: str, cached: Object) -> None:
        cron_job = copy.deepcopy(cached)
        before = copy.deepcopy(cron_job.get("status") or {})
        uid = cron_job["metadata"]["uid"]
        jobs = [job for job in self._jobs.owned_by(uid) if (controller_of(job) or {}).get("uid") == uid]
        self._update_active(cron_job, jobs)
        jobs = await self._prune_finished_jobs(cron_job, jobs)
        wait_s = None
        if not is_deleting(cron_job) and not cron_job["spec"].get("suspend"):
            wait_s = await self._create_due_job(cron_job, jobs)
        if cron_job["status"] != before:
            await self._update_status(CRON_JOBS, cron_job, cron_job["status"])
        if wait_s is not None:
            self.queue.add_after(key, wait_s + NEXT_DELTA_S, is_routine=True)

    def _update_active(self, cron_job: Object, jobs: Objects) -> None:
        """Updates status.active: removes Jobs that are finished or gone, and records events for them."""
        status = cron_job.setdefault("status", {})
        known = {job["metadata"]["uid"]: job for job in jobs}
        kept = []
        for reference in status.get("active") or ():
            job = known.pop(reference.get("uid", ""), None)
            if job is None:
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
        _set_or_remove(status, "active", kept)
        # A completionTime is null if a client has set it to Go's zero time.
        done = [job["status"].get("completionTime") or "" for job in jobs if find_true_condition(job, "Complete")]
        latest = max([*done, status.get("lastSuccessfulTime") or ""])
        _set_or_remove(status, "lastSuccessfulTime", latest)

    async def _prune_finished_jobs(self, cron_job: Object, jobs: Objects) -> Objects:
        """Deletes finished Jobs beyond the history limits. Returns the remaining Jobs."""
        deleted = set()
        for type, field, default in (
            ("Complete", "successfulJobsHistoryLimit", 3),
            ("Failed", "failedJobsHistoryLimit", 1),
        ):
            finished = [job for job in jobs if find_true_condition(job, type)]
            finished.sort(key=lambda job: (job["status"].get("startTime") or "", job["metadata"]["name"]))
            for job in finished[: max(len(finished) - cron_job["spec"].get(field, default), 0)]:
                await self._delete(cron_job, job)
                deleted.add(job["metadata"]["uid"])
        return [job for job in jobs if job["metadata"]["uid"] not in deleted]

    async def _create_due_job(self, cron_job: Object, jobs: Objects) -> float | None:
        """Creates the Job that is due. Returns the seconds until the next scheduled time, or None if there is none."""
        spec, status = cron_job["spec"], cron_job["status"]
        now_s = self._clock.now_s()
        try:
            schedule = parse_schedule(spec["schedule"], spec.get("timeZone") or "")
        except CronError as error:
            reason, message = "UnparseableSchedule", f"invalid schedule: {spec['schedule']} : {error}"
            if spec.get("timeZone") and "location" in str(error):
                reason, message = "UnknownTimeZone", f"invalid timeZone: {spec['timeZone']}: {error}"
            self._recorder.event(cron_job, "Warning", reason, message)
            return None
        due_s = self._latest_due_time(cron_job, schedule, now_s)
        next_s = schedule.next_after(now_s)
        if next_s is None:
            # This is upstream's message for a schedule that never fires.
            detail = "time difference between two schedules is less than 1 second"
            self._recorder.event(
                cron_job, "Warning", "InvalidSchedule", f"invalid schedule: {spec['schedule']} : {detail}"
            )
        wait_s = None if next_s is None else next_s - now_s
        if due_s is None:
            return wait_s
        deadline_s = spec.get("startingDeadlineSeconds")
        if deadline_s is not None and due_s + deadline_s < now_s:
            when = datetime.fromtimestamp(due_s, UTC).strftime("%a, %d %b %Y %H:%M:%S +0000")
            self._recorder.event(cron_job, "Warning", "MissSchedule", f"Missed scheduled time to start a job: {when}")
            return wait_s
        name = f"{cron_job['metadata']['name']}-{int(due_s) // 60}"
        last = status.get("lastScheduleTime")
        if last and parse_time(last) >= due_s:
            return wait_s
        if any(job["metadata"]["name"] == name for job in jobs):  # it was created, but the status write was lost
            status["lastScheduleTime"] = format_time(due_s)
            return wait_s
        if spec.get("concurrencyPolicy") == "Forbid" and status.get("active"):
            message = "Not starting job because prior execution is running and concurrency policy is Forbid"
            self._recorder.event(cron_job, "Normal", "JobAlreadyActive", message)
            return wait_s
        if spec.get("concurrencyPolicy") == "Replace":
            running = {reference["uid"] for reference in status.get("active") or ()}
            for job in jobs:
                if job["metadata"]["uid"] in running:
                    await self._delete(cron_job, job)
            _set_or_remove(status, "active", [])
        await self._create(cron_job, name, due_s)
        return wait_s

    def _latest_due_time(self, cron_job: Object, schedule: Schedule, now_s: float) -> float | None:
        """Returns the latest scheduled time since the last run or the CronJob's creation, or None."""
        status, spec = cron_job["status"], cron_job["spec"]
        earliest_s = parse_time(status.get("lastScheduleTime") or cron_job["metadata"]["creationTimestamp"])
        if spec.get("startingDeadlineSeconds") is not None:
            earliest_s = max(earliest_s, now_s - spec["startingDeadlineSeconds"])
        following = schedule.next_after(earliest_s)
        if following is None or following > now_s:
            return None
        due_s, missed = following, 0
        while following is not None and following <= now_s:
            due_s, missed = following, missed + 1
            if missed == MAX_COUNTED:
                # There are too many missed times to count, so skip ahead to near the present.
                interval_s = max((due_s - earliest_s) / missed, 60.0)
                due_s = max(due_s, now_s - 2 * interval_s)
            following = schedule.next_after(due_s)
        if missed > MANY_MISSED:
            message = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew"
            self._recorder.event(cron_job, "Warning", "TooManyMissedTimes", message)
        return due_s

    # ------------------------------------------------------------------------------------------------ writes

    async def _create(self, cron_job: Object, name: str, due_s: float) -> None:
        built = build_job(cron_job, name, due_s)
        try:
            job = await self._client.create(JOBS, built)
        except StatusError as error:
            if is_namespace_terminating(error):
                return
            if error.reason != "AlreadyExists":
                self._recorder.event(cron_job, "Warning", "FailedCreate", f"Error creating job: {error.message}")
                raise
            job = await self._client.get(JOBS, name, cron_job["metadata"]["namespace"])
            if (controller_of(job) or {}).get("uid") != cron_job["metadata"]["uid"]:
                raise
        else:
            self._recorder.event(cron_job, "Normal", "SuccessfulCreate", f"Created job {name}")
        status = cron_job["status"]
        others = [r for r in status.get("active") or () if r["uid"] != job["metadata"]["uid"]]
        status["active"] = others if is_finished(job) else [*others, reference_to(job)]
        status["lastScheduleTime"] = format_time(due_s)

    async def _delete(self, cron_job: Object, job: Object) -> None:
        metadata = job["metadata"]
        try:
            await self._client.delete(
                JOBS, metadata["name"], metadata["namespace"], uid=metadata["uid"], propagation_policy="Background"
            )
        except StatusError as error:
            if error.reason in ("NotFound", "Conflict"):
                return
            self._recorder.event(cron_job, "Warning", "FailedDelete", f"Deleted job: {error.message}")
            raise
        self._recorder.event(cron_job, "Normal", "SuccessfulDelete", f"Deleted job {metadata['name']}")


def build_job(cron_job: Object, name: str, due_s: float) -> Object:
    template = cron_job["spec"]["jobTemplate"]
    metadata = template.get("metadata") or {}
    zone = cron_job["spec"].get("timeZone")
    when = datetime.fromtimestamp(due_s, ZoneInfo(zone) if zone else UTC).isoformat().replace("+00:00", "Z")
    job_metadata: Object = {
        "name": name,
        "namespace": cron_job["metadata"]["namespace"],
        "annotations": {**(metadata.get("annotations") or {}), SCHEDULED_AT: when},
        "ownerReferences": [controller_reference(cron_job)],
    }
    if metadata.get("labels"):
        job_metadata["labels"] = dict(metadata["labels"])
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": job_metadata, "spec": copy.deepcopy(template["spec"])}


def _set_or_remove(status: Object, name: str, value: object) -> None:
    if value:
        status[name] = value
    else:
        status.pop(name, None)
