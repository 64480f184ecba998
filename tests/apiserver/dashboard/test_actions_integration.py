"""Browser tests of the detail view: each action is clicked, and its effect is checked in the cluster."""

from __future__ import annotations

import re
from typing import Any

import pytest

from apiserver import LocalCluster
from tests.apiserver.dashboard.pages import open_live, open_object, served, url_of
from tests.helpers.builders import container, deployment, job, pod, service

expect = pytest.importorskip("playwright.sync_api").expect


def button(dialog: Any, label: str) -> Any:
    return dialog.get_by_role("button", name=label, exact=True)


def run(dialog: Any, label: str, command: str) -> None:
    button(dialog, label).click()
    dialog.get_by_text(f"Done: {command}").wait_for()


def test_a_double_click_on_one_less_deletes_nothing(page, kube):
    kube.apply(deployment(replicas=1))
    dialog = open_object(page, "deployment/web")
    button(dialog, "Delete").wait_for()
    places = [each.bounding_box() for each in dialog.get_by_role("button").all()]
    button(dialog, "One less").dblclick()
    page.get_by_role("button", name="web 0/0").wait_for()
    expect(button(dialog, "One more")).to_be_enabled()
    expect(button(dialog, "One less")).to_be_disabled()
    assert [each.bounding_box() for each in dialog.get_by_role("button").all()] == places
    assert kube.get("deployment/web")["spec"]["replicas"] == 0
    run(dialog, "One more", "kubectl scale deployment/web --replicas 1")
    assert kube.get("deployment/web")["spec"]["replicas"] == 1


def test_delete_asks_first_and_takes_the_pods_too(page, kube):
    kube.apply(job())
    dialog = open_object(page, "job/work")
    button(dialog, "Delete").press("Enter")
    question = page.get_by_role("alertdialog", name="Delete job/work?")
    expect(button(question, "Cancel")).to_be_focused()
    page.keyboard.press("Enter")
    question.wait_for(state="detached")
    assert len(kube.list("jobs")) == len(kube.list("pods")) == 1
    button(dialog, "Delete").click()
    button(question, "Delete").click()
    dialog.get_by_text("It no longer exists.").wait_for()
    kube.advance(minutes=2)
    assert kube.list("jobs") == kube.list("pods") == []


def test_a_confirmation_does_not_delete_a_newer_object_with_the_same_name(tab, kube):
    kube.apply(service("web"))
    open_live(tab, url_of(kube))
    dialog = open_object(tab, "service/web")
    button(dialog, "Delete").click()
    kube.delete("service/web")
    kube.apply(service("web"))
    button(tab.get_by_role("alertdialog"), "Delete").click()
    dialog.get_by_text("service/web was replaced by a new object").wait_for()
    assert kube.get("service/web")


def test_a_question_that_was_asked_in_the_present_deletes_nothing_in_the_past(page, kube):
    kube.apply(service("web"))
    button(open_object(page, "service/web"), "Delete").click()
    question = page.get_by_role("alertdialog")
    page.get_by_role("slider").evaluate("slider => { slider.value = 0; slider.dispatchEvent(new Event('input')) }")
    expect(button(question, "Delete")).to_be_disabled()
    question.evaluate("dialog => dialog.close('yes')")  # like a click just before the button is disabled
    page.get_by_text("Nothing was done, because the dashboard shows the past.").wait_for()
    assert kube.get("service/web")


def test_the_actions_of_a_node(page, kube):
    dialog = open_object(page, "node/node-1")
    run(dialog, "Cordon", "kubectl cordon node-1")
    assert kube.get("node/node-1")["spec"]["unschedulable"]
    run(dialog, "Uncordon", "kubectl uncordon node-1")
    assert not kube.get("node/node-1")["spec"].get("unschedulable")
    for label in ("Pause", "Kill"):
        run(dialog, label, f"apiserver {label.lower()} node-1")
        kube.advance(minutes=1)
        kube.wait("node/node-1", "Ready=Unknown")
        dialog.get_by_role("cell", name="NodeNotReady").first.wait_for()
        run(dialog, "Start", "apiserver start node-1")
        kube.wait("node/node-1", "Ready")


