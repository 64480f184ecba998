"""CronJobs and the TTL of finished Jobs. The clock starts at 2023-11-14T22:13:20Z."""

from __future__ import annotations

import pytest

from tests.apiserver.controllers.conftest import World
from tests.helpers import builders

CRON_JOBS = "batch/v1/cronjobs"
JOBS = "batch/v1/jobs"


@pytest.fixture
async def crons(world):
    await world.run("cronjob-controller")
    return world


def cron_job(schedule: str = "*/5 * * * *", **spec) -> dict:
    pod = {"containers": [{"name": "c", "image": "i"}], "restartPolicy": "Never"}
    template = {
        "metadata": {"labels": {"made": "by-cron"}, "annotations": {"a": "b"}},
        "spec": {"template": {"spec": pod}},
    }
    metadata = {"name": "tick", "namespace": "default"}
    spec = {"schedule": schedule, "jobTemplate": template, **spec}
    return {"metadata": metadata, "spec": spec}


async def advance(world, seconds: float, steps: int = 1) -> None:
    for _ in range(steps):
        world.clock.advance(seconds / steps)
        await world.settle()


async def finish(world, name: str, type: str = "Complete", now: str = "2023-11-14T23:00:00Z") -> None:
    """Sets the status of a finished Job. `type` is "Complete" or "Failed"."""
    reason = {"Complete": "CompletionsReached", "Failed": "BackoffLimitExceeded"}[type]
    before = {"Complete": "SuccessCriteriaMet", "Failed": "FailureTarget"}[type]
    conditions = [{"type": t, "status": "True", "reason": reason, "lastTransitionTime": now} for t in (before, type)]
    status = {"conditions": conditions, "startTime": now, **({"completionTime": now} if type == "Complete" else {})}
    if type == "Complete":
        status["succeeded"] = 1
    await world.client.patch_status(JOBS, name, {"status": status}, "default", patch_type="merge")


async def status(world) -> dict:
    return (await world.one(CRON_JOBS, "tick")).get("status") or {}


async def test_a_job_is_created_at_each_scheduled_time(crons):
    await crons.client.create(CRON_JOBS, cron_job())
    await crons.settle()
    assert not await crons.names(JOBS)
    await advance(crons, 101.0)
    (name,) = await crons.names(JOBS)
    job = await crons.one(JOBS, name)
    assert name == f"tick-{1_700_000_100 // 60}"
    assert job["metadata"]["labels"] == {"made": "by-cron"} and job["metadata"]["annotations"]["a"] == "b"
    assert job["metadata"]["annotations"]["batch.kubernetes.io/cronjob-scheduled-timestamp"] == "2023-11-14T22:15:00Z"
    (owner,) = job["metadata"]["ownerReferences"]
    assert (owner["kind"], owner["controller"]) == ("CronJob", True)
    current = await status(crons)
    assert current["lastScheduleTime"] == "2023-11-14T22:15:00Z"
    assert [reference["name"] for reference in current["active"]] == [name]
    await advance(crons, 300.0)
    assert len(await crons.names(JOBS)) == 2
    await finish(crons, name)
    await crons.settle()
    current = await status(crons)
    assert len(current["active"]) == 1 and current["lastSuccessfulTime"] == "2023-11-14T23:00:00Z"
    events = await crons.events()
    assert ("SuccessfulCreate", f"Created job {name}") in events
    assert ("SawCompletedJob", f"Saw completed job: {name}, condition: Complete") in events


async def test_forbid_keeps_and_replace_deletes_a_running_job(crons):
    await crons.client.create(CRON_JOBS, cron_job(concurrencyPolicy="Forbid"))
    await crons.settle()
    await advance(crons, 700.0, 3)
    (first,) = await crons.names(JOBS)
    assert "JobAlreadyActive" in {reason for reason, _ in await crons.events()}
    await crons.client.patch(CRON_JOBS, "tick", {"spec": {"concurrencyPolicy": "Replace"}}, "default")
    await advance(crons, 300.0)
    (second,) = await crons.names(JOBS)
    assert second > first


