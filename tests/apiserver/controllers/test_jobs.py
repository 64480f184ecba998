"""Jobs: completion, retries, indexes and policies."""

from __future__ import annotations

import pytest

from apiserver.controllers.job.indexes import COMPLETION_INDEX, MAX_INDEXES, format_indexes, index_of, parse_indexes
from apiserver.controllers.job.plan import count_pods, plan
from apiserver.controllers.job.policies import match_success
from apiserver.controllers.workload.pod_control import BURST
from apiserver.errors import StatusError
from tests.helpers.builders import job

JOBS = "batch/v1/jobs"
TRACKING = "batch.kubernetes.io/job-tracking"


@pytest.fixture
async def jobs(world):
    await world.run("job-controller")
    return world


async def status(world) -> dict:
    return (await world.one(JOBS, "work")).get("status") or {}


async def conditions(world) -> list[tuple[str, str, str]]:
    """Returns (type, status, reason) of each condition of the Job."""
    found = (await status(world)).get("conditions") or []
    return [(c["type"], c["status"], c["reason"]) for c in found]


async def active(world) -> list[str]:
    pods = (await world.undeleted_pods()).items()
    return [name for name, pod in pods if pod["status"]["phase"] in ("Pending", "Running")]


async def active_indexes(world) -> list[str]:
    pods = await world.pods()
    return sorted(
        pods[n]["metadata"]["annotations"]["batch.kubernetes.io/job-completion-index"] for n in await active(world)
    )


async def pod_of_index(world, index: int) -> str:
    """Returns the name of the active pod of an index."""
    pods = await world.pods()
    (found,) = [n for n in await active(world) if n.startswith(f"work-{index}-")]
    assert pods[found]["spec"]["hostname"] == f"work-{index}"
    return found


async def test_a_job_completes(jobs):
    await jobs.client.create(JOBS, job(completions=3, parallelism=2))
    await jobs.settle()
    pods = await jobs.pods()
    assert len(pods) == 2 and all(TRACKING in pod["metadata"]["finalizers"] for pod in pods.values())
    await jobs.ready()
    await jobs.settle()
    assert (await status(jobs))["ready"] == 2
    await jobs.finish(*await active(jobs))
    await jobs.settle()
    current = await status(jobs)
    assert (current["active"], current["succeeded"]) == (1, 2) and "completionTime" not in current
    await jobs.finish(*await active(jobs))
    await jobs.settle()
    current = await status(jobs)
    assert current["succeeded"] == 3 and current["completionTime"] and current["startTime"]
    assert (
        current["ready"] == current["terminating"] == 0
        and current["uncountedTerminatedPods"] == {}
        and "active" not in current
    )
    reached = ("True", "CompletionsReached")
    assert await conditions(jobs) == [("SuccessCriteriaMet", *reached), ("Complete", *reached)]
    assert not any(pod["metadata"].get("finalizers") for pod in (await jobs.pods()).values())
    assert ("Completed", "Job completed") in await jobs.events()


async def test_pods_have_the_labels_of_their_job(jobs):
    await jobs.client.create(JOBS, job())
    await jobs.settle()
    pods = await jobs.pods()
    uid = (await jobs.one(JOBS, "work"))["metadata"]["uid"]
    labels = next(iter(pods.values()))["metadata"]["labels"]
    assert labels["batch.kubernetes.io/job-name"] == labels["job-name"] == "work"
    assert labels["batch.kubernetes.io/controller-uid"] == labels["controller-uid"] == uid


async def test_a_finished_pod_that_is_deleted_at_once_is_counted(jobs):
    await jobs.client.create(JOBS, job())
    await jobs.settle()
    (name,) = await active(jobs)
    await jobs.finish(name)
    await jobs.client.delete("pods", name, "default", grace_period_s=0)
    await jobs.settle()
    assert (await status(jobs))["succeeded"] == 1 and not await jobs.pods()


async def test_failed_pods_are_retried_with_backoff_up_to_the_limit(jobs):
    await jobs.client.create(JOBS, job(backoffLimit=1))
    await jobs.settle()
    await jobs.finish(*await active(jobs), code=1)
    await jobs.settle()
    assert not await active(jobs) and (await status(jobs))["failed"] == 1
    jobs.clock.advance(11.0)
    await jobs.settle()
    await jobs.finish(*await active(jobs), code=1)
    await jobs.settle()
    assert (await status(jobs))["failed"] == 2
    exceeded = ("True", "BackoffLimitExceeded")
    assert await conditions(jobs) == [("FailureTarget", *exceeded), ("Failed", *exceeded)]
    assert ("BackoffLimitExceeded", "Job has reached the specified backoff limit") in await jobs.events()


