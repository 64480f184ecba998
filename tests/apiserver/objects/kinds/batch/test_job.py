"""Validation, defaults and table rows of Job (batch/v1)."""

from __future__ import annotations

from typing import Any

from tests.apiserver.objects.kinds.cases import (
    accepted,
    ago,
    defaulted,
    defaults,
    error_messages,
    find,
    rows,
    validation,
)

test_validation = validation("""
Job
spec.parallelism = -1
spec.completionMode = "Odd"
> spec.parallelism: Invalid value: -1: must be greater than or equal to 0
> spec.completionMode: Unsupported value: "Odd": supported values: "NonIndexed", "Indexed"

Job
spec.manualSelector = true
unset spec.selector
> spec.selector: Required value
> spec.template.metadata.labels: Invalid value: …

Job
spec.completionMode = "Indexed"
unset spec.completions
spec.parallelism = 1
> spec.completions: Required value: when completion mode is Indexed

Job
spec.completionMode = "Indexed"
spec.completions = 200000
spec.parallelism = 20000
spec.backoffLimitPerIndex = 1
> spec.parallelism: Invalid value: 20000: must be less than or equal to 10000 when completions are above 100000 and used with backoff limit per index
> spec.maxFailedIndexes: Required value: must be specified when completions is above 100000

Job
spec.backoffLimitPerIndex = 1
> spec.backoffLimitPerIndex: Invalid value: 1: requires indexed completion mode

Job
spec.podFailurePolicy = {"rules": [{"action": "FailJob", "onExitCodes": {"operator": "In", "values": [0]}}, {"action": "Odd"}]}
spec.template.spec.restartPolicy = "OnFailure"
> spec.podFailurePolicy.rules[0].onExitCodes.values[0]: Invalid value: 0: must not be 0 for the In operator
> spec.podFailurePolicy.rules[1].action: Unsupported value: "Odd": supported values: "Count", "FailIndex", "FailJob", "Ignore"
> spec.podFailurePolicy.rules[1]: Invalid value: specifying one of OnExitCodes and OnPodConditions is required
> spec.template.spec.restartPolicy: Invalid value: "OnFailure": only "Never" is supported when podFailurePolicy is specified

Job
spec.completionMode = "Indexed"
spec.completions = 9
spec.successPolicy = {"rules": [{"succeededIndexes": "1,3-5", "succeededCount": 5}, {"succeededIndexes": "1-2-3"}, {"succeededIndexes": "1,x"}, {"succeededIndexes": "4-9"}, {"succeededIndexes": "3,3"}, {"succeededIndexes": ""}]}
> spec.successPolicy.rules[0].succeededCount: Invalid value: 5: must be less than or equal to 4 (the number of indexes in the specified succeededIndexes field)
> spec.successPolicy.rules[1].succeededIndexes: Invalid value: "1-2-3": error parsing succeededIndexes: the fragment "1-2-3" violates the requirement that an index interval can have at most two parts separated by '-'
> spec.successPolicy.rules[2].succeededIndexes: Invalid value: "1,x": error parsing succeededIndexes: cannot convert string to integer for index: "x"
> spec.successPolicy.rules[3].succeededIndexes: Invalid value: "4-9": error parsing succeededIndexes: too large index: "9"
> spec.successPolicy.rules[4].succeededIndexes: Invalid value: "3,3": error parsing succeededIndexes: non-increasing order, previous: 3, current: 3

Job
spec.completionMode = "Indexed"
spec.completions = 3
spec.backoffLimitPerIndex = 1
then status.completedIndexes = "2-1"
then status.failedIndexes = "3"
> status.completedIndexes: Invalid value: "2-1": error parsing completedIndexes: non-increasing order, previous: 2, current: 1
> status.failedIndexes: Invalid value: "3": error parsing failedIndexes: too large index: "3"

Job
then status.completedIndexes = "1"
then status.failedIndexes = ""
> status.completedIndexes: Invalid value: "1": error parsing completedIndexes: too large index: "1"
> status.completedIndexes: Invalid value: "1": cannot set non-empty completedIndexes when non-indexed completion mode
> status.failedIndexes: Invalid value: "": cannot set non-null failedIndexes when backoffLimitPerIndex is null

Job
then status.conditions = [{"type": "Complete", "status": "True"}]
then status.active = 1
then status.terminating = 1
then status.uncountedTerminatedPods = {"succeeded": ["a", "a", ""]}
> status.uncountedTerminatedPods.succeeded[1]: Duplicate value: "a"
> status.uncountedTerminatedPods.succeeded[2]: Invalid value: "": must not be empty
> status.completionTime: Required value: completionTime is required for Complete jobs
> status.conditions: Invalid value: cannot set Complete=True condition without the SuccessCriteriaMet=true condition
> status.active: Invalid value: 1: active>0 is invalid for finished job
> status.startTime: Required value: startTime is required for finished job
> status.uncountedTerminatedPods: Invalid value: {"Succeeded":["a","a",""],"Failed":null}: must be empty for finished job
> status.terminating: Invalid value: 1: terminating>0 is invalid for finished job

Job
then status.conditions = [{"type": "Complete", "status": "True"}, {"type": "Failed", "status": "True"}, {"type": "SuccessCriteriaMet", "status": "True"}]
then status.startTime = "2024-01-01T02:00:00Z"
then status.completionTime = "2024-01-01T01:00:00Z"
then status.ready = 1
> status.conditions: Invalid value: cannot set Complete=True and Failed=true conditions
> status.completionTime: Invalid value: "2024-01-01T01:00:00Z": must be equal to or after `startTime`
> status.conditions: Invalid value: cannot set Failed=True condition without the FailureTarget=true condition
> status.ready: Invalid value: 1: cannot set more ready pods than active
> status.conditions: Invalid value: cannot set SuccessCriteriaMet=True and Failed=true conditions

Job
spec.completionMode = "Indexed"
spec.completions = 9
spec.backoffLimitPerIndex = 1
then status.completedIndexes = "1,3-5"
then status.failedIndexes = "2,4"
> status.failedIndexes: Invalid value: "2,4": failedIndexes and completedIndexes overlap at index: 4

Job
then spec.template.spec.containers.0.image = "other"
> spec.template: Invalid value: {…

Job
then spec.completions = 7
> spec.completions: Invalid value: 7: field is immutable

Job
then spec.parallelism = 7
then spec.suspend = true

Job
spec.suspend = true
then spec.template.spec.containers.0.resources = {"requests": {"cpu": "2"}}
then spec.template.spec.nodeSelector = {"zone": "a"}
then spec.template.spec.affinity = {"nodeAffinity": {}}
then spec.template.metadata.labels.queue = "night"

Job
spec.suspend = true
then spec.template.spec.affinity = {"podAffinity": {}}
> spec.template.spec: Invalid value: …

Job
then spec.template.spec.containers.0.resources = {"requests": {"cpu": "2"}}
> spec.template: Invalid value: …

Job
spec.template.metadata.labels = {"job-name": "other"}
> spec.template.metadata.labels[job-name]: Invalid value: {"batch.kubernetes.io/controller-uid":"…
""")