async def test_a_resumed_cron_job_runs_once_for_the_missed_times(crons):
    await crons.client.create(CRON_JOBS, cron_job(suspend=True))
    await crons.settle()
    await advance(crons, 2000.0)
    assert not await crons.names(JOBS)
    await crons.client.patch(CRON_JOBS, "tick", {"spec": {"suspend": False}}, "default")
    await crons.settle()
    assert len(await crons.names(JOBS)) == 1


async def test_no_job_is_created_after_the_starting_deadline(crons):
    await crons.client.create(CRON_JOBS, cron_job("@hourly", startingDeadlineSeconds=10, suspend=True))
    await crons.settle()
    await advance(crons, 3600.0)
    await crons.client.patch(CRON_JOBS, "tick", {"spec": {"suspend": False}}, "default")
    await crons.settle()
    assert not await crons.names(JOBS)


async def test_finished_jobs_beyond_the_history_limits_are_deleted(crons):
    await crons.client.create(CRON_JOBS, cron_job(successfulJobsHistoryLimit=1, failedJobsHistoryLimit=0))
    await crons.settle()
    for type in ("Complete", "Complete", "Failed"):
        await advance(crons, 300.0)
        for name in await crons.names(JOBS):
            if not ((await crons.one(JOBS, name)).get("status") or {}).get("conditions"):
                await finish(crons, name, type)
        await crons.settle()
    assert len(await crons.names(JOBS)) == 1


async def test_a_year_of_missed_times_creates_one_job_and_a_warning(crons):
    await crons.client.create(CRON_JOBS, cron_job("* * * * *", suspend=True))
    await crons.settle()
    await advance(crons, 365 * 86400.0)
    await crons.client.patch(CRON_JOBS, "tick", {"spec": {"suspend": False}}, "default")
    await crons.settle()
    (name,) = await crons.names(JOBS)
    assert name == f"tick-{int(crons.clock.now_s()) // 60}"
    assert "TooManyMissedTimes" in {reason for reason, _ in await crons.events()}


async def test_an_uneven_schedule_loses_its_missed_times_and_then_continues(crons):
    await crons.client.create(CRON_JOBS, cron_job("* 12 * * *", suspend=True))
    await advance(crons, 30 * 86400.0)
    await crons.client.patch(CRON_JOBS, "tick", {"spec": {"suspend": False}}, "default")
    await crons.settle()
    assert not await crons.names(JOBS) and not await crons.events()
    await advance(crons, 13 * 3600 + 46 * 60 + 41.0)
    assert (await status(crons))["lastScheduleTime"] == "2023-12-15T12:00:00Z"


async def test_an_interval_keeps_its_phase_when_the_cron_job_is_resumed(crons):
    await crons.client.create(CRON_JOBS, cron_job("@every 1h", suspend=True))
    await advance(crons, 1800.0)
    await crons.client.patch(CRON_JOBS, "tick", {"spec": {"suspend": False}}, "default")
    await crons.settle()
    await advance(crons, 1801.0)
    assert (await status(crons))["lastScheduleTime"] == "2023-11-14T23:13:20Z"


async def test_a_new_schedule_starts_at_its_next_time(crons):
    await crons.client.create(CRON_JOBS, cron_job("@yearly"))
    await crons.settle()
    await advance(crons, 3600.0)
    await crons.client.patch(CRON_JOBS, "tick", {"spec": {"schedule": "@hourly"}}, "default")
    await crons.settle()
    assert not await crons.names(JOBS)
    await advance(crons, 2801.0)
    assert (await status(crons))["lastScheduleTime"] == "2023-11-15T00:00:00Z"


async def test_a_foreign_job_with_the_due_name_stalls_the_cron_job_until_a_resync(crons):
    taken = {"metadata": {"name": f"tick-{1_700_000_100 // 60}"}, "spec": cron_job()["spec"]["jobTemplate"]["spec"]}
    await crons.client.create(JOBS, taken, "default")
    await crons.client.create(CRON_JOBS, cron_job())
    await crons.settle()
    await advance(crons, 101.0)
    await advance(crons, 3600.0)
    assert len(await crons.names(JOBS)) == 1
    await advance(crons, 12 * 3600.0)
    assert len(await crons.names(JOBS)) == 2


