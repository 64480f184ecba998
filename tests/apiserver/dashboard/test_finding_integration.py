"""Browser tests of the search, the choice of a namespace, and the links between objects."""

from __future__ import annotations

import re
from datetime import datetime

import pytest

from apiserver import LocalCluster
from tests.apiserver.dashboard.pages import open_live, open_object, url_of
from tests.helpers.builders import config_map, deployment, job, pod

expect = pytest.importorskip("playwright.sync_api").expect

SHOP = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}


@pytest.mark.parametrize(("pods", "nodes"), [(120, 2), pytest.param(5000, 500, marks=pytest.mark.slow)])
def test_one_pod_is_found_among_more_than_a_table_shows(tab, pods, nodes):
    with LocalCluster(nodes=nodes, time="manual") as kube:
        kube.apply([deployment(replicas=pods - 1), pod("zebra", metadata={"labels": {"tier": "odd"}})])
        tab.goto(url_of(kube))
        tab.get_by_role("button", name="Tables").click()
        tab.get_by_text(f"Pods {pods}").wait_for()
        rows = tab.get_by_role("table", name="Pods").locator("tbody tr")
        expect(rows).to_have_count(100)
        tab.get_by_role("button", name="Show more").last.click()
        expect(rows).to_have_count(min(pods, 200))
        for query in ("ZEB", "tier=odd pod"):
            tab.keyboard.press("Escape")
            tab.keyboard.press("/")
            tab.keyboard.type(query)
            expect(tab.get_by_role("table", name="Search results").get_by_role("button")).to_have_text(["zebra"])
        tab.keyboard.press("Enter")
        tab.get_by_role("heading", name="pod/zebra").wait_for()


def test_equal_names_in_two_namespaces_are_told_apart(page, kube):
    kube.apply([SHOP, deployment(replicas=1), deployment(replicas=2, namespace="shop")])
    chips = page.get_by_role("region", name="Workloads").get_by_role("button")
    expect(chips).to_have_text(["deployment/web 1/1", "deployment/web -n shop 2/2"])
    page.get_by_label("Namespace").select_option("shop")
    expect(chips).to_have_text(["deployment/web -n shop 2/2"])
    expect(page.locator("button.pod")).to_have_text([re.compile("-n shop")] * 2)
    open_object(page, "deployment/web").get_by_role("heading", name="deployment/web -n shop").wait_for()


def test_the_search_finds_kinds_that_are_not_drawn(tab, kube):
    kube.apply(config_map("settings", level="debug"))
    kube.patch("configmap/settings", {"metadata": {"labels": {"app": "web"}}})
    open_live(tab, url_of(kube))
    tab.get_by_role("searchbox").fill("app=web")
    expect(tab.get_by_role("table", name="Search results").get_by_role("button")).to_have_text(["settings"])
    dialog = open_object(tab, "configmap/settings")
    dialog.get_by_text("A ConfigMap holds settings").wait_for()
    dialog.get_by_role("button", name="YAML").click()
    dialog.get_by_text("level: debug").wait_for()


def test_links_lead_from_a_cronjob_to_its_pod_and_back(page, kube):
    spec = {"schedule": "* * * * *", "jobTemplate": {"spec": job()["spec"]}}
    kube.apply({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "report"}, "spec": spec})
    kube.advance(minutes=1)
    chip = page.get_by_role("region", name="Workloads").get_by_role("button")
    page.locator("button.pod").wait_for()
    chip.focus()
    page.locator("button.pod.highlighted").wait_for()
    page.keyboard.press("Enter")
    dialog = page.get_by_role("dialog")
    for name in ("^Jobs$", "^report-", "^Pods$", "^report-", "^job.report-", "^cronjob.report$", "^Pods$", "^report-"):
        dialog.get_by_role("button", name=re.compile(name)).press("Enter")
    dialog.get_by_role("heading", name=re.compile("^pod.report-")).wait_for()
    page.keyboard.press("Escape")
    expect(chip).to_be_focused()


def test_more_tabs_than_a_browser_has_connections_all_work(browser, kube):
    """The browser's time zone is not the server's, which formats the times of the Events."""
    kube.apply(deployment(replicas=1))
    with browser.new_context(reduced_motion="reduce", timezone_id="Pacific/Chatham") as context:
        tabs = [context.new_page()]
        tabs[0].goto(url_of(kube))
        for _ in range(6):
            with context.expect_page() as opening:
                tabs[0].evaluate("void window.open(location.href, '', 'width=200,height=200')")  # in the same process
            tabs.append(opening.value)
        for tab in tabs:
            expect(tab.get_by_role("button", name="web 1/1")).to_be_visible()
        tabs[0].get_by_role("button", name="web 1/1").click()
        tabs[0].get_by_role("button", name="One more").click()
        for tab in tabs:
            expect(tab.get_by_role("button", name="web 2/2")).to_be_visible()
        times = tabs[0].locator("time").last.inner_text(), tabs[0].locator("dialog td").first.inner_text()
    of_change, of_event = (datetime.strptime(time, "%H:%M:%S") for time in times)
    difference_s = abs(of_change - of_event).total_seconds()
    assert min(difference_s, 24 * 3600 - difference_s) < 1800


def test_the_search_finds_a_claim_and_a_workload_by_their_status(page, kube):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "disk"}, "spec": spec}
    kube.apply([claim, deployment(replicas=2)])
    for query, name in (("claim pending", "disk"), ("deployment 2/2", "web")):
        page.get_by_role("searchbox").fill(query)
        expect(page.get_by_role("table", name="Search results").get_by_role("button")).to_have_text([name])


def test_a_kubectl_command_finds_its_object_or_names_the_word_that_is_not_understood(page, kube):
    kube.apply([SHOP, pod("needle", namespace="shop"), pod("get-0")])
    field, found = page.get_by_role("searchbox"), page.get_by_role("table", name="Search results").get_by_role("button")
    for query, name in (
        ("kubectl -n shop get pod needle -o wide", "needle"),
        ("get", "get-0"),
        ("describe pod needle", "needle"),
        ("pod get -0", "get-0"),
        ("kubectl get po -nshop -oyaml --show-labels", "needle"),
    ):
        field.fill(query)
        expect(found).to_have_text([name])
    for query, message in (
        ("kubectl logs needle", 'does not understand "logs"'),
        ("get pods --chunk-size=5", 'does not understand the flag "--chunk-size=5"'),
        ("show pod needle", 'No object matches "show".'),
    ):
        field.fill(query)
        page.get_by_text(message).wait_for()


def test_the_pods_of_the_node_with_the_exact_name_come_first(tab):
    with LocalCluster(nodes=11, time="manual") as kube:
        kube.apply([pod("a", nodeName="node-10"), pod("b", nodeName="node-1")])
        open_live(tab, url_of(kube))
        tab.get_by_role("searchbox").fill("pod node-1")
        expect(tab.get_by_role("table", name="Search results").get_by_role("button")).to_have_text(["b", "a"])
