"""Browser tests: a state has one reason, which is the same in the picture, the problems, the details and the timeline."""

from __future__ import annotations

import pytest

from apiserver import LocalCluster
from tests.apiserver.dashboard.pages import open_live, open_object, url_of
from tests.apiserver.dashboard.test_states_integration import (
    BANK,
    CACHES,
    NEVER_READY,
    act,
    button,
    close,
    fact,
    problems,
)
from tests.helpers.builders import container, deployment, job, pod, pvc

expect = pytest.importorskip("playwright.sync_api").expect

ENDED = "the command ended with exit code 0, and the pod restarts it"


def rows(page):
    return page.get_by_role("region", name="problems")


def lines(page):
    return page.get_by_role("region", name="what happens")


def test_a_command_that_ends_is_a_problem_during_and_between_its_restarts(page, kube):
    kube.apply(pod("hello", containers=[container(command=["echo", "hello"])]))
    kube.apply(pod("slow", containers=[container(command=["sh", "-c", "sleep 20"])]))
    kube.apply(job())
    kube.advance(seconds=35)
    assert kube.get("pod/slow")["status"]["containerStatuses"][0]["ready"]
    expect(page.locator("button.pod.problem")).to_have_count(2)
    expect(rows(page).locator(".detail")).to_contain_text([ENDED, ENDED])
    assert ENDED in str(kube.why("pod/hello"))


def test_a_restart_for_a_new_image_is_no_crash(page, kube):
    kube.pods(name="web").handle_term(exit_code=0)
    kube.apply(pod("web", containers=[container(image="web:1")]))
    kube.wait("pod/web", "Ready")
    kube.patch("pod/web", {"spec": {"containers": [{"name": "c", "image": "web:2"}]}})
    kube.advance(seconds=5)
    expect(page.locator("button.pod.ready")).to_contain_text("1 restart")


def test_a_deployment_between_two_crashes_has_the_reason_of_its_row(page, kube):
    containers = [container(command=["sh", "-c", "sleep 20; exit 3"])]
    kube.apply(deployment(replicas=1, template_spec={"containers": containers}))
    kube.advance(seconds=35)
    expect(rows(page)).to_contain_text("exit code 3")
    dialog = open_object(page, "deployment/web")
    expect(fact(dialog, "Ready")).to_have_text("1/1")
    expect(dialog).to_contain_text("was restarted after a crash: exit code 3")


def test_a_restart_by_a_liveness_probe_names_the_probe(page, kube):
    probe = {"exec": {"command": ["false"]}, "periodSeconds": 10}
    kube.apply(pod("web", containers=[container(livenessProbe=probe)]))
    kube.advance(seconds=35)
    expect(rows(page)).to_contain_text("restarted after a crash")
    expect(rows(page)).to_contain_text("Liveness probe failed")
    expect(open_object(page, "pod/web")).to_contain_text("Liveness probe failed")


def test_a_pod_that_never_becomes_ready_is_nowhere_called_running(page, kube):
    kube.apply(pod("web", readinessGates=NEVER_READY))
    kube.advance(minutes=1)
    expect(lines(page)).to_contain_text("reports pod/web not ready")
    expect(problems(page)).to_have_text(["pod/web"])
    dialog = open_object(page, "pod/web")
    expect(dialog).to_contain_text("Not ready: ")
    assert "Running" not in page.inner_text("body")


def test_the_pods_of_a_deleted_node_are_lost(page, kube):
    kube.apply([pod("web", nodeName="node-1"), pod("other", nodeName="node-0")])
    expect(page.locator("button.pod.ready")).to_have_count(2)
    button(page, "node-1").first.click()
    dialog = page.get_by_role("dialog")
    button(dialog, "Delete").click()
    dialog.get_by_role("button", name="Delete").last.click()
    expect(lines(page)).to_contain_text("dashboard deletes node/node-1")
    close(page)
    expect(page.locator("button.pod.problem")).to_contain_text("node missing")
    expect(page.locator("button.pod.ready")).to_have_count(1)
    expect(fact(open_object(page, "pod/web"), "Status")).to_have_text("node missing")


def test_the_timeline_names_the_dashboard_for_its_own_faults_only(page, kube):
    act(page, "node-1", "Kill")
    expect(lines(page)).to_contain_text("dashboard kills node/node-1")
    button(page, "node-1").first.click()
    expect(page.get_by_role("dialog")).to_contain_text("evicted about six minutes after")
    close(page)
    act(page, "node-1", "Start")
    expect(lines(page)).to_contain_text("dashboard starts node/node-1")
    kube.node("node-1").fail()
    expect(lines(page)).to_contain_text("unknown client kills node/node-1")