async def test_an_event_reports_a_schedule_that_never_fires(crons):
    await crons.client.create(CRON_JOBS, cron_job("0 0 31 2 *"))
    await crons.settle()
    why = "invalid schedule: 0 0 31 2 * : time difference between two schedules is less than 1 second"
    assert await crons.events() == [("InvalidSchedule", why)]


async def test_the_schedule_uses_the_time_zone(crons):
    await crons.client.create(CRON_JOBS, cron_job("0 18 * * *", timeZone="America/New_York"))
    await crons.settle()
    await advance(crons, 3600.0, 2)
    (job,) = await crons.all(JOBS)
    when = job["metadata"]["annotations"]["batch.kubernetes.io/cronjob-scheduled-timestamp"]
    assert when == "2023-11-14T18:00:00-05:00"


async def test_finished_jobs_are_deleted_after_their_ttl(world):
    await world.run("ttl-after-finished-controller")
    template = {"spec": {"containers": [{"name": "c", "image": "i"}], "restartPolicy": "Never"}}
    spec = {"template": template, "ttlSecondsAfterFinished": 3600}
    await world.client.create(JOBS, {"metadata": {"name": "work", "namespace": "default"}, "spec": spec})
    await finish(world, "work")
    await world.settle()
    world.clock.advance(3600.0)
    await world.settle()
    assert "deletionTimestamp" not in (await world.one(JOBS, "work"))["metadata"], "deleted before its TTL"
    world.clock.advance(3600.0)
    await world.settle()
    job = await world.one(JOBS, "work")
    assert job["metadata"]["finalizers"] == ["foregroundDeletion"] and job["metadata"]["deletionTimestamp"]


async def test_a_job_whose_ttl_is_extended_during_its_deletion_stays(api, client, clock):
    world = World(client, clock)
    await client.create(JOBS, builders.job(ttlSecondsAfterFinished=0))
    await finish(world, "work", now="2023-11-14T22:00:00Z")
    api.overtake("DELETE", lambda: client.patch(JOBS, "work", {"spec": {"ttlSecondsAfterFinished": 3600}}, "default"))
    await world.run("ttl-after-finished-controller")
    await world.settle()
    await world.stop()
    job = await world.one(JOBS, "work")
    assert (job["spec"]["ttlSecondsAfterFinished"], job["metadata"].get("deletionTimestamp")) == (3600, None)


async def test_an_active_reference_without_a_uid_is_dropped(crons):
    await crons.client.create(CRON_JOBS, cron_job())
    active = {"status": {"active": [{"name": "gone"}]}}
    await crons.client.patch_status(CRON_JOBS, "tick", active, "default", patch_type="merge")
    await crons.settle()
    assert not (await status(crons)).get("active")


async def test_a_job_that_has_completed_at_gos_zero_time_does_not_stop_its_cron_job(crons):
    await crons.client.create(CRON_JOBS, cron_job())
    await crons.settle()
    await advance(crons, 101.0)
    (name,) = await crons.names(JOBS)

    await finish(crons, name, now="0001-01-01T00:00:00Z")
    await advance(crons, 300.0)

    assert len(await crons.names(JOBS)) == 2


@pytest.mark.parametrize("policy", ["Forbid", "Replace"])
async def test_a_running_job_that_has_lost_its_owner_stays_active(crons, policy: str):
    await crons.client.create(CRON_JOBS, cron_job(concurrencyPolicy=policy))
    await crons.settle()
    await advance(crons, 101.0)
    (first,) = await crons.names(JOBS)
    await crons.client.patch(JOBS, first, {"metadata": {"ownerReferences": None}}, "default")
    await advance(crons, 300.0)
    (name,) = await crons.names(JOBS)
    assert (name == first) is (policy == "Forbid")
    assert [reference["name"] for reference in (await status(crons))["active"]] == [name]
    assert "MissingJob" not in dict(await crons.events())