test_accepted = accepted("""
apiVersion: batch/v1
kind: Job
metadata: {name: j}
spec:
  completions: 12
  parallelism: 3
  completionMode: Indexed
  backoffLimitPerIndex: 1
  maxFailedIndexes: 5
  podFailurePolicy:
    rules:
    - {action: FailJob, onExitCodes: {containerName: main, operator: In, values: [42]}}
    - {action: Ignore, onPodConditions: [{type: DisruptionTarget}]}
    - {action: FailIndex, onExitCodes: {operator: NotIn, values: [0, 1]}}
  successPolicy: {rules: [{succeededIndexes: "0-2", succeededCount: 1}]}
  template: {spec: {restartPolicy: Never, containers: [{name: main, image: bash:5, command: [bash]}]}}
""")

test_defaults = defaults(
    "batch/v1 jobs",
    ("spec.completions", None, 1),
    ("spec.backoffLimitPerIndex", 1, 1),
    (
        "spec.podFailurePolicy",
        {"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]},
        {"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]}]},
    ),
)

test_rows = rows(
    "batch/v1 jobs",
    (
        {"spec": {"completions": 3}, "status": {"succeeded": 1, "startTime": ago(90)}},
        ["x", "Running", "1/3", "90s", "5m"],
    ),
    (
        {
            "spec": {"parallelism": 4},
            "status": {
                "succeeded": 1,
                "startTime": ago(90),
                "completionTime": ago(50),
                "conditions": [{"type": "Complete", "status": "True"}],
            },
        },
        ["x", "Complete", "1/1 of 4", "40s", "5m"],
    ),
    (
        {"spec": {"completions": 1}, "status": {"conditions": [{"type": "Suspended", "status": "True"}]}},
        ["x", "Suspended", "0/1", "", "5m"],
    ),
)


def _job(**spec: Any) -> dict[str, Any]:
    job = {"metadata": {"name": "j", "uid": "u-1"}, "spec": {"template": {"spec": {}}, **spec}}
    jobs = find("batch/v1 jobs")
    jobs.defaults(job)
    jobs.prepare_create(job)
    return jobs.as_stored(job)


def test_pods_are_selected_by_the_uid_of_the_job():
    job = _job()
    assert job["spec"]["selector"] == {"matchLabels": {"batch.kubernetes.io/controller-uid": "u-1"}}
    assert job["spec"]["template"]["metadata"]["labels"] == {
        "batch.kubernetes.io/controller-uid": "u-1",
        "batch.kubernetes.io/job-name": "j",
        "controller-uid": "u-1",
        "job-name": "j",
    }
    assert job["metadata"]["labels"] == job["spec"]["template"]["metadata"]["labels"]


def test_a_job_without_labels_gets_all_of_its_template():
    template = {"metadata": {"labels": {"app": "x"}}, "spec": {}}
    job = _job(template=template)
    assert job["metadata"]["labels"] == job["spec"]["template"]["metadata"]["labels"]
    assert job["metadata"]["labels"].keys() > {"app", "job-name"}
    assert job["metadata"]["labels"] is not job["spec"]["template"]["metadata"]["labels"]


def test_manual_selectors_are_kept():
    selector = {"matchLabels": {"a": "b"}}
    job = _job(manualSelector=True, selector=selector)
    assert job["spec"]["selector"] == selector
    assert "labels" not in job["spec"]["template"]["metadata"]


def test_a_backoff_limit_per_index_replaces_the_default_for_the_job():
    job = defaulted("batch/v1 jobs", {"spec": {"backoffLimitPerIndex": 1, "podFailurePolicy": {}}})
    assert job["spec"]["backoffLimit"] == 2**31 - 1
    assert job["spec"]["podReplacementPolicy"] == "Failed"


def test_status_updates_cannot_undo_progress():
    """An external controller can write the status (`managedBy`)."""
    jobs = find("batch/v1 jobs")
    old: Any = {"spec": {"suspend": False}}
    old["status"] = {"startTime": "2024-01-01T00:00:00Z", "completionTime": "2024-01-01T01:00:00Z", "failed": 1}
    old["status"]["conditions"] = [{"type": each, "status": "True"} for each in ("SuccessCriteriaMet", "Complete")]
    changed = {**old, "status": {"completionTime": "2024-01-01T02:00:00Z"}}
    assert jobs.validate_status(old, old) == []
    assert error_messages(jobs.validate_status(changed, old)) == [
        'status.completionTime: Invalid value: "2024-01-01T02:00:00Z": cannot set completionTime when there is no Complete=True condition',
        "status.conditions: Invalid value: cannot disable the terminal Complete=True condition",
        "status.failed: Invalid value: 0: cannot decrease the failed counter",
        'status.completionTime: Invalid value: "2024-01-01T02:00:00Z": field is immutable',
        "status.startTime: Invalid value: null: field is immutable for unsuspended job once set",
        "status.conditions: Invalid value: cannot disable the SuccessCriteriaMet=True condition",
    ]


def test_a_condition_is_true_if_any_of_its_type_is():
    failed = [{"type": name, "status": "True"} for name in ("FailureTarget", "Failed")]
    old, new = (
        {"spec": {}, "status": {"startTime": "2024-01-01T00:00:00Z", "conditions": conditions}}
        for conditions in (failed, [{"type": "Failed", "status": "Unknown"}, *failed])
    )
    assert find("batch/v1 jobs").validate_status(new, old) == []
