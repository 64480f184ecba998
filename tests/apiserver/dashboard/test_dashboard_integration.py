"""Browser tests of the dashboard, in Debian's Chromium."""

from __future__ import annotations

import re
import signal
from typing import Any

import pytest

from apiserver import LocalCluster
from apiserver.client import is_ready, key_of
from tests.apiserver.dashboard.broken_shop import create_broken_shop
from tests.apiserver.dashboard.pages import open_live, served, url_of
from tests.helpers.builders import deployment, pod, service

sync_api = pytest.importorskip("playwright.sync_api")

WEB = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: "web:1"}]}
"""

SERVICE = """
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 8080}]}
"""

TRAINING = """
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: gpus}
spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu.example.com, count: 2}}]}}
---
apiVersion: v1
kind: Pod
metadata: {name: training}
spec:
  resourceClaims: [{name: gpus, resourceClaimName: gpus}]
  containers: [{name: main, image: trainer, resources: {claims: [{name: gpus}]}}]
"""

FIND_CLIPPED = """(selector) => new Promise((resolve) => {
  const observer = new IntersectionObserver((entries) =>
    resolve(entries.filter((each) => each.intersectionRatio < 0.98).map((each) => each.target.textContent)))
  document.querySelectorAll(selector).forEach((each) => observer.observe(each))
})"""
"""Returns the texts of the elements that the viewport or a scrolling area cuts off."""


def expect_pods(page: Any, node: str, count: int) -> None:
    sync_api.expect(page.get_by_role("region", name=f"node {node}").get_by_role("listitem")).to_have_count(count)


def happened(page: Any, text: str) -> Any:
    """Returns the matching line of the activity log."""
    return (
        page.get_by_role("region", name="what happens").get_by_role("listitem").filter(has_text=re.compile(text)).first
    )


def find_problem(page: Any, text: str) -> Any:
    """Returns the matching row of the list of problems."""
    return page.get_by_role("region", name="problems").locator("[aria-expanded]").filter(has_text=text)


def test_a_pod_shows_its_devices(page, kube):
    kube.node("node-0").set_devices("example-gpu")
    kube.apply(TRAINING)
    kube.wait("pod/training", "Running")
    kube.node("node-0").device("gpu-1").fail("example.com/hot:None")
    node = page.get_by_role("region", name="node node-0")
    node.get_by_text("2 devices in use").wait_for()
    node.get_by_role("button", name="training").click()
    page.get_by_role("dialog").get_by_text("gpu-0, gpu-1 (Unhealthy)").wait_for()


def test_a_deployment_is_created_scheduled_and_started(page, kube):
    kube.apply(WEB)
    happened(page, "test creates deployment/web").wait_for()
    happened(page, "ReplicaSet controller creates pod/web-").wait_for()
    happened(page, "kube-scheduler binds pod/web-.* to node-0").wait_for()
    happened(page, "kubelet node-. reports pod/web-.* Running").wait_for()
    page.get_by_role("button", name="web 2/2").wait_for()
    expect_pods(page, "node-0", 1)


def test_a_failed_node_is_seen(page, kube):
    node = page.get_by_role("region", name="node node-1")
    sync_api.expect(node).not_to_contain_text("NotReady")
    kube.node("node-1").fail()
    page.get_by_role("button", name="Clock + 1 min").click()
    happened(page, "Node controller reports node/node-1 not Ready").wait_for()
    page.get_by_role("region", name="node node-1, NotReady").wait_for()


def test_a_killed_node_is_marked_before_the_cluster_notices(page, kube):
    page.get_by_role("button", name="node-1", exact=True).click()
    page.get_by_role("button", name="Kill", exact=True).click()
    page.get_by_role("button", name="Close").click()
    page.get_by_role("region", name="node node-1, killed").wait_for()
    page.get_by_role("button", name="node-1", exact=True).click()
    page.get_by_role("button", name="Start", exact=True).click()
    page.get_by_role("button", name="Close").click()
    page.get_by_role("region", name="node node-1, 0 pods").wait_for()


def test_a_paused_server_is_not_live(tab_with_clock, kube):
    tab = tab_with_clock
    with served("--kubeconfig", str(kube.kubeconfig_path)) as (process, url):
        live = open_live(tab, url)
        process.send_signal(signal.SIGSTOP)
        tab.clock.fast_forward("00:10")
        tab.get_by_text("The dashboard server does not respond. This is what was known last.").wait_for()
        sync_api.expect(live).to_have_attribute("aria-pressed", "false")
        kube.apply(WEB)
        process.send_signal(signal.SIGCONT)
        tab.get_by_role("button", name="web 2/2").wait_for()
        sync_api.expect(live).to_have_attribute("aria-pressed", "true")


def test_a_replay_stays_at_its_change_after_a_reconnect(tab_with_clock, kube):
    tab = tab_with_clock
    with served("--kubeconfig", str(kube.kubeconfig_path)) as (process, url):
        open_live(tab, url)
        kube.apply(WEB)
        happened(tab, "counts deployment/web 2 ready pods").wait_for()
        slider = tab.get_by_role("slider")
        slider.fill("2")
        process.send_signal(signal.SIGSTOP)
        tab.clock.fast_forward("00:10")
        tab.get_by_text("The dashboard server does not respond.").wait_for()
        known = slider.get_attribute("max")
        kube.apply(SERVICE)
        process.send_signal(signal.SIGCONT)
        sync_api.expect(slider).not_to_have_attribute("max", known)
        assert slider.input_value() == "2"


def test_another_member_leads_after_the_leader_is_killed(page, kube):
    leader = page.locator(".member.leader button")
    name = leader.inner_text()
    leader.click()
    page.get_by_role("button", name="Kill", exact=True).click()
    page.get_by_text(f"Done: apiserver kill {name}").wait_for()
    page.get_by_role("button", name="Close").click()
    sync_api.expect(leader).not_to_have_text(name)
    kube.apply(WEB)
    page.get_by_role("button", name="web 2/2").wait_for()


def test_pods_wait_while_the_scheduler_is_paused(page, kube):
    page.get_by_role("button", name="Scheduler").click()
    page.get_by_role("dialog").get_by_role("button", name="Pause", exact=True).click()  # the page has one, too
    page.get_by_text("Done: apiserver pause scheduler").wait_for()
    kube.apply(WEB)
    sync_api.expect(page.get_by_role("region", name="pods without a node").get_by_role("listitem")).to_have_count(2)
    page.get_by_role("dialog").get_by_text("paused", exact=True).wait_for()
    page.get_by_role("button", name="Start", exact=True).click()
    page.get_by_role("button", name="web 2/2").wait_for()


def test_names_and_logs_stay_text(page, kube):
    markup = "<img src=x onerror=alert(1)>"
    kube.pods("app=web").on_logs(lambda pod, container: markup)
    kube.apply(WEB.replace("labels: {app: web}", f"labels: {{app: web}}, annotations: {{note: '{markup}'}}"))
    page.get_by_role("button", name="web 2/2").wait_for()
    page.get_by_role("button", name=re.compile("pod web-.*, Running")).first.click()
    page.get_by_role("button", name="Log", exact=True).click()
    page.get_by_role("dialog").get_by_text(markup).wait_for()
    page.get_by_role("button", name="YAML").click()
    page.get_by_role("dialog").get_by_text(f"note: {markup}").wait_for()
    assert page.locator("img").count() == 0


def test_the_keyboard_is_enough(page, kube):
    kube.apply(WEB)
    page.get_by_role("button", name="web 2/2").wait_for()
    page.get_by_role("button", name="node-0", exact=True).focus()
    page.keyboard.press("ArrowRight")  # from the node to its pod
    page.keyboard.press("Enter")
    page.get_by_role("heading", name=re.compile("^pod.web-")).wait_for()
    page.keyboard.press("Escape")
    page.get_by_role("button", name="web 2/2").focus()
    page.keyboard.press("Enter")
    page.get_by_role("button", name="One more").press("Enter")
    page.keyboard.press("Escape")
    page.get_by_role("button", name="web 3/3").wait_for()


def test_changes_can_be_seen_again_one_by_one(page, kube):
    kube.apply(WEB)
    page.get_by_role("button", name="web 2/2").wait_for()
    page.get_by_role("slider").fill("0")
    page.get_by_role("region", name="node node-0, 0 pods").wait_for()
    workloads = page.get_by_role("region", name="workloads and services")
    sync_api.expect(workloads.get_by_role("button", name="web")).to_have_count(0)
    page.get_by_text("Nothing yet").wait_for()
    page.get_by_role("button", name="One change forward").click()
    page.get_by_role("button", name="web 0/2").wait_for()
    page.get_by_role("button", name="Live").click()
    page.get_by_role("button", name="web 2/2").wait_for()


def test_the_slider_selects_its_change_while_a_render_is_pending(tab, kube):
    kube.apply(WEB)
    kube.wait("deployment/web", "Available")
    tab.goto(url_of(kube))
    happened(tab, "Deployment controller counts deployment/web 2 ready pods").wait_for()
    # The key moves the timeline, as a live change does. No render can come between two events of one task.
    tab.get_by_role("slider").evaluate("""(slider) => {
      document.body.dispatchEvent(new KeyboardEvent('keydown', { key: 'ArrowLeft', bubbles: true }))
      slider.value = 2
      slider.dispatchEvent(new Event('input'))
    }""")
    tab.get_by_text("to come").wait_for()
    assert tab.get_by_role("region", name="what happens").get_by_role("listitem").count() == 2


def test_a_dashboard_that_is_opened_late_shows_earlier_changes(tab, kube):
    kube.apply(WEB)
    kube.wait("deployment/web", "Available")
    tab.goto(url_of(kube))
    happened(tab, "Deployment controller counts deployment/web 2 ready pods").wait_for()
    sync_api.expect(tab.get_by_role("button", name="Live")).to_have_attribute("aria-pressed", "true")
    for _ in range(3):
        tab.keyboard.press("ArrowLeft")
    tab.get_by_text("3 to come").wait_for()
    tab.get_by_role("button", name=re.compile("web [01].2$")).first.wait_for()


def test_a_small_cluster_fills_the_window_and_needs_no_scrollbar(tab, kube):
    kube.apply(WEB)
    kube.wait("deployment/web", "Available")
    for width, height in ((1280, 720), (1920, 1080)):
        tab.set_viewport_size({"width": width, "height": height})
        tab.goto(url_of(kube))
        node = tab.get_by_role("region", name="node node-1").bounding_box()
        assert node["y"] + node["height"] > 0.9 * height
        assert tab.evaluate("[document.documentElement.scrollHeight, document.documentElement.scrollWidth]") == [
            height,
            width,
        ]


def test_a_service_shows_its_pods_address_and_port(page, kube):
    kube.apply(WEB)
    kube.apply(SERVICE)
    page.get_by_role("region", name="Services").get_by_role("button", name="web 2/2").click()
    (pod, _), created = kube.list("pods"), kube.get("service/web")
    for text in (created["spec"]["clusterIP"], "8080/TCP", f"{pod['metadata']['name']} at {pod['status']['podIP']}"):
        page.get_by_role("dialog").get_by_text(text).wait_for()


def test_a_crash_loop_shows_restarts_and_exit_code(page, kube):
    kube.pods("app=web").crash_loop(exit_code=3)
    kube.apply(WEB)
    kube.advance(minutes=1)
    find_problem(page, "deployment/web").click()
    page.get_by_role("region", name="problems").get_by_text(re.compile("deployment/web: .*; exit code 3")).wait_for()
    page.get_by_role("button", name=re.compile("pod web-.*, CrashLoopBackOff, . restarts")).first.click()
    page.get_by_role("dialog").get_by_text(re.compile("Not ready: CrashLoopBackOff: .*; exit code 3")).wait_for()


@pytest.mark.parametrize(
    ("pods", "nodes"),
    [(22, 3), *(pytest.param(*case, marks=pytest.mark.slow) for case in ((3, 3), (22, 20), (200, 3), (200, 20)))],
)
def test_ten_problems_and_all_pods_are_inside_the_viewport(tab, pods, nodes):
    with LocalCluster(nodes=nodes, time="manual", seed=1) as kube:
        create_broken_shop(kube, pods)
        tab.set_viewport_size({"width": 1920, "height": 1080})
        open_live(tab, url_of(kube))
        sync_api.expect(find_problem(tab, "/")).to_have_count(10)
        sync_api.expect(tab.locator(".pods .pod")).to_have_count(pods)
        assert tab.evaluate(FIND_CLIPPED, ".pods .pod, .node, .chip, .problems li") == []

        broken = [each for each in kube.list("pods") if not is_ready(each)]
        for each in broken:
            pod = tab.locator(f'.pod[data-key="Pod/{key_of(each)}"]')
            sync_api.expect(pod.get_by_text(each["metadata"]["labels"]["app"], exact=True)).to_be_visible()
        assert tab.locator(".pods > :not(.broken) + .broken").count() == 0

        find_problem(tab, "deployment/search").click()
        sync_api.expect(tab.locator(".pod:not(.dim)")).to_have_text([re.compile("^search")])
        assert tab.evaluate(FIND_CLIPPED, ".pods .pod") == []

        tab.set_viewport_size({"width": 390, "height": 844})
        problems, plane = (
            tab.get_by_role("region", name=name).bounding_box() for name in ("problems", "control plane")
        )
        assert problems["y"] < plane["y"]
        assert tab.evaluate("document.documentElement.scrollWidth") == 390


def test_a_cordoned_node_does_not_look_like_a_failed_one(page, kube):
    kube.patch("node/node-0", {"spec": {"unschedulable": True}})
    kube.node("node-1").fail()
    kube.advance(minutes=1)
    cordoned = page.get_by_role("region", name="node node-0, cordoned, 0 pods")
    failed = page.get_by_role("region", name="node node-1, NotReady")
    sync_api.expect(cordoned).not_to_have_css("border-color", failed.evaluate("n => getComputedStyle(n).borderColor"))


def test_the_pods_of_a_deleted_node_stay_visible_and_name_it(page, kube):
    kube.apply(pod("orphan", nodeName="node-1"))
    kube.wait("pod/orphan", "Ready")
    kube.node("node-1").fail()
    kube.advance(minutes=1)
    kube.delete("node/node-1")
    page.get_by_role("region", name="node node-1, NotFound, 1 pod").wait_for()
    sync_api.expect(find_problem(page, "NodeNotFound")).to_contain_text("node/node-1")


def test_a_service_with_a_problem_is_not_green(page, kube):
    web = {"app": "web"}
    kube.apply(
        [deployment(), service("good", selector=web), service("bad", {"port": 80, "targetPort": "x"}, selector=web)]
    )
    find_problem(page, "service/bad").wait_for()
    good, bad = (
        page.get_by_role("button", name=re.compile(f"^{name}")).locator(".count") for name in ("good 1.1", "bad")
    )
    # Until its pod is ready, the good one has a problem too. So it is the one whose color is awaited.
    sync_api.expect(find_problem(page, "service/good")).to_have_count(0)
    sync_api.expect(good).not_to_have_css("color", bad.evaluate("count => getComputedStyle(count).color"))


def test_old_and_new_pods_of_a_rollout_are_distinguished(page, kube):
    kube.apply(WEB)
    page.get_by_role("button", name="web 2/2").wait_for()
    kube.apply(WEB.replace("web:1", "web:404"))
    sync_api.expect(page.get_by_role("button", name=re.compile("pod web-.*, Running, old version"))).to_have_count(2)
    page.get_by_role("button", name=re.compile("pod web-.*, (ErrImagePull|ImagePullBackOff)$")).wait_for()


def test_every_picture_is_also_a_table(page, kube):
    kube.apply(WEB)
    page.get_by_role("button", name="Tables").click()
    page.get_by_role("table", name="Nodes").get_by_role("row", name="node-1 Ready 1").wait_for()
    page.get_by_role("table", name="Workloads").get_by_role("row", name="web Deployment 2/2").wait_for()
    sync_api.expect(page.get_by_role("table", name="Pods").get_by_role("row")).to_have_count(3)
    sync_api.expect(
        page.get_by_role("table", name="Members of the store").get_by_role("row", name="leader")
    ).to_have_count(1)


def test_each_node_of_a_large_cluster_is_a_square_that_leads_to_its_pods(tab):
    with LocalCluster(nodes=120) as kube:
        kube.apply(WEB)
        kube.wait("deployment/web", "Available")
        tab.goto(url_of(kube))
        sync_api.expect(tab.get_by_role("region", name="zone zone-c").get_by_role("button")).to_have_count(40)
        tab.get_by_role("button", name=re.compile("^node node-.*, 1 pod$")).first.click()
        dialog = tab.get_by_role("dialog")
        dialog.get_by_role("button", name="Pods").click()
        dialog.get_by_role("button", name=re.compile("^web-")).click()
        dialog.get_by_role("heading", name=re.compile("^pod.web-")).wait_for()
