"""A real cluster is shared: tests do not affect other users, not even through what a killed run leaves."""

from __future__ import annotations

import re
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from apiserver import LocalCluster
from tests.apiserver.pytest_plugin.real_runs import BUILDERS, THEIRS, list_objects, run_on
from tests.apiserver.pytest_plugin.runs import PRELUDE, SETTINGS
from tests.helpers import builders

pytestmark = pytest.mark.kube(authorization="RBAC", nodes=0)

RUN_LABEL = "pytest.kvcluster/run"
ADMISSION = """
from apiserver import StatusError

GROUP = "admissionregistration.k8s.io/v1"

def rule(*resources, **fields):
    return {"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE"], "resources": resources, **fields}

def webhook(name, *resources, **fields):
    entry = {"name": "a.example.com", "clientConfig": {"url": "https://127.0.0.1:1/"}, "rules": [rule(*resources, **fields)],
             "sideEffects": "None", "admissionReviewVersions": ["v1"]}
    return build("ValidatingWebhookConfiguration", name, GROUP) | {"webhooks": [entry]}

def policy(name, *resources):
    spec = {"matchConstraints": {"resourceRules": [rule(*resources)]}, "validations": [{"expression": "false"}]}
    return [
        build("ValidatingAdmissionPolicy", name, GROUP) | {"spec": spec},
        build("ValidatingAdmissionPolicyBinding", name, GROUP) | {"spec": {"policyName": name, "validationActions": ["Deny"]}},
    ]
"""


def run_process(cluster: LocalCluster, directory: Path, suite: str, *options: str) -> subprocess.CompletedProcess[str]:
    """Runs pytest in a process of its own, which the suite may kill."""
    (directory / "test_suite.py").write_text(PRELUDE + BUILDERS + ADMISSION + suite)
    (directory / "pytest.ini").write_text(SETTINGS)
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-q",
        "-rs",
        f"--kvcluster-kubeconfig={cluster.kubeconfig_path}",
        *options,
    ]
    return subprocess.run(
        command, cwd=directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )


def test_everything_that_a_test_creates_has_the_label_of_the_run(kube, tmp_path: Path):
    suite = f"""
def test_labels(kube):
    template = {{"metadata": {{"labels": {{"app": "a"}}}}, "spec": POD["spec"] | {{"restartPolicy": "Never"}}}}
    job = build("Job", "report", "batch/v1") | {{"spec": {{"suspend": True, "template": template}}}}
    objects = [kube.get("namespace/default"), *kube.create([role("ours"), job]), *kube.apply([CRD, CRD, POD])]
    assert len({{obj["metadata"]["labels"]["{RUN_LABEL}"] for obj in objects}}) == 1
    assert kube.list("jobs", label_selector="app=a"), "the labels of a Job default to those of its template"
"""
    report = run_on(kube, tmp_path, suite)
    assert "1 passed" in report and "leftovers" not in report, report


def test_a_test_creates_nothing_in_the_namespace_of_another_user(kube, tmp_path: Path):
    suite = """
SETTINGS = build("ConfigMap", "ours")

def test_apply(kube): kube.apply(SETTINGS, namespace="theirs")
def test_create(kube): kube.create(SETTINGS, namespace="theirs")
def test_after_applying_it(kube): kube.apply([build("Namespace", "theirs"), SETTINGS], namespace="theirs")
def test_own(kube): kube.apply([build("Namespace", "ours"), SETTINGS], namespace="ours")
"""
    kube.apply(THEIRS)
    report = run_on(kube, tmp_path, suite)
    assert "1 passed, 3 skipped" in report and "--kvcluster-allow-namespace=theirs allows that" in report, report
    assert kube.requests.count(verb="delete", namespace="theirs") == 0 and not kube.get("cm/ours", namespace="theirs")


