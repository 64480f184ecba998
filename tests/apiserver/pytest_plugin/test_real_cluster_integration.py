"""Tests on a real cluster that has other users. A fake cluster with TLS and RBAC plays the real one."""

from __future__ import annotations

import json
import sys
from base64 import b64decode
from pathlib import Path

import pytest

from apiserver import KubeCluster, LocalCluster
from apiserver.testing.real import cleanup
from tests.apiserver.pytest_plugin.real_runs import THEIRS, list_objects, run_on
from tests.apiserver.pytest_plugin.runs import run_pytest, run_pytest_process
from tests.helpers.exec_plugins import exec_credential, exec_user

pytestmark = pytest.mark.kube(authorization="RBAC")


@pytest.fixture
def theirs(kube) -> dict[str, str]:
    kube.apply(THEIRS)
    kube.settle()
    return list_objects(kube)


def test_each_test_has_a_namespace_of_its_own(kube, theirs, tmp_path: Path):
    suite = """
from apiserver.client import load_kubeconfig

seen = []

@pytest.mark.parametrize("number", range(2))
async def test_namespace(kube, number):
    assert kube.namespace not in ["default", *seen] and kube.list("pods") == []
    seen.append(kube.namespace)
    assert kube.get("configmap/settings") is None
    kube.apply([POD, build("ConfigMap", "settings", namespace="default")])
    assert (await kube.aio.wait("pod/web", "Running"))["metadata"]["namespace"] == kube.namespace
    assert {each["metadata"]["namespace"] for each in kube.list("configmaps")} == {kube.namespace}
    async with kube.client() as client:
        await client.delete("configmaps", "settings", "default")
    with kube.env() as path:
        assert load_kubeconfig(path).namespace == kube.namespace
        assert path.stat().st_mode & 0o777 == 0o600
"""
    report = run_on(kube, tmp_path, suite)
    assert "2 passed" in report and "kube: the real cluster of the context kvcluster" in report, report
    assert list_objects(kube) == theirs
    assert kube.get("configmap/settings")["data"] == {"owner": "them"}


def test_exec_reaches_the_pods_of_the_test(kube, tmp_path: Path):
    suite = """
def test_it(kube):
    kube.apply(POD)
    kube.wait("pod/web", "Running")
    assert kube.exec("pod/web", ["echo", "hello"]).stdout == "hello\\n"
"""
    report = run_on(kube, tmp_path, suite)
    assert "1 passed" in report, report


@pytest.mark.parametrize(
    ("ending", "result"),
    [
        ("assert False", "1 failed"),
        ("raise KeyboardInterrupt", "exit code 2"),
    ],
)
def test_only_what_kube_has_created_is_deleted(kube, theirs, tmp_path: Path, ending: str, result: str):
    suite = f"""
def test_create(kube):
    kube.apply([role("ours"), role("theirs"), build("Namespace", "ours"), build("Namespace", "theirs"), CRD])
    kube.apply([build("ConfigMap", "ours"), build("ConfigMap", "settings")], namespace="theirs")
    kube.apply(build("ClusterRole", "", "rbac.authorization.k8s.io/v1", generateName="ours-"))
    {ending}
"""
    report = run_on(kube, tmp_path, suite, "--kvcluster-allow-namespace=theirs")
    assert result in report and "error" not in report, report
    assert list_objects(kube) == theirs


def test_objects_of_other_clients_are_not_deleted(kube, tmp_path: Path):
    """Not even if they have taken the name of an object that `kube` has created."""
    suite = """
from apiserver.client import Client, HttpTransport, load_kubeconfig

ROLES = "rbac.authorization.k8s.io/v1/clusterroles"

async def test_replace(kube):
    kube.apply([role("replaced"), role("ours")])
    async with Client(HttpTransport.from_kubeconfig(load_kubeconfig(kube.kubeconfig_path))) as other:
        await other.delete(ROLES, "replaced")
        await other.create(ROLES, role("replaced"))
    kube.delete("clusterrole/ours")
    kube.delete("clusterrole/missing")
    kube.delete("clusterrole/replaced")

async def test_collection(kube):
    async with kube.client() as client:
        await client.delete_collection(ROLES)
"""
    report = run_on(kube, tmp_path, suite)
    assert "2 skipped" in report and "clusterroles/replaced, which it did not create" in report, report
    assert kube.get("clusterrole/replaced")