async def test_the_backoff_grows_although_failed_pods_are_deleted(jobs):
    await jobs.client.create(JOBS, job())
    await jobs.settle()
    for wait_s in (10.0, 20.0, 40.0):
        (name,) = await active(jobs)
        await jobs.finish(name, code=1)
        await jobs.client.delete("pods", name, "default", grace_period_s=0)
        await jobs.settle()
        jobs.clock.advance(wait_s - 2.0)
        await jobs.settle()
        assert not await jobs.pods()
        jobs.clock.advance(3.0)
        await jobs.settle()


async def test_a_failed_pod_without_any_time_in_its_status_is_replaced(jobs):
    await jobs.client.create(JOBS, job())
    await jobs.settle()
    await jobs.set_status(*await active(jobs), {"phase": "Failed"})
    await jobs.settle()
    jobs.clock.advance(11.0)
    await jobs.settle()
    assert len(await active(jobs)) == 1


@pytest.mark.parametrize("mode", [{}, {"completionMode": "Indexed", "completions": 10_000}])
def test_few_pods_of_a_huge_job_are_planned_at_once(mode):
    huge = job(parallelism=10_000, **mode)
    assert len(plan(huge, count_pods(huge, [], ()), 0.0).create) == BURST


async def test_the_active_deadline_stops_running_pods(jobs):
    await jobs.client.create(JOBS, job(activeDeadlineSeconds=60, completions=2, parallelism=2))
    await jobs.settle()
    names = await active(jobs)
    for name in names:
        await jobs.client.bind(name, "default", "node-0")
    await jobs.ready()
    await jobs.settle()
    jobs.clock.advance(61.0)
    await jobs.settle()
    assert (await conditions(jobs))[0] == ("FailureTarget", "True", "DeadlineExceeded")
    assert len(await conditions(jobs)) == 1, "the Job failed before its pods had stopped"
    await jobs.remove_deleted_pods()
    await jobs.settle()
    assert (await conditions(jobs))[1] == ("Failed", "True", "DeadlineExceeded")
    assert (await status(jobs))["failed"] == 2 and not await jobs.pods()


async def test_a_suspended_job_has_no_pods_until_it_is_resumed(jobs):
    await jobs.client.create(JOBS, job(suspend=True))
    await jobs.settle()
    assert not await jobs.pods() and "startTime" not in await status(jobs)
    assert await conditions(jobs) == [("Suspended", "True", "JobSuspended")]
    await jobs.client.patch(JOBS, "work", {"spec": {"suspend": False}}, "default")
    await jobs.settle()
    assert len(await active(jobs)) == 1 and (await status(jobs))["startTime"]
    assert await conditions(jobs) == [("Suspended", "False", "JobResumed")]
    await jobs.client.patch(JOBS, "work", {"spec": {"suspend": True}}, "default")
    await jobs.settle()
    assert not await jobs.pods() and not (await status(jobs)).get("failed"), (
        "pods deleted by the suspension were counted as failed"
    )
    assert {"Suspended", "Resumed"} <= {reason for reason, _ in await jobs.events()}


async def test_lower_parallelism_deletes_pods_without_counting_failures(jobs):
    await jobs.client.create(JOBS, job(completions=10, parallelism=4))
    await jobs.settle()
    await jobs.client.patch(JOBS, "work", {"spec": {"parallelism": 1}}, "default")
    await jobs.settle()
    assert len(await active(jobs)) == 1 and not (await status(jobs)).get("failed")


async def test_of_equal_pods_the_lowest_indexes_are_deleted_first(jobs):
    await jobs.client.create(JOBS, job(completions=4, parallelism=4, completionMode="Indexed"))
    await jobs.settle()
    await jobs.client.patch(JOBS, "work", {"spec": {"parallelism": 1}}, "default")
    await jobs.settle()
    assert await active_indexes(jobs) == ["3"]


async def test_stopped_pods_are_not_ready_any_more(jobs, caplog):
    """The server rejects a status with more ready than active pods."""
    await jobs.client.create(JOBS, job(completions=10, parallelism=4))
    await jobs.settle()
    await jobs.ready()
    for name in await active(jobs):
        await jobs.client.bind(name, "default", "node-0")  # so that it takes a while to stop
    await jobs.settle()
    for parallelism in (1, 0):
        await jobs.client.patch(JOBS, "work", {"spec": {"parallelism": parallelism}}, "default")
        await jobs.settle()
        counts = {field: (await status(jobs)).get(field, 0) for field in ("active", "ready", "terminating")}
        assert counts == {"active": parallelism, "ready": parallelism, "terminating": 4 - parallelism}
    assert not caplog.messages