def test_no_spelling_of_a_raw_request_reaches_another_user(kube, tmp_path: Path):
    suite = """
OURS, THEIRS = "/api/v1/namespaces/default", "/api/v1/namespaces/theirs"
SETTINGS = build("ConfigMap", "settings") | {"data": {"changed": "yes"}}

async def test_raw(kube):
    async with kube.client() as client:
        for method, path, body in [
            ("PUT", f"{THEIRS}/configmaps/settings", SETTINGS),
            ("put", f"{THEIRS}/configmaps/settings", SETTINGS),
            ("PUT", f"{THEIRS}/configmaps/settings/", SETTINGS),
            ("PUT", f"{THEIRS}/configmaps/settings?pretty=true", SETTINGS),
            ("PUT", f"{THEIRS}/configmaps/%73ettings", SETTINGS),
            ("POST", f"{THEIRS}/configmaps", build("ConfigMap", "new")),
            ("DELETE", f"{THEIRS}/configmaps", None),
            ("DELETE", f"{THEIRS}/configmaps/settings?dryRun=All", {}),
            ("DELETE", THEIRS, None),
            ("PUT", f"{THEIRS}/finalize", build("Namespace", "theirs")),
            ("GET", f"{THEIRS}/services/web/proxy/", None),
            ("POST", "/kvcluster/advance", {"seconds": 1}),
        ]:
            with pytest.raises(pytest.skip.Exception):
                await client.raw(path, method=method, body=body)
        for path in (f"{OURS}/../theirs", f"{OURS}/%2e%2e/theirs", f"{OURS}/..%2Ftheirs", f"/{THEIRS}", THEIRS[1:]):
            with pytest.raises(ValueError, match="on a real cluster, a path must"):
                await client.raw(f"{path}/configmaps/settings", method="DELETE")
        with pytest.raises(ValueError, match="cannot be sent as a stream"):
            await client.transport.stream("DELETE", THEIRS)
        await client.raw(f"{OURS}/configmaps?fieldManager=raw", method="POST", body=SETTINGS)
    assert kube.get("configmap/settings")["metadata"]["managedFields"][0]["manager"] == "raw"
"""
    kube.apply(THEIRS)
    kube.settle()
    before = kube.list("configmaps"), kube.list("namespaces")
    report = run_on(kube, tmp_path, suite)
    assert "1 passed" in report, report
    assert (kube.list("configmaps"), kube.list("namespaces")) == before


def test_what_cannot_be_confined_to_the_run_skips_the_test(kube, tmp_path: Path):
    suite = """
def test_skips(kube):
    for obj in [
        webhook("wildcard", "*"),
        webhook("mixed", "pods", "clusterroles"),
        webhook("unknown", "sites"),
        policy("mixed", "pods", "nodes"),
        build("PriorityClass", "usual", "scheduling.k8s.io/v1") | {"value": 1, "globalDefault": True},
        build("APIService", "v1.example.com", "apiregistration.k8s.io/v1") | {"spec": {"service": {"name": "a"}}},
        build("Node", "spare", "v1"),
        build("FlowSchema", "slow", "flowcontrol.apiserver.k8s.io/v1")
        | {"spec": {"priorityLevelConfiguration": {"name": "catch-all"}}},
        build("DeviceTaintRule", "all", "resource.k8s.io/v1")
        | {"spec": {"deviceSelector": {}, "taint": {"key": "broken", "effect": "NoExecute"}}},
    ]:
        with pytest.raises(pytest.skip.Exception, match="cannot be confined|all users|all namespaces"):
            kube.apply(obj)
    kube.apply(webhook("ours", "*", scope="Namespaced"))
    kube.patch("validatingwebhookconfiguration/ours", [{"op": "add", "path": "/webhooks/0/timeoutSeconds", "value": 1}])
    with pytest.raises(pytest.skip.Exception, match="matches the objects of other users"):
        kube.patch("validatingwebhookconfiguration/ours", [{"op": "remove", "path": "/webhooks/0/namespaceSelector"}])
"""
    report = run_on(kube, tmp_path, ADMISSION + suite)
    assert "1 passed" in report, report