def test_objects_of_other_clients_are_not_changed(kube, tmp_path: Path):
    suite = """
LABEL = {"metadata": {"labels": {"a": "b"}}}

def test_unchanged_or_own(kube):
    assert kube.apply(role("theirs"))[0] == kube.get("clusterrole/theirs")
    kube.apply(role("ours"))
    kube.patch("clusterrole/ours", LABEL)
    kube.apply(role("ours") | {"metadata": {"name": "ours", "labels": {"c": "d"}}})
    kube.patch("namespace/default", LABEL)
    with kube.env(service_account="theirs/default"): pass

def test_apply(kube): kube.apply(build("ConfigMap", "settings") | {"data": {"a": "b"}}, namespace="theirs")
def test_patch(kube): kube.patch("clusterrole/theirs", LABEL)
def test_status(kube): kube.set_status("namespace/theirs", {"conditions": [{"type": "A", "status": "True"}]})
def test_scale(kube): kube.scale("replicationcontroller/web", 0, namespace="theirs")

async def test_evict(kube):
    async with kube.client() as client:
        await client.evict(kube.list("pods", namespace="theirs")[0]["metadata"]["name"], "theirs")
"""
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "web", "image": "nginx"}]}}
    controller = {"apiVersion": "v1", "kind": "ReplicationController", "metadata": {"name": "web"}}
    kube.apply(THEIRS)
    kube.apply(controller | {"spec": {"template": template}}, namespace="theirs")
    kube.settle()
    resources = ("namespaces", "clusterroles", "configmaps", "replicationcontrollers", "pods")
    before = [kube.list(name) for name in resources]
    report = run_on(kube, tmp_path, suite)
    assert "1 passed, 5 skipped" in report and "clusterroles/theirs, which it did not create" in report, report
    assert [kube.list(name) for name in resources] == before


def test_an_object_is_deleted_although_its_creation_was_interrupted(kube, theirs, tmp_path: Path):
    suite = """
import asyncio, sys

async def test_cancel(kube):
    with sys.modules["outer_cluster"].hang(resource="clusterroles", verb="patch") as fault:
        call = asyncio.ensure_future(kube.aio.apply(role("ours")))
        await asyncio.to_thread(fault.wait)
        call.cancel()
        await asyncio.wait([call])
        kube.get("namespace/default")  # by now, the cluster's thread has seen the cancellation
"""
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(sys.modules, "outer_cluster", kube)
        report = run_on(kube, tmp_path, suite)
    assert "1 passed" in report, report
    assert kube.requests.count(resource="clusterroles", verb="delete") == 1
    assert list_objects(kube) == theirs


