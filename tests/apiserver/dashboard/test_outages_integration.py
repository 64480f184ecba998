"""Browser tests of outages, with `apiserver dashboard` over HTTPS and a cluster of processes."""

from __future__ import annotations

import subprocess

import pytest

from tests.apiserver.cli.test_automation import up
from tests.apiserver.dashboard.pages import open_live, served
from tests.apiserver.dashboard.test_states_integration import act
from tests.helpers.builders import pod
from tests.helpers.processes import kubectl_command

expect = pytest.importorskip("playwright.sync_api").expect


def test_the_page_is_not_live_while_a_watch_fails(tab, kube):
    with served("--kubeconfig", str(kube.kubeconfig_path)) as (_, url):
        live, own = open_live(tab, url), {"resource": "pods", "user_agent": "apiserver"}
        with kube.fail(503, verb="watch", **own):
            kube.drop_watches(**own)
            expect(tab.get_by_role("alert")).to_contain_text("The dashboard is catching up")
            expect(live).to_have_attribute("aria-pressed", "false")
            kube.apply(pod("late"))
        expect(live).to_have_attribute("aria-pressed", "true")
        expect(tab.locator("button.pod.ready")).to_contain_text("late")
        expect(tab.get_by_role("alert")).to_have_count(0)


def test_a_lost_quorum_and_a_stopped_cluster_over_https(tab, tmp_path):
    with (
        up(tmp_path, "--members", "3", "--nodes", "2", "--data-dir", "data") as (cluster, found),
        served("--kubeconfig", found["kubeconfig"]) as (_, url),
    ):
        open_live(tab, url)
        for name in ("m0", "m1"):
            act(tab, name, "Kill")
        expect(tab.get_by_role("alert")).to_contain_text("no quorum")
        for name in ("m0", "m1"):
            act(tab, name, "Start")
        tab.get_by_role("button", name="Live", pressed=True).wait_for()
        subprocess.run([*kubectl_command(found["kubeconfig"]), "run", "after", "--image=web:1"], check=True)
        expect(tab.locator("button.pod.ready")).to_contain_text("after")
        expect(tab.get_by_role("region", name="what happens")).to_contain_text("dashboard starts m1")

        cluster.terminate()
        cluster.wait()
        tab.reload()
        expect(tab.get_by_role("alert")).to_contain_text("https://")
        expect(tab.get_by_role("alert")).to_contain_text("Connection refused")
        tab.get_by_role("searchbox").fill("pod after")
        expect(tab.get_by_text("Only plain words")).to_contain_text("Connection refused")
        assert " at 0x" not in tab.inner_text("body")