async def test_a_job_without_completions_finishes_after_its_running_pods(jobs):
    obj = job(parallelism=2)
    obj["spec"]["completions"] = None
    await jobs.client.create(JOBS, obj)
    await jobs.settle()
    first, second = await active(jobs)
    await jobs.finish(first)
    await jobs.settle()
    await jobs.client.patch(JOBS, "work", {"spec": {"parallelism": 0}}, "default")
    await jobs.settle()
    assert await active(jobs) == [second]
    await jobs.finish(second)
    await jobs.settle()
    assert ("Complete", "True", "CompletionsReached") in await conditions(jobs)


async def test_indexed_pods_get_their_index(jobs):
    await jobs.client.create(JOBS, job(completionMode="Indexed", completions=4, parallelism=2))
    await jobs.settle()
    assert await active_indexes(jobs) == ["0", "1"]
    pod = await jobs.one("pods", await pod_of_index(jobs, 1))
    assert pod["metadata"]["labels"]["batch.kubernetes.io/job-completion-index"] == "1"
    variable = pod["spec"]["containers"][0]["env"][0]
    assert variable["name"] == "JOB_COMPLETION_INDEX"
    await jobs.finish(await pod_of_index(jobs, 1))
    await jobs.settle()
    assert await active_indexes(jobs) == ["0", "2"]
    assert (await status(jobs))["completedIndexes"] == "1"
    for index in (0, 2, 3):
        await jobs.finish(await pod_of_index(jobs, index))
        await jobs.settle()
    current = await status(jobs)
    assert (current["completedIndexes"], current["succeeded"]) == ("0-3", 4)
    assert ("Complete", "True", "CompletionsReached") in await conditions(jobs)


async def test_each_index_can_have_its_own_retry_limit(jobs):
    obj = job(completionMode="Indexed", completions=2, parallelism=2, backoffLimitPerIndex=1)
    await jobs.client.create(JOBS, obj)
    await jobs.settle()
    await jobs.finish(await pod_of_index(jobs, 0), code=1)
    await jobs.finish(await pod_of_index(jobs, 1))
    await jobs.settle()
    jobs.clock.advance(11.0)
    await jobs.settle()
    again = await jobs.one("pods", await pod_of_index(jobs, 0))
    assert again["metadata"]["annotations"]["batch.kubernetes.io/job-index-failure-count"] == "1"
    await jobs.finish(again["metadata"]["name"], code=1)
    await jobs.settle()
    current = await status(jobs)
    assert (current["failedIndexes"], current["completedIndexes"]) == ("0", "1")
    assert ("Failed", "True", "FailedIndexes") in await conditions(jobs)


async def test_the_failures_of_an_index_are_counted_although_its_pods_are_deleted(jobs):
    obj = job(completionMode="Indexed", completions=1, backoffLimitPerIndex=1)
    await jobs.client.create(JOBS, obj)
    for _ in range(2):
        await jobs.settle()
        name = await pod_of_index(jobs, 0)
        await jobs.finish(name, code=1)
        await jobs.client.delete("pods", name, "default", grace_period_s=0)
        await jobs.settle()
        jobs.clock.advance(11.0)
    assert not await jobs.pods() and (await status(jobs))["failed"] == 2
    assert ("Failed", "True", "FailedIndexes") in await conditions(jobs)


async def test_an_index_that_was_removed_runs_again(jobs):
    await jobs.client.create(JOBS, job(completionMode="Indexed", completions=3, parallelism=3))
    await jobs.settle()
    await jobs.finish(await pod_of_index(jobs, 2))
    await jobs.settle()
    for size in (2, 3):
        await jobs.client.patch(JOBS, "work", {"spec": {"parallelism": size, "completions": size}}, "default")
        await jobs.settle()
        assert len(await active_indexes(jobs)) == size and "completedIndexes" not in await status(jobs)


