"""Browser tests: all views agree on an object's state, and say nothing that is not true."""

from __future__ import annotations

import queue
import re

import pytest

from apiserver import LocalCluster
from apiserver.dashboard import unwatched
from apiserver.diagnosis.health import STORE_UNRESPONSIVE
from tests.apiserver.dashboard.pages import open_live, open_object, url_of
from tests.helpers.builders import container, deployment, pod, pvc, service
from tests.helpers.waiting import WAIT_S

expect = pytest.importorskip("playwright.sync_api").expect

CACHES = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: caches.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Cache, plural: caches}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
"""
BANK = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "bank"}}
NEVER_READY = [{"conditionType": "example.com/never"}]
FEED = """async (messages) => {
  const { Timeline } = await import('./timeline.js')
  Timeline.prototype.receive = new Proxy(Timeline.prototype.receive, {
    apply(receive, timeline, received) {
      for (const message of messages.splice(0)) receive.call(timeline, message)
      receive.apply(timeline, received)
    },
  })
}"""
"""Adds messages to the event stream, before its next heartbeat."""


def button(parent, label):
    return parent.get_by_role("button", name=label, exact=True)


def fact(dialog, name):
    return dialog.locator(f"dt:text-is('{name}') + dd")


def problems(page):
    return page.get_by_role("region", name="problems").locator(".object")


def close(page):
    page.get_by_role("button", name="Close").click()
    page.get_by_role("dialog").wait_for(state="detached")
    page.get_by_role("searchbox").fill("")


def act(page, name, label):
    button(page, name).first.click()
    button(page.get_by_role("dialog"), label).click()
    page.get_by_text(f"Done: apiserver {label.lower()}").wait_for()
    close(page)


def test_a_custom_resource_and_its_deployment_are_workloads(tab, kube):
    kube.apply(CACHES)
    cache = {"apiVersion": "example.com/v1", "kind": "Cache"}
    kube.apply({**cache, "metadata": {"name": "sessions"}, "status": {"phase": "Provisioning"}})
    managed, uid = deployment(replicas=1), kube.get("cache/sessions")["metadata"]["uid"]
    managed["metadata"]["ownerReferences"] = [{**cache, "name": "sessions", "uid": uid, "controller": True}]
    kube.apply(managed)
    open_live(tab, url_of(kube))
    chips = tab.get_by_role("region", name="Workloads").get_by_role("button")
    expect(chips).to_contain_text(["cache/sessions Provisioning", "deployment/web 1/1"])
    chips.first.hover()
    expect(tab.locator(".pod.highlighted")).to_have_count(1)
    button(tab, "Tables").click()
    expect(tab.get_by_role("table", name="Workloads").get_by_role("button")).to_have_text(["sessions", "web"])
    dialog = open_object(tab, "cache/sessions")
    expect(fact(dialog, "Status")).to_have_text("Provisioning")
    button(dialog, "deployment/web").click()
    dialog.get_by_text("cache/sessions manages this Deployment").wait_for()


def test_each_component_has_a_state(page):
    def check(name, state):
        button(page, name).click()
        expect(fact(page.get_by_role("dialog"), "Status")).to_have_text(state)
        close(page)

    for name in ("kube-proxy of node-1", "runtime of node-1", "Cloud", "Cloud controllers"):
        check(name, "running")
    act(page, "node-1", "Kill")
    act(page, "Controllers", "Pause")
    for name in ("kube-proxy of node-1", "runtime of node-1"):
        check(name, "killed")
    check("Cloud controllers paused", "paused")


def test_a_pod_between_two_crashes_shows_the_last_one(page, kube):
    script = "echo working; sleep 20; echo out of luck; exit 3"
    kube.apply(pod("web", containers=[container("proxy"), container("app", command=["sh", "-c", script])]))
    kube.wait("pod/web", "Ready")
    kube.advance(seconds=35)
    app, _ = sorted(kube.wait("pod/web", "Ready")["status"]["containerStatuses"], key=lambda status: status["name"])
    assert app["restartCount"] == 1
    expect(page.locator("button.pod.problem")).to_contain_text("restarted after a crash")
    expect(page.get_by_role("region", name="problems")).to_contain_text("exit code 3")
    dialog = open_object(page, "pod/web")
    expect(fact(dialog, "Last crash")).to_contain_text('exit code 3 in container "app"')
    button(dialog, "Log").click()
    expect(dialog.locator("pre")).to_contain_text("out of luck")
    dialog.get_by_label("Previous run").uncheck()
    expect(dialog.locator("pre")).to_have_text("working")


def test_a_pod_that_crashed_once_becomes_green_again(page, kube):
    kube.apply(pod("web"))
    kube.wait("pod/web", "Ready")
    with kube.pods(name="web").crash_loop():
        kube.advance(seconds=5)
    kube.advance(seconds=30)
    expect(page.locator("button.pod.problem")).to_contain_text("restarted after a crash")
    kube.advance(minutes=2)
    page.locator("button.pod.ready").wait_for()
    expect(problems(page)).to_have_count(0)


def test_a_pod_is_a_problem_only_after_its_time_to_start(page, kube):
    kube.apply(deployment(replicas=0, template_spec={"readinessGates": NEVER_READY}))
    kube.advance(minutes=5)
    kube.patch("deployment/web", {"spec": {"replicas": 2}})
    expect(page.locator("button.pod.waiting")).to_have_text([re.compile("not ready")] * 2)
    kube.apply(pod("broken", containers=[container(image="web:404")]))
    expect(problems(page)).to_have_text(["pod/broken"])
    kube.advance(seconds=40)
    expect(problems(page)).to_have_text(["deployment/web", "pod/broken"])


def test_a_custom_resource_is_a_problem_only_after_its_time_to_start(page, kube):
    kube.apply(CACHES)
    for name, status in (
        ("a-new", {"phase": "Provisioning"}),
        ("b-stale", {"observedGeneration": 0}),
        ("c-broken", {"phase": "Failed"}),
    ):
        kube.apply({"apiVersion": "example.com/v1", "kind": "Cache", "metadata": {"name": name}, "status": status})
    expect(problems(page)).to_have_text(["cache/c-broken"])
    kube.advance(seconds=40)
    expect(problems(page)).to_have_count(3)


def test_the_search_has_the_state_of_the_picture_and_the_pods_of_the_control_plane(page, kube):
    mirror = {"annotations": {"kubernetes.io/config.mirror": "1"}}
    kube.apply(pod("sleepy", readinessGates=NEVER_READY))
    kube.apply(pod("etcd-extra", namespace="kube-system", metadata=mirror, nodeName="node-0"))
    rows = page.get_by_role("table", name="Search results").locator("tbody tr")
    page.get_by_role("searchbox").fill("etcd-extra")
    expect(rows).to_contain_text(["etcd-extra"])
    page.get_by_role("searchbox").fill("pod/sleepy")
    expect(rows).to_contain_text(["not ready"])
    expect(fact(open_object(page, "pod/sleepy"), "Status")).to_have_text("not ready")
    close(page)
    expect(page.locator("button.pod")).to_have_text([re.compile("sleepy.*not ready")])


def test_the_details_of_a_pod_on_a_killed_node_agree_with_the_picture(page, kube):
    kube.apply(pod("web", nodeName="node-1"))
    kube.wait("pod/web", "Ready")
    act(page, "node-1", "Kill")
    button(page, "pod web, node killed").click()
    dialog = page.get_by_role("dialog")
    expect(fact(dialog, "Status")).to_have_text("node killed")
    button(dialog, "Log").click()
    expect(dialog.locator(".note")).to_contain_text("node/node-1 was killed")
    close(page)
    act(page, "node-1", "Start")
    page.locator("button.pod.ready").wait_for()


def test_a_node_that_a_test_stops_and_starts_has_that_state(page, kube):
    kube.apply(pod("web", nodeName="node-1"))
    kube.wait("pod/web", "Ready")
    act(page, "node-1", "Kill")
    button(page, "pod web, node killed").wait_for()
    kube.node("node-1").recover()
    button(page, "pod web, Running").wait_for()
    kube.node("node-1").fail()
    button(page, "pod web, node killed").wait_for()


def test_the_question_says_that_data_is_lost(page, kube):
    kube.apply([BANK, pvc("disk"), service("web")])
    question = page.get_by_role("alertdialog")
    for reference, has_data in (("pvc/disk", True), ("service/web", False), ("namespace/bank", True)):
        button(open_object(page, reference), "Delete").click()
        assert ("is lost" in question.inner_text()) == has_data
        assert "pods" not in question.inner_text()  # those of a Service stay
        button(question, "Delete").click()
        page.get_by_text(f"/{reference.partition('/')[2]}").filter(has_text="Done: kubectl delete").wait_for()
        close(page)
    kube.advance(minutes=1)
    assert "bank" not in [each["metadata"]["name"] for each in kube.list("namespaces")]


def test_the_replica_set_of_a_deployment_cannot_be_scaled(page, kube):
    kube.apply(deployment(replicas=1))
    kube.wait("deployment/web", "Available")
    (replica_set,) = kube.list("replicasets")
    dialog = open_object(page, f"rs/{replica_set['metadata']['name']}")
    dialog.get_by_text("Scale the Deployment instead.").wait_for()
    expect(dialog.locator(".actions button")).to_have_text(["Delete"])


def test_the_search_finds_what_kubectl_finds(page, kube):
    front, back = ({"labels": {"role": "teller", "example.com/floor": floor}} for floor in ("front", "back"))
    kube.apply([BANK, pod("teller", namespace="bank", metadata=front), pod("clerk", metadata=back)])
    kube.apply([deployment(replicas=0), service("counter")])
    found = page.get_by_role("table", name="Search results").get_by_role("button")
    for query, names in {
        "pod/teller -n bank": ["teller"],
        "pod/teller -n default": [],
        "svc/counter": ["counter"],
        "deploy/web": ["web"],
        "role=teller,example.com/floor=back": ["clerk"],
        "role==teller": ["teller", "clerk"],
        "kubectl get po -l 'example.com/floor in (front, side)'": ["teller"],
        "example.com/floor": ["teller", "clerk"],
        "role = teller, example.com/floor != front": ["clerk"],
        "no/node-1 --namespace=bank": ["node-1"],
    }.items():
        page.get_by_role("searchbox").fill(query)
        expect(found).to_have_text(names)
    page.get_by_role("searchbox").fill("role in (a")
    expect(page.locator(".tables .note")).to_contain_text("expected")


def test_a_namespace_has_its_own_problems_and_those_of_nodes(page, kube):
    broken = {"containers": [container(image="web:404")], "nodeName": "node-0"}
    kube.apply([BANK, pod("ours", namespace="bank", **broken), pod("theirs", **broken)])
    kube.node("node-1").fail()
    kube.advance(minutes=1)
    expect(problems(page)).to_have_count(3)
    page.get_by_label("Namespace").select_option("bank")
    expect(problems(page)).to_have_text(["node/node-1", "pod/ours -n bank"])
    page.get_by_role("heading", name="2 problems").wait_for()


def test_a_long_log_opens_at_its_end_and_says_that_it_is_cut(page, kube):
    kube.pods(name="web").on_logs(lambda pod, container: [f"line {number}" for number in range(600)])
    kube.apply(pod("web"))
    dialog = open_object(page, "pod/web")
    button(dialog, "Log").click()
    expect(dialog.locator("pre")).to_contain_text("line 599")
    expect(dialog.get_by_text("The log is cut")).to_be_in_viewport()
    page.wait_for_function("""() => {
      const { scrollTop, clientHeight, scrollHeight } = document.querySelector('dialog pre')
      return scrollTop > 0 && scrollTop + clientHeight > scrollHeight - 2
    }""")


def test_a_failover_and_an_outage_in_a_replay_and_on_a_phone(tab):
    with LocalCluster(nodes=2, members=3) as kube:
        kube.apply(deployment(replicas=8))
        tab.set_viewport_size({"width": 390, "height": 500})
        live = open_live(tab, url_of(kube))
        lines, leader = tab.get_by_role("region", name="what happens"), tab.locator(".member.leader button")
        first = leader.inner_text()
        act(tab, first, "Kill")
        expect(lines).to_contain_text(f"dashboard kills {first}")
        expect(lines).to_contain_text(re.compile(f"store elects (?!{first})m. as its leader"))
        act(tab, leader.inner_text(), "Kill")
        expect(lines).to_contain_text("store loses its quorum")
        tab.evaluate("scrollTo(0, document.body.scrollHeight)")
        expect(tab.get_by_role("heading", name="Cluster")).not_to_be_in_viewport()
        expect(tab.get_by_role("alert")).to_be_in_viewport()

        tab.get_by_role("slider").fill("10")
        tab.evaluate("scrollTo(0, document.body.scrollHeight)")
        expect(tab.get_by_text("Replay: this is the cluster before")).to_be_in_viewport()
        expect(tab.get_by_role("alert")).to_have_count(0)

        live.click()
        act(tab, first, "Start")
        expect(lines).to_contain_text("store regains its quorum")


def test_lists_that_an_outage_has_delayed_are_no_problem(page, kube, monkeypatch):
    polls, load = queue.Queue(), unwatched.load_other_objects
    health_checks = 0

    async def report_outage(client):
        nonlocal health_checks
        health_checks += 1
        return STORE_UNRESPONSIVE

    async def time_out(client, namespace):
        polls.put(namespace)
        before = health_checks
        while health_checks == before:
            others = await load(client, namespace)
        return others._replace(unlisted=["secrets"], skipped=["Secret"])

    with monkeypatch.context() as outage:
        outage.setattr("apiserver.dashboard.liveness.check_health", report_outage)
        outage.setattr(unwatched, "load_other_objects", time_out)
        outage.setattr(unwatched, "MIN_INTERVAL_S", 0.1)
        for _ in range(2):  # the first poll has ended when the second starts
            polls.get(timeout=WAIT_S)
        kube.apply(pod("broken", containers=[container(image="web:404")]))
        expect(problems(page)).to_have_text(["pod/broken"])
    health_checks += 1  # ends the last poll


def test_a_paused_replay_stays_however_many_changes_follow(page, kube):
    kube.apply(deployment(replicas=2))
    page.get_by_role("button", name="web 2/2").wait_for()
    slider = page.get_by_role("slider")
    slider.fill("1")
    line = {"time": "12:00:00", "revision": 1, "actor": "test", "verb": "changes", "object": "x", "key": "", "path": []}
    changes = [{**line, "objects": {f"Service/default/s{n}": None}} for n in range(6000)]
    changes[2700]["objects"] = {"Service/default/late": {"name": "late", "namespace": "default", "count": ""}}
    page.evaluate(FEED, [{"changes": changes}])
    page.get_by_text("5000 to come").wait_for()
    assert slider.input_value() == "1"
    page.get_by_role("button", name="web 0/2").wait_for()
    button(page, "Live").click()
    button(page, "late").wait_for()


def test_no_highlight_stays_and_the_focus_survives_its_element(page, kube):
    kube.apply(deployment(replicas=1))
    page.get_by_role("button", name="deployment/web 1/1").press("Enter")
    page.get_by_role("heading", name="deployment/web").wait_for()
    page.keyboard.press("Escape")
    page.get_by_role("dialog").wait_for(state="detached")
    expect(page.locator(".pod.highlighted")).to_have_count(0)
    kube.delete("deployment/web")
    expect(page.get_by_role("region", name="Workloads")).to_be_focused()


def test_a_warning_stands_out_among_the_events(page, kube):
    kube.apply(pod("web", containers=[container(image="web:404")]))
    dialog = open_object(page, "pod/web")
    dialog.get_by_role("cell", name="warning Failed").first.wait_for()
    dialog.get_by_role("cell", name="Scheduled", exact=True).wait_for()
