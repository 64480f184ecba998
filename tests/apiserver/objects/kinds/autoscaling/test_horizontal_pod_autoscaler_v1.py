"""Validation, table rows and conversion of HorizontalPodAutoscaler (autoscaling/v1)."""

from __future__ import annotations

import json
from typing import Any

from apiserver.objects.meta import deep_copy
from tests.apiserver.objects.kinds.cases import accepted, find, rows

test_accepted = accepted("""
apiVersion: autoscaling/v1
kind: HorizontalPodAutoscaler
metadata: {name: c}
spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: x}, maxReplicas: 3, targetCPUUtilizationPercentage: 80}
""")

test_rows = rows(
    "autoscaling/v1 horizontalpodautoscalers",
    (
        {
            "spec": {
                "scaleTargetRef": {"kind": "Deployment", "name": "d"},
                "maxReplicas": 3,
                "targetCPUUtilizationPercentage": 70,
            },
            "status": {"currentReplicas": 1, "desiredReplicas": 1, "currentCPUUtilizationPercentage": 20},
        },
        ["x", "Deployment/d", "cpu: 20%/70%", "<unset>", 3, 1, "5m"],
    ),
)


V1, V2 = find("autoscaling/v1 horizontalpodautoscalers"), find("autoscaling/v2 horizontalpodautoscalers")

PREFIX = "autoscaling.alpha.kubernetes.io/"


def _cpu(percent: int) -> dict[str, Any]:
    target = {"type": "Utilization", "averageUtilization": percent}
    return {"type": "Resource", "resource": {"name": "cpu", "target": target}}


METRICS: list[dict[str, Any]] = [
    {"type": "Resource", "resource": {"name": "memory", "target": {"type": "AverageValue", "averageValue": "1Gi"}}},
    {
        "type": "ContainerResource",
        "containerResource": {
            "name": "cpu",
            "container": "c",
            "target": {"type": "Utilization", "averageUtilization": 50},
        },
    },
    {
        "type": "Pods",
        "pods": {
            "metric": {"name": "qps", "selector": {"matchLabels": {"a": "b"}}},
            "target": {"type": "AverageValue", "averageValue": "10"},
        },
    },
    {
        "type": "Object",
        "object": {
            "describedObject": {"kind": "Ingress", "name": "i", "apiVersion": "networking.k8s.io/v1"},
            "metric": {"name": "rps"},
            "target": {"type": "Value", "value": "2k"},
        },
    },
    {
        "type": "External",
        "external": {
            "metric": {"name": "queue", "selector": {"matchLabels": {"q": "x"}}},
            "target": {"type": "AverageValue", "averageValue": "30"},
        },
    },
]

BEHAVIOR: dict[str, Any] = {
    "scaleUp": {
        "stabilizationWindowSeconds": 0,
        "selectPolicy": "Max",
        "policies": [{"type": "Pods", "value": 4, "periodSeconds": 15}],
    },
    "scaleDown": {
        "selectPolicy": "Disabled",
        "policies": [{"type": "Percent", "value": 100, "periodSeconds": 15}],
        "tolerance": "50m",
    },
}


def _autoscaler(**spec: Any) -> dict[str, Any]:
    return {
        "apiVersion": "autoscaling/v2",
        "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "x"},
        "spec": {"scaleTargetRef": {"kind": "Deployment", "name": "d"}, "minReplicas": 1, "maxReplicas": 3, **spec},
    }