@pytest.mark.pure
def test_only_finalizers_of_the_tests_own_kinds_are_removed(kube, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(cleanup, "FINALIZER_GRACE_S", 0)
    suite = 'def test_site(kube): kube.apply([CRD, build("Site", "blog", "example.com/v1", finalizers=["a.io/b"])])'
    assert "exit code 0" in run_on(kube, tmp_path, suite)
    assert kube.list("crds") == []

    monkeypatch.setattr(cleanup, "CLEANUP_S", 0.2)
    suite = 'def test_stuck(kube): kube.apply(build("ConfigMap", "stuck", finalizers=["a.io/b"]))'
    report = run_on(kube, tmp_path, suite)
    assert "these objects remain in the real cluster" in report and "namespaces/pytest-" in report, report
    assert "stuck" in list_objects(kube).values()


def test_webhooks_leave_other_users_alone(kube, tmp_path: Path):
    suite = """
from apiserver import KubeCluster, LocalCluster
from apiserver import StatusError

def configuration(name):
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE"]}
    webhook = {"name": "a.example.com", "rules": [rule], "sideEffects": "None", "admissionReviewVersions": ["v1"]}
    return build("ValidatingWebhookConfiguration", name, "admissionregistration.k8s.io/v1") | {"webhooks": [webhook]}

def test_ours(kube, tmp_path):
    kube.install_webhooks(configuration("ours"), tmp_path)  # no server is listening
    kube.create(POD, namespace="kube-public")
    with pytest.raises(StatusError, match="failed calling webhook"):
        kube.create(POD)

def test_theirs(kube, tmp_path):
    kube.install_webhooks(configuration("theirs"), tmp_path)
"""
    before = kube.apply(
        "{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {name: theirs}}"
    )
    report = run_on(kube, tmp_path, suite, f"--basetemp={tmp_path}/temp", "--kvcluster-allow-namespace=kube-public")
    assert "1 passed, 1 skipped" in report and "configurations/theirs, which it did not create" in report, report
    assert kube.list("validatingwebhookconfigurations") == before


def test_everything_that_only_the_fake_cluster_has_skips_and_a_misspelled_name_fails(kube, tmp_path: Path):
    names = sorted(name for name in {*dir(LocalCluster)} - {*dir(KubeCluster), "end_faults"} if name[0] != "_")
    suite = f"""
from apiserver import LocalCluster

def test_all(kube):
    for name in {names}:
        with pytest.raises(pytest.skip.Exception, match=f"needs kube.{{name}}, which only the fake cluster has"):
            getattr(kube, name)()
    with pytest.raises(AttributeError):
        kube.aply
    host = kube.url.split("/")[2]
    assert repr(kube) == f"<RealCluster: running, namespace {{kube.namespace}} of the real cluster at {{host}}>"
    assert not isinstance(kube, LocalCluster)
"""
    assert "explore" in names and "1 passed" in run_on(kube, tmp_path, suite)


def test_tests_that_need_the_fake_cluster_are_skipped(kube, tmp_path: Path):
    suite = """
def test_fault(kube): kube.fail(status=500)
def test_log(kube): kube.requests
async def test_time(kube): await kube.aio.advance(60)
def test_pods(kube): kube.pods("app=web").fail()
def test_user(kube): kube.kubeconfig("alice")

@pytest.mark.parametrize("_", [
    pytest.param(0, marks=pytest.mark.kube(**arguments))
    for arguments in [{"time": "manual"}, {"nodes": 2}, {"version": "1.34"}, {"controllers": None}]
])
def test_marker(kube, _): assert False

@pytest.mark.kube(time="real", nodes=1, version="1.37", seed=2)
def test_matching_marker(kube): pass
"""
    report = run_on(kube, tmp_path, suite)
    assert "1 passed, 9 skipped" in report, report
    for need in ("kube.fail", "kube.requests", "kube.advance", "kube.pods", "virtual time", "the argument controllers"):
        assert f"needs {need}" in report
    assert "needs nodes=2, but the real cluster has 1" in report
    assert "needs Kubernetes 1.34, but the real cluster has 1.37" in report


def test_a_misspelled_marker_is_an_error_and_not_a_skip(kube, tmp_path: Path):
    suite = """
@pytest.mark.kube(nodse=2)
def test_name(kube): pass

@pytest.mark.kube(time="manaul")
def test_value(kube): pass
"""
    report = run_on(kube, tmp_path, suite)
    assert "2 errors" in report and "did you mean 'nodes'?" in report, report


def test_objects_for_the_session_are_applied_once(kube, theirs, tmp_path: Path):
    suite = """
@pytest.fixture(scope="session")
def kube_arguments():
    return {"time": "auto", "apply": [CRD, build("Site", "blog", "example.com/v1")]}

@pytest.fixture(scope="session")
def shared(kube_session):
    return kube_session.apply(role("shared"))[0]

@pytest.mark.parametrize("number", range(2))
def test_site(kube, shared, number):
    assert kube.get("clusterrole/shared") == shared
    assert kube.get("site/blog")
    kube.delete("site/blog")
"""
    report = run_on(kube, tmp_path, suite)
    assert "2 passed" in report, report
    assert kube.requests.count(resource="customresourcedefinitions", verb="patch") == 1
    assert list_objects(kube) == theirs


def test_the_environment_selects_no_cluster_unless_a_context_is_named(kube, tmp_path: Path):
    suite = 'def test_fake(kube): assert kube.namespace == "default"'
    with kube.env():
        assert "1 passed" in run_pytest(tmp_path, suite)
        assert kube.requests.count() == 0
        assert "no context named 'other'" in run_pytest(tmp_path, suite, "--kvcluster-context", "other")
        assert "assert 'pytest-" in run_pytest(tmp_path, suite, "--kvcluster-context=kvcluster")


def test_a_real_cluster_stays_behind_the_proxy(kube, tmp_path: Path):
    suite = """
import os
os.environ["no_proxy"] = ".corp"
def test_env(kube):
    with kube.env():
        assert os.environ["no_proxy"] == ".corp"
"""
    assert "1 passed" in run_pytest(tmp_path, suite, f"--kvcluster-kubeconfig={kube.kubeconfig_path}")


def test_an_expired_token_is_renewed(kube, tmp_path: Path):
    """The paths in the kubeconfig are relative, and the file changes during the run."""
    kubeconfig = kube.kubeconfig()
    valid = {"clientCertificateData": "client-certificate-data", "clientKeyData": "client-key-data"}
    valid = {field: b64decode(kubeconfig["users"][0]["user"][name]).decode() for field, name in valid.items()}
    kubeconfig["users"][0]["user"] = exec_user("./login")
    (tmp_path / "kubeconfig").write_text(json.dumps(kubeconfig))
    (tmp_path / "login.now").write_text(exec_credential(token="expired"))
    (tmp_path / "login.next").write_text(exec_credential(**valid))
    (tmp_path / "login").write_text('#!/bin/sh\ncat "$0.now" && cp "$0.next" "$0.now"')
    (tmp_path / "login").chmod(0o700)
    suite = """
import pathlib
pathlib.Path(__file__).with_name("kubeconfig").write_text("current-context: production")

def test_any(kube): pass
"""
    report = run_pytest(tmp_path, suite, f"--kvcluster-kubeconfig={tmp_path}/kubeconfig")
    assert "1 passed" in report, report


@pytest.mark.parametrize(
    ("cluster", "user", "message"),
    [
        ({}, {}, "Unauthorized"),
        ({"server": "https://127.0.0.1:1"}, {}, "cannot connect to 127.0.0.1:1: Connection refused"),
        ({}, {"client-certificate-data": "eA=="}, "client-key is missing"),
    ],
)
def test_no_error_shows_the_token(kube, tmp_path: Path, cluster: dict, user: dict, message: str):
    kubeconfig = kube.kubeconfig()
    kubeconfig["clusters"][0]["cluster"] |= cluster
    kubeconfig["users"][0]["user"] = {"token": "very-secret", **user}
    (tmp_path / "kubeconfig").write_text(json.dumps(kubeconfig))
    options = ["--showlocals", "--tb=long", "-vv"]
    report = run_pytest(tmp_path, "def test_any(kube): pass", f"--kvcluster-kubeconfig={tmp_path}/kubeconfig", *options)
    assert "1 error" in report and message in report, report
    assert "very-secret" not in report


def test_the_user_sees_the_login_prompt_of_an_exec_plugin(tmp_path):
    script = f"echo enter the code WXYZ >&2; echo '{exec_credential(token='t')}'"
    with LocalCluster() as cluster:
        kubeconfig = cluster.kubeconfig()
        kubeconfig["users"][0]["user"] = exec_user("sh", "-c", script)
        (tmp_path / "config").write_text(json.dumps(kubeconfig))
        suite = "def test_one(kube):\n    kube.list('pods')\n"
        output = run_pytest_process(tmp_path, suite, f"--kvcluster-kubeconfig={tmp_path / 'config'}")
    assert "1 passed" in output
    assert "enter the code WXYZ" in output


def test_a_wait_for_the_deletion_of_an_unseen_object_warns(kube, tmp_path: Path):
    suite = """
@pytest.mark.filterwarnings("error:the wait")
def test_cleanup(kube):
    kube.create(build("ConfigMap", "settings"))
    kube.delete("configmap/settings")
    kube.wait("configmap/settings", "deleted")
    with pytest.warns(UserWarning, match="configmap/setings passed at once, and the test has never seen"):
        kube.wait("configmap/setings", "deleted")
    with pytest.warns(UserWarning, match="configmap/setings did nothing, and the test has never seen"):
        kube.delete("configmap/setings")
"""
    assert "1 passed" in (report := run_on(kube, tmp_path, suite)), report