async def test_a_pod_failure_policy_ignores_failures_or_fails_the_job(jobs):
    rules = [
        {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
        {"action": "FailJob", "onExitCodes": {"operator": "In", "values": [42]}},
    ]
    await jobs.client.create(JOBS, job(podFailurePolicy={"rules": rules}, completions=2, parallelism=2))
    await jobs.settle()
    first, second = await active(jobs)
    disrupted = {"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"}
    await jobs.finish(first, code=137, conditions=[disrupted])
    await jobs.settle()
    assert not (await status(jobs)).get("failed"), "the evicted pod was counted as failed"
    await jobs.finish(second, code=42)
    await jobs.settle()
    (target, failed) = (await status(jobs))["conditions"]
    assert (target["type"], failed["type"], failed["reason"]) == ("FailureTarget", "Failed", "PodFailurePolicy")
    message = f"Container c for pod default/{second} failed with exit code 42 matching FailJob rule at index 1"
    assert failed["message"] == message


async def test_a_new_spec_does_not_let_a_fail_job_rule_match_a_pod_that_has_just_stopped(jobs):
    work = job(podFailurePolicy={"rules": [{"action": "FailJob", "onExitCodes": {"operator": "In", "values": [143]}}]})
    work["spec"]["template"]["metadata"] = {"finalizers": ["example.com/hold"]}
    await jobs.client.create(JOBS, work)
    await jobs.settle()
    (stopped,) = await active(jobs)
    await jobs.client.patch(JOBS, "work", {"spec": {"suspend": True}}, "default")
    await jobs.settle()
    await jobs.finish(stopped, code=143)
    await jobs.settle()

    await jobs.client.patch(JOBS, "work", {"spec": {"suspend": False}}, "default")
    await jobs.settle()
    assert await conditions(jobs) == [("Suspended", "False", "JobResumed")]
    assert len(await active(jobs)) == 1


async def test_a_success_policy_completes_a_job_early(jobs):
    policy = {"rules": [{"succeededIndexes": "0", "succeededCount": 1}]}
    await jobs.client.create(JOBS, job(completionMode="Indexed", completions=3, parallelism=3, successPolicy=policy))
    await jobs.settle()
    await jobs.finish(await pod_of_index(jobs, 0))
    await jobs.settle()
    await jobs.remove_deleted_pods()
    await jobs.settle()
    met = ("True", "SuccessPolicy")
    assert await conditions(jobs) == [("SuccessCriteriaMet", *met), ("Complete", *met)]
    assert not (await status(jobs)).get("failed")


async def test_a_success_policy_waits_for_an_index_that_is_too_high_to_be_expanded(jobs):
    policy = {"rules": [{"succeededIndexes": f"0,{MAX_INDEXES}"}]}
    await jobs.client.create(JOBS, job(completionMode="Indexed", completions=MAX_INDEXES + 1, successPolicy=policy))
    await jobs.settle()
    await jobs.finish(await pod_of_index(jobs, 0))
    await jobs.settle()
    assert await conditions(jobs) == []


@pytest.mark.parametrize(
    ("rule", "is_met"),
    [
        ({"succeededIndexes": "1-2,5"}, True),
        ({"succeededIndexes": "1-3,5"}, False),
        ({"succeededIndexes": "2-4,6", "succeededCount": 1}, True),
        ({"succeededIndexes": "2-4,6", "succeededCount": 2}, False),
        ({"succeededCount": 3}, True),
        ({"succeededCount": 4}, False),
    ],
)
def test_a_success_rule_counts_the_succeeded_indexes_that_it_names(rule, is_met):
    indexed_job = job(completionMode="Indexed", completions=8, successPolicy={"rules": [rule]})
    assert bool(match_success(indexed_job, {1, 2, 5})) == is_met


async def test_a_job_managed_by_another_controller_is_ignored(jobs):
    await jobs.client.create(JOBS, job(managedBy="example.com/queue"))
    await jobs.settle()
    assert not await jobs.pods() and not await status(jobs)


async def test_pods_are_counted_once_although_status_writes_conflict(jobs):
    """A finished pod's uid is first written to status.uncountedTerminatedPods. It is counted when its finalizer is gone."""
    await jobs.client.create(JOBS, job(completions=2, parallelism=2))
    await jobs.settle()
    await jobs.finish(*await active(jobs))
    for number in range(5):  # each of these writes makes a write of the controller conflict
        await jobs.turn(3)
        patch = {"metadata": {"annotations": {"touched": str(number)}}}
        await jobs.client.patch(JOBS, "work", patch, "default")
    await jobs.until(lambda: is_complete(jobs), step_s=0.5)
    assert (await status(jobs))["succeeded"] == 2


async def is_complete(world) -> bool:
    return any(type == "Complete" for type, _, _ in await conditions(world))


async def test_the_pods_of_a_deleted_job_lose_their_finalizer(jobs):
    await jobs.client.create(JOBS, job())
    await jobs.settle()
    (name,) = await active(jobs)
    await jobs.client.delete(JOBS, "work", "default", propagation_policy="Background")
    await jobs.settle()
    try:
        assert not (await jobs.one("pods", name))["metadata"].get("finalizers")
    except StatusError as error:
        assert error.reason == "NotFound"


def test_indexes_are_formatted_as_in_kubernetes():
    assert format_indexes([]) == "" and format_indexes([1]) == "1"
    assert format_indexes([0, 1, 4, 5, 6, 9]) == "0,1,4-6,9"
    assert parse_indexes("0,1,4-6,9", 6) == {0, 1, 4, 5}
    assert parse_indexes("nonsense", 6) == set()
    too_long = "1" * 5000  # more digits than int() accepts
    assert parse_indexes(f"1,²,{too_long},0-{too_long}", 6) == {1}
    assert index_of({"metadata": {"annotations": {COMPLETION_INDEX: too_long}}}) is None