def test_a_member_that_has_exited_is_a_problem(page):
    follower = page.locator(".member.follower button").first.inner_text()
    act(page, follower, "Kill")
    expect(problems(page)).to_have_text([f"member/{follower}"])
    act(page, follower, "Start")
    expect(problems(page)).to_have_count(0)


def test_each_kind_has_an_overview(tab, kube):
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "few"}, "spec": {"hard": {"pods": "9"}}}
    volumes = [{"name": "disk", "persistentVolumeClaim": {"claimName": "disk"}}]
    kube.apply([BANK, quota, pvc("disk"), pod("web", volumes=volumes)])
    kube.apply(CACHES)
    kube.wait("pod/web", "Ready")
    open_live(tab, url_of(kube))
    for reference, name, value in (
        ("namespace/bank", "Status", "Active"),
        ("quota/few", "Request", "pods: 1/9"),
        ("crd/caches.example.com", "Status", "Established"),
    ):
        expect(fact(open_object(tab, reference), name)).to_have_text(value)
        close(tab)
    dialog = open_object(tab, "pvc/disk")
    fact(dialog, "Volume").get_by_role("button").click()
    expect(fact(dialog, "Reclaim Policy")).to_have_text("Delete")
    button(dialog, "default/disk").click()
    dialog.get_by_role("heading", name="persistentvolumeclaim/disk").wait_for()


def test_a_cluster_without_a_cloud_says_so(tab):
    with LocalCluster(nodes=2, cloud="none") as kube:
        open_live(tab, url_of(kube))
        for name in ("Cloud", "Cloud controllers"):
            button(tab, name).click()
            expect(fact(tab.get_by_role("dialog"), "Status")).to_have_text("there is none in this cluster")
            close(tab)


def test_a_resource_is_not_ready_if_its_deployment_is_not_whatever_its_operator_said_last(tab, kube):
    kube.apply(CACHES)
    cache = {"apiVersion": "example.com/v1", "kind": "Cache"}
    kube.apply({**cache, "metadata": {"name": "sessions"}, "status": {"phase": "Ready"}})
    managed, uid = deployment(replicas=1, image="web:404"), kube.get("cache/sessions")["metadata"]["uid"]
    managed["metadata"]["ownerReferences"] = [{**cache, "name": "sessions", "uid": uid, "controller": True}]
    kube.apply(managed)
    open_live(tab, url_of(kube))
    state = "an object that it owns is not ready"
    expect(tab.get_by_role("region", name="Workloads").get_by_role("button").first).to_contain_text(state)
    expect(fact(open_object(tab, "cache/sessions"), "Status")).to_have_text(state)


@pytest.mark.parametrize("seconds", [2, 8])
def test_a_namespace_is_no_problem_while_it_is_deleted_in_the_ordinary_time(tab, seconds):
    """With realistic delays, the namespace waits for its controller, then for its pod, and then for its controller again."""
    lifecycle = {"preStop": {"sleep": {"seconds": 4}}}
    held = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "held", "finalizers": ["example.com/hold"]}}
    with LocalCluster(nodes=2, time="manual", delays="realistic") as kube:
        kube.apply(
            [BANK, held, deployment(namespace="bank", template_spec={"containers": [container(lifecycle=lifecycle)]})]
        )
        kube.advance(seconds=10)
        for name in ("bank", "held"):
            kube.delete(f"namespace/{name}", wait=False)
        kube.advance(seconds=seconds)
        assert kube.get("namespace/bank")["status"]["phase"] == "Terminating"
        open_live(tab, url_of(kube))
        expect(problems(tab)).to_have_text(["namespace/held"])


def test_pods_keep_their_names_while_they_fit(tab):
    with LocalCluster(nodes=3, time="manual") as kube:
        kube.apply(deployment(replicas=90))
        tab.set_viewport_size({"width": 1920, "height": 1080})
        open_live(tab, url_of(kube))
        expect(tab.locator("button.pod .name").nth(89)).to_be_visible()


def test_the_shortcut_for_back_does_not_step_the_replay(page, kube):
    kube.apply(pod("web"))
    expect(lines(page)).to_contain_text("Running")
    page.dispatch_event("body", "keydown", {"key": "ArrowLeft", "altKey": True})
    page.keyboard.press("ArrowLeft")
    expect(page.locator("output")).to_contain_text(", 1 to come")