def test_a_component_has_a_status_and_only_the_actions_that_fit_it(page, kube):
    button(page, "Controllers").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_text("running", exact=True).wait_for()
    expect(button(dialog, "Start")).to_be_disabled()
    run(dialog, "Kill", "apiserver kill controllers")
    dialog.get_by_text("killed", exact=True).wait_for()
    expect(dialog.get_by_role("listitem").get_by_role("button", disabled=False)).to_have_text(["Start"])
    kube.apply(deployment())
    assert kube.list("pods") == []
    run(dialog, "Start", "apiserver start controllers")
    kube.wait("deployment/web", "Available")


def test_without_a_quorum_the_objects_are_unknown_and_a_member_can_be_started(tab):
    with LocalCluster(nodes=2) as kube:
        kube.apply(deployment(replicas=1))
        open_live(tab, url_of(kube))
        button(tab, "m0").click()
        run(tab.get_by_role("dialog"), "Pause", "apiserver pause m0")
        tab.reload()
        tab.get_by_text("The nodes and pods are unknown.").wait_for()
        expect(tab.get_by_role("region", name="Workloads")).to_contain_text("unknown")
        assert "kubectl create" not in tab.inner_text("body")
        button(tab, "m0").click()
        run(tab.get_by_role("dialog"), "Start", "apiserver start m0")
        tab.get_by_role("button", name="web 1/1").wait_for()


def test_a_replay_shows_only_the_past_and_has_no_actions(page, kube):
    kube.apply([deployment(replicas=2), service("lonely", selector={"app": "none"})])
    page.get_by_role("button", name="web 2/2").wait_for()
    page.get_by_role("region", name="problems").wait_for()
    page.get_by_role("slider").fill("1")
    page.get_by_role("button", name="web 0/2").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_role("definition")).to_have_text(["0/2"])
    expect(page.get_by_role("region", name="problems")).to_have_count(0)
    expect(button(page, "Clock + 1 min")).to_be_disabled()
    expect(button(dialog, "One more")).to_be_disabled()
    button(dialog, "One more").click(force=True)
    button(dialog, "Show the present").click()
    run(dialog, "One less", "kubectl scale deployment/web --replicas 1")


def test_a_dialog_follows_the_cluster_and_scrolls_to_its_end(page, kube):
    kube.apply([deployment(replicas=1), service("web", selector={"app": "web"})])
    dialog = open_object(page, "service/web")
    button(dialog, "YAML").click()
    notes = {f"note-{number:02}": "x" for number in range(60)}  # the view model has no annotations
    kube.patch("service/web", {"metadata": {"annotations": notes}})
    dialog.get_by_text("note-59").hover()
    page.mouse.wheel(0, 10_000)
    page.wait_for_function("() => document.querySelector('dialog pre').getBoundingClientRect().bottom < innerHeight")


def test_each_container_has_its_log(page, kube):
    kube.pods("app=web").on_logs(lambda pod, container: f"line of {container}")
    metadata = {"labels": {"app": "web"}, "annotations": {"kubectl.kubernetes.io/default-container": "app"}}
    kube.apply(pod("web", metadata=metadata, containers=[container("proxy"), container("app")]))
    dialog = open_object(page, "pod/web")
    button(dialog, "Log").click()
    dialog.get_by_text("line of app").wait_for()
    dialog.get_by_label("Container").select_option("proxy")
    expect(dialog.locator("pre")).to_have_text("line of proxy")


def test_a_log_follows_its_container_from_before_the_start_to_the_end(page, kube):
    kube.apply(pod("web", schedulingGates=[{"name": "wait"}], restartPolicy="Never", metadata={"labels": {"a": "b"}}))
    kube.pods("a=b").on_logs(lambda pod, container: "hello")
    kube.pods("a=b").finish()
    dialog = open_object(page, "pod/web")
    button(dialog, "Log").click()
    expect(dialog.locator(".note")).not_to_have_text("Waiting for output…")
    kube.patch("pod/web", {"spec": {"schedulingGates": None}})
    expect(dialog.locator("pre")).to_have_text("hello")
    dialog.get_by_text("The log ends here.").wait_for()


def test_an_action_says_that_the_server_is_gone(tab, kube):
    with served("--kubeconfig", str(kube.kubeconfig_path)) as (process, url):
        open_live(tab, url)
        dialog = open_object(tab, "node/node-1")
        button(dialog, "Cordon").wait_for()
        process.kill()
        process.wait()
        button(dialog, "Cordon").click()
        expect(dialog.get_by_role("status")).to_have_text(re.compile("server does not respond. It is unknown whether"))
