"""Kinds that are served in several versions or API groups."""

from __future__ import annotations


async def test_autoscalers_can_be_used_in_both_versions(http):
    v1 = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers"
    v2 = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers"
    spec = {"maxReplicas": 3, "scaleTargetRef": {"kind": "Deployment", "name": "d", "apiVersion": "apps/v1"}}
    watch = await http.watch("", v1)
    status, created, _ = await http.call("POST", v2, {"metadata": {"name": "x"}, "spec": spec})
    assert status == 201, created
    event = await watch.next()
    watch.close()
    assert (event["type"], event["object"]["apiVersion"]) == ("ADDED", "autoscaling/v1")
    assert event["object"]["spec"]["targetCPUUtilizationPercentage"] == 80
    status, patched, _ = await http.merge(f"{v1}/x", {"spec": {"targetCPUUtilizationPercentage": 50}})
    assert status == 200, patched
    _, listed, _ = await http.call("GET", v2)
    (target,) = [metric["resource"]["target"] for metric in listed["items"][0]["spec"]["metrics"]]
    assert target == {"type": "Utilization", "averageUtilization": 50}
    assert listed["apiVersion"] == "autoscaling/v2"


async def test_events_have_other_field_names_in_each_group(http):
    old = "/api/v1/namespaces/default/events"
    new = "/apis/events.k8s.io/v1/namespaces/default/events"
    event = {
        "metadata": {"name": "x"},
        "involvedObject": {"kind": "Pod", "name": "p", "namespace": "default"},
        "message": "m",
        "reason": "R",
        "type": "Normal",
    }
    status, created, _ = await http.call("POST", old, event)
    assert status == 201, created
    _, found, _ = await http.call("GET", f"{new}?fieldSelector=regarding.name%3Dp")
    assert [item["note"] for item in found["items"]] == ["m"]
    assert found["kind"] == "EventList" and found["apiVersion"] == "events.k8s.io/v1"
    status, _, _ = await http.call("GET", f"{new}?fieldSelector=involvedObject.name%3Dp")
    assert status == 400
    status, _, _ = await http.call("DELETE", f"{new}/x")
    assert status == 200
    assert (await http.call("GET", f"{old}/x"))[0] == 404
