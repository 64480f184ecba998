"""Browser tests with real nodes, with a user who has few permissions, and with another API server."""

from __future__ import annotations

import json
import subprocess
from urllib.request import urlopen

import pytest

from apiserver import LocalCluster
from tests.apiserver.dashboard.pages import open_object, served, url_of
from tests.helpers.builders import container, deployment, pod
from tests.helpers.processes import kubectl_command
from tests.helpers.waiting import WAIT_S

expect = pytest.importorskip("playwright.sync_api").expect


def test_the_logs_of_a_real_node(tab):
    containers = [container(name, command=["sh", "-c", f"echo $((6 * 7)) from {name}; sleep 3600"]) for name in "ab"]
    with LocalCluster(nodes=1, runtime="process") as kube:
        kube.apply(pod("web", containers=containers, terminationGracePeriodSeconds=0))
        kube.wait("pod/web", "Ready", timeout_s=WAIT_S)
        tab.goto(url_of(kube))
        dialog = open_object(tab, "pod/web")
        dialog.get_by_role("button", name="Log").click()
        dialog.get_by_text("42 from a").wait_for()
        dialog.get_by_label("Container").select_option("b")
        dialog.get_by_text("42 from b").wait_for()


def test_a_kubeconfig_that_may_read_only_one_namespace(tab, tmp_path):
    with LocalCluster(nodes=1, authorization="RBAC") as kube:
        kube.apply([deployment(replicas=2), deployment("hidden", namespace="kube-system")])
        view = ["create", "rolebinding", "view", "--clusterrole=view", "--user=ada"]
        subprocess.run([*kubectl_command(kube.kubeconfig_path), *view], check=True, capture_output=True)
        kubeconfig = tmp_path / "kubeconfig"
        kubeconfig.write_text(json.dumps(kube.kubeconfig("ada")))
        with served("--kubeconfig", str(kubeconfig)) as (_, url):
            tab.goto(url)
            expect(tab.get_by_role("alert")).to_contain_text("start the dashboard with --namespace")
        with served("--kubeconfig", str(kubeconfig), "--namespace", "default") as (_, url):
            tab.goto(url)
            expect(tab.get_by_role("region", name="Workloads").get_by_role("button")).to_have_text(
                ["deployment/web 2/2"]
            )
            tab.get_by_text("You may not see: Node").wait_for()
            tab.get_by_role("button", name="Tables").click()
            tab.get_by_role("table", name="Nodes unknown").wait_for()
            tab.get_by_role("searchbox").fill("secret")
            expect(tab.get_by_text("could not be listed")).to_contain_text("Secret")
            dialog = open_object(tab, "deployment/web")
            dialog.get_by_role("button", name="One more").click()
            expect(dialog.get_by_role("status")).to_contain_text('User "ada" cannot patch')
            assert kube.get("deployment/web")["spec"]["replicas"] == 2
            # Without heartbeats from its server, the dashboard would not show the cluster as live.
            with urlopen(f"{url}events", timeout=WAIT_S) as lines:
                stores = (message["store"] for message in map(json.loads, lines) if "store" in message)
                assert [next(stores), next(stores)] == [{}, {}]


def test_an_api_server_without_the_endpoints_of_kvcluster(tab, kube, monkeypatch):
    """Like kube-apiserver, the server responds to everything below /kvcluster with 404."""
    kube.apply(deployment(replicas=1))
    monkeypatch.setattr("apiserver.server.assembly.server.CONTROL_PATH", "/elsewhere/")
    url = url_of(kube)
    tab.goto(url)
    dialog = open_object(tab, "deployment/web")
    dialog.get_by_role("button", name="One more").click()
    tab.get_by_role("button", name="web 2/2").wait_for()
    assert kube.get("deployment/web")["spec"]["replicas"] == 2
    dialog.get_by_role("button", name="Who changed what").click()
    dialog.get_by_text("written by").wait_for()  # from managedFields
    tab.goto(url)
    tab.get_by_role("button", name="Store", exact=True).click()
    dialog.get_by_text("unknown: the cluster does not report it").wait_for()
    assert dialog.get_by_role("button").all_inner_texts() == ["✕"]
