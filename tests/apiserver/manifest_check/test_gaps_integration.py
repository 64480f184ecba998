"""`apiserver try` does not say "ready" for manifests that lose an object, or that a cluster would reject later."""

from __future__ import annotations

import json
import textwrap
from pathlib import Path

import pytest
from click.testing import CliRunner

from apiserver.cli.app import app
from apiserver.client import ManifestError, Object, load_manifests
from tests.helpers.builders import container, deployment, job, pod, pvc

MAP = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: %s}\n"
LIST = """\
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: ConfigMap, metadata: {name: first}}
- apiVersion: v1
  kind: ConfigMap
  metadata: {name: Second}
  data:
    key: one
    key: two
"""


@pytest.fixture(autouse=True)
def _work_in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def run(*arguments: str, **files: str | list[Object]) -> tuple[int, list[str]]:
    """Writes the files, and returns the exit code and the output for their directory."""
    for name, content in files.items():
        text = content if isinstance(content, str) else "\n---\n".join(map(json.dumps, content))
        Path(f"{name}.yaml").write_text(text)
    result = CliRunner().invoke(app, ["try", ".", *arguments])
    return result.exit_code, result.output.splitlines()


def cron_job(name: str, namespace: str, job_spec: Object, **spec: object) -> Object:
    spec = {"schedule": "0 3 29 2 *", "jobTemplate": {"spec": job_spec}, **spec}
    metadata = {"name": name, "namespace": namespace}
    return {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": metadata, "spec": spec}


def limit(namespace: str, hard: Object) -> list[Object]:
    metadata = {"name": "team", "namespace": namespace}
    return [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}},
        {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": metadata, "spec": {"hard": hard}},
    ]


def test_objects_that_would_be_lost_are_reported_with_their_lines():
    code, lines = run(
        "a.yaml",  # also in the directory, and read only once
        a=f"# a comment\n{MAP % 'a'}---\n{MAP % 'b'}",
        again=f"{MAP % 'a'}---\n{MAP % 'b, namespace: default'}data: {{key: value}}",
        joined=MAP % "c" + MAP % "d",
        list=LIST,
    )
    assert code == 1
    assert [line[:100] for line in lines[:-1]] == [
        "unreadable: joined.yaml",
        "    document 1 (line 1): another object starts in line 4; put a line `---` before it",
        "warning: configmap/Second (list.yaml:5)",
        '    duplicate key "key" in line 10: its first value is lost',
        "rejected: configmap/Second (list.yaml:5)",
        '    ConfigMap "Second" is invalid: metadata.name: Invalid value: "Second": a lowercase RFC 1123 subd',
        "warning: configmap/a (again.yaml:1)",
        "    it repeats the same object in a.yaml:2",
        "duplicate: configmap/b (again.yaml:5)",
        "    it replaces the same object in a.yaml:6",
    ]


def test_every_reader_of_manifests_rejects_a_forgotten_separator():
    with pytest.raises(ManifestError, match="another object starts in line 4"):
        load_manifests(MAP % "a" + MAP % "b")
    items = textwrap.indent(MAP % "a" + MAP % "b", "  ").lstrip()
    with pytest.raises(ManifestError, match="another object starts in line 7; put `-` before it"):
        load_manifests(f"apiVersion: v1\nkind: List\nitems:\n- {items}")


def test_each_cron_job_starts_a_job():
    working, failing = job()["spec"], job(backoffLimit=0)["spec"]
    failing["template"]["spec"]["containers"] = [container(command=["sh", "-c", "exit 1"])]
    manifests = [
        *limit("cpu", {"requests.cpu": "4"}),
        *limit("count", {"count/jobs.batch": "0"}),
        cron_job("fine", "default", working),
        cron_job("no-requests", "cpu", working),
        cron_job("suspended", "cpu", working, suspend=True),
        cron_job("no-jobs", "count", working),
        cron_job("fails", "default", failing, failedJobsHistoryLimit=0),
    ]
    code, lines = run("--output=json", all=manifests)
    reasons = {finding["object"]: finding["why"] for finding in json.loads("".join(lines))["findings"]}
    assert (code, sorted(reasons)) == (1, ["cronjob/fails", "cronjob/no-jobs -n count", "cronjob/no-requests -n cpu"])
    assert "failed quota: team: must specify requests.cpu" in reasons["cronjob/no-requests -n cpu"]
    assert reasons["cronjob/no-jobs -n count"].startswith(
        'it cannot create Jobs: jobs.batch "no-jobs-try" is forbidden'
    )
    assert reasons["cronjob/fails"].startswith("job/fails-try: failed: Job has reached the specified backoff limit")


def test_cron_jobs_must_fit_into_a_quota_only_one_at_a_time():
    def requesting(name: str, cpu: str) -> Object:
        spec = job()["spec"]
        spec["template"]["spec"]["containers"] = [
            container(command=["sleep", "1000"], resources={"requests": {"cpu": cpu}})
        ]
        return cron_job(name, "cpu", spec)

    cron_jobs = [requesting("first", "1"), requesting("large", "2"), requesting("second", "1")]
    _, lines = run(all=[*limit("cpu", {"requests.cpu": "1"}), *cron_jobs])
    assert lines[0] == "not ready: cronjob/large -n cpu (all.yaml:7)"
    assert "exceeded quota: team, requested: requests.cpu=2, used: requests.cpu=0" in lines[1]
    assert lines[2].startswith("5 objects, 1 problem.")


def test_pods_that_wait_forever_are_explained_and_helm_tests_are_left_out():
    endless = container("migrate", command=["sleep", "infinity"])
    sidecar = container("proxy", restartPolicy="Always")
    helm_test = pod("test-connection", containers=[container(command=["false"])])
    helm_test["metadata"]["annotations"] = {"helm.sh/hook": "test"}
    shared = deployment("shared", replicas=2)
    shared["spec"]["template"]["spec"] |= {
        "containers": [container(volumeMounts=[{"name": "data", "mountPath": "/data"}])],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
    }
    code, lines = run(all=[pod("web", initContainers=[sidecar, endless]), helm_test, pvc("data"), shared])
    assert code == 1
    assert lines[:3] == [
        "not ready: pod/web (all.yaml:1)",
        '    Init:1/2: init container "migrate" has not exited',
        "not ready: deployment/shared (all.yaml:7)",
    ]
    assert lines[3].startswith('    1 of 2 pods are ready: Waiting for detach for volume "pvc-')
    assert lines[4:] == ["3 objects, 2 problems. Not examined: 1 Helm test hook; what containers do (they do not run)."]