def test_the_leftovers_of_a_killed_run_harm_nobody_and_the_next_run_names_them(kube, tmp_path: Path):
    suite = f"""
import os

def test_killed(kube):
    kube.apply([CRD, webhook("secrets", "secrets"), webhook("roles", "clusterroles"), webhook("spaces", "namespaces")])
    kube.apply([*policy("pods", "pods"), *policy("classes", "priorityclasses")])
    for obj in (build("Secret", "a"), role("a"), build("Namespace", "a"), POD):
        with pytest.raises(StatusError, match="failed calling webhook|denied request"):
            kube.create(obj)
    os.kill(os.getpid(), {signal.SIGKILL:d})
"""
    kube.apply(THEIRS)
    kube.settle()
    before = list_objects(kube)
    killed = run_process(kube, tmp_path, suite)
    assert killed.returncode == -signal.SIGKILL, killed.stdout
    colleague = kube.create(
        [
            {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "colleague"}},
            {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "colleague"}},
            {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "low"}, "value": 1},
        ]
    )
    kube.wait("serviceaccount/default", namespace="colleague")
    kube.create(
        ["{apiVersion: v1, kind: Secret, metadata: {name: a}}", builders.pod(namespace=None)], namespace="colleague"
    )

    report = run_on(kube, tmp_path, "def test_next(kube): pass", "-q")
    assert "1 passed" in report and "left namespaces/pytest-" in report, report
    subprocess.run(shlex.split(re.findall("kubectl .*", report)[0]), check=True, capture_output=True)
    assert kube.list("validatingwebhookconfigurations") == kube.list("validatingadmissionpolicies") == []
    assert kube.list("crds") == kube.list("namespaces", label_selector=RUN_LABEL) == []
    assert list_objects(kube).keys() >= {*before, *(obj["metadata"]["uid"] for obj in colleague[:2])}


@pytest.mark.parametrize(
    ("options", "victim"),
    [
        ((), "os.kill(os.getpid(), signal.SIGTERM)"),
        (("-p", "xdist.plugin", "-n", "1"), "os.kill(os.getppid(), signal.SIGINT), os._exit(1)"),
    ],
    ids=["SIGTERM", "Ctrl-C with a worker that cannot clean up"],
)
def test_an_interrupted_run_cleans_up(kube, tmp_path: Path, options: tuple[str, ...], victim: str):
    suite = f"""
import os, signal

def test_interrupted(kube):
    kube.apply([CRD, webhook("ours", "secrets")])
    {victim}
    signal.pause()
"""
    kube.settle()
    before = list_objects(kube)
    interrupted = run_process(kube, tmp_path, suite, *options)
    assert interrupted.returncode == pytest.ExitCode.INTERRUPTED, interrupted.stdout
    assert kube.requests.count(verb="delete", resource="validatingwebhookconfigurations") == 1
    assert list_objects(kube) == before and kube.list("validatingwebhookconfigurations") == []


def test_a_crd_stays_until_the_last_worker_has_finished_with_it(kube, tmp_path: Path):
    suite = """
@pytest.mark.xdist_group("first")
def test_first(kube):
    kube.apply([CRD, role("first")])
    kube.wait("clusterrole/second", timeout_s=200)
    with pytest.raises(pytest.skip.Exception, match="another test or the session uses"):
        kube.delete("crd/sites.example.com")

@pytest.mark.xdist_group("second")
def test_second(kube):
    kube.wait("clusterrole/first", timeout_s=200)
    kube.apply([CRD, build("Site", "blog", "example.com/v1"), role("second")])
    kube.wait("clusterrole/first", "deleted", timeout_s=200)
    kube.apply(role("after-the-first-cleanup"))
    assert kube.get("site/blog") and "deletionTimestamp" not in kube.get("crd/sites.example.com")["metadata"]
"""
    workers = run_process(kube, tmp_path, suite, "-p", "xdist.plugin", "-n", "2", "--dist", "loadgroup")
    assert "2 passed" in workers.stdout and workers.returncode == 0, workers.stdout
    assert kube.list("crds") == []