def test_annotations_hold_what_v1_has_no_fields_for():
    assert V1.stored is V2
    autoscaler = _autoscaler(metrics=[_cpu(70), *METRICS], behavior=BEHAVIOR)
    autoscaler["status"] = {
        "currentReplicas": 2,
        "desiredReplicas": 3,
        "currentMetrics": [
            {
                "type": "Resource",
                "resource": {"name": "cpu", "current": {"averageUtilization": 60, "averageValue": "1"}},
            }
        ],
        "conditions": [{"type": "AbleToScale", "status": "True", "lastTransitionTime": None}],
    }
    old = V1.from_hub(deep_copy(autoscaler))
    assert old["apiVersion"] == "autoscaling/v1"
    assert old["spec"]["targetCPUUtilizationPercentage"] == 70
    assert old["status"] == {"currentReplicas": 2, "desiredReplicas": 3, "currentCPUUtilizationPercentage": 60}
    annotations = {key.removeprefix(PREFIX): json.loads(text) for key, text in old["metadata"]["annotations"].items()}
    assert [metric["type"] for metric in annotations["metrics"]] == [metric["type"] for metric in METRICS]
    assert annotations["metrics"][0]["resource"] == {"name": "memory", "targetAverageValue": "1Gi"}
    assert annotations["metrics"][3]["object"] == {
        "target": {"kind": "Ingress", "name": "i", "apiVersion": "networking.k8s.io/v1"},
        "metricName": "rps",
        "targetValue": "2k",
    }
    assert annotations["metrics"][4]["external"]["metricSelector"] == {"matchLabels": {"q": "x"}}
    assert annotations["current-metrics"][0]["resource"] == {
        "name": "cpu",
        "currentAverageUtilization": 60,
        "currentAverageValue": "1",
    }
    assert annotations["behavior"]["ScaleUp"] == {
        "StabilizationWindowSeconds": 0,
        "SelectPolicy": "Max",
        "Policies": [{"Type": "Pods", "Value": 4, "PeriodSeconds": 15}],
        "Tolerance": None,
    }
    metrics = autoscaler["spec"]["metrics"]
    metrics.append(metrics.pop(0))  # the CPU target comes last
    assert V1.to_hub(old) == autoscaler, "the conversion to v1 and back lost something"


def test_invalid_annotations_are_dropped():
    autoscaler = V1.from_hub(_autoscaler(metrics=[_cpu(50)]))
    autoscaler["metadata"]["annotations"] = {f"{PREFIX}metrics": "[1", f"{PREFIX}behavior": "7", "mine": "kept"}
    back = V1.to_hub(autoscaler)
    assert back["metadata"]["annotations"] == {"mine": "kept"}
    assert back["spec"]["metrics"] == [_cpu(50)]


def test_annotations_with_values_of_wrong_types_are_dropped():
    """Otherwise clients could not read any list with this object."""
    wrong = {
        "metrics": [{"type": "Pods", "pods": {"metricName": {"a": 1}, "targetAverageValue": "many"}}],
        "current-metrics": [{"type": 1}],
        "conditions": [{"type": "AbleToScale", "lastTransitionTime": "yesterday"}],
        "behavior": {"ScaleUp": {"StabilizationWindowSeconds": "long"}},
    }
    autoscaler = V1.from_hub(_autoscaler(metrics=[_cpu(50)]))
    autoscaler["metadata"]["annotations"] = {f"{PREFIX}{name}": json.dumps(value) for name, value in wrong.items()}
    back = V1.to_hub(autoscaler)
    assert back["spec"]["metrics"] == [_cpu(50)]
    assert "behavior" not in back["spec"]
    assert back["status"] == {"desiredReplicas": 0, "currentMetrics": None}


def test_default_cpu_target():
    autoscaler = {**_autoscaler(), "apiVersion": "autoscaling/v1"}
    hub = V1.to_hub(autoscaler)
    V2.defaults(hub)
    assert V1.from_hub(hub)["spec"]["targetCPUUtilizationPercentage"] == 80


def test_the_annotation_of_the_conditions_has_the_field_order_of_kubernetes():
    autoscaler = _autoscaler() | {"status": {"conditions": [{"status": "True", "type": "AbleToScale"}]}}
    annotations = V1.from_hub(autoscaler)["metadata"]["annotations"]
    assert annotations["autoscaling.alpha.kubernetes.io/conditions"] == '[{"type":"AbleToScale","status":"True"}]'


def test_the_selector_in_an_annotation_has_the_field_order_of_go():
    selector = {"matchExpressions": [{"operator": "Exists", "key": "a"}], "matchLabels": {"b": "c"}}
    external = {"metric": {"name": "m", "selector": selector}, "target": {"type": "Value", "value": "1"}}
    hpa = {"metadata": {}, "spec": {"metrics": [{"type": "External", "external": external}]}}
    annotations = find("autoscaling/v1 horizontalpodautoscalers").from_hub(hpa)["metadata"]["annotations"]
    expected = '{"matchLabels":{"b":"c"},"matchExpressions":[{"key":"a","operator":"Exists"}]}'
    assert expected in annotations["autoscaling.alpha.kubernetes.io/metrics"]
