"""Validation, defaults and table rows of HorizontalPodAutoscaler (autoscaling/v2)."""

from __future__ import annotations

from typing import Any

from tests.apiserver.objects.kinds.cases import accepted, defaults, rows, validation

test_validation = validation("""
HorizontalPodAutoscaler v2
spec.behavior = {"scaleDown": {"policies": []}}
> spec.behavior.scaleDown.policies: Required value: must specify at least one Policy

HorizontalPodAutoscaler v2
spec.maxReplicas = 0
spec.minReplicas = 2
> spec.maxReplicas: Required value: must be set and greater than 0
> spec.maxReplicas: Invalid value: 0: must be greater than or equal to `minReplicas`

HorizontalPodAutoscaler v2
spec.minReplicas = 0
> spec.metrics: Forbidden: must specify at least one Object or External metric to support scaling to zero replicas

HorizontalPodAutoscaler v2
spec.minReplicas = -1
> spec.minReplicas: Invalid value: -1: must be greater than or equal to 0

HorizontalPodAutoscaler v2
spec.metrics = [{"type": "External", "external": {"metric": {"name": "q"}, "target": {"type": "Value", "value": "1", "averageValue": "1"}}}]
> spec.metrics[0].external.target.value: Forbidden: may not set both a target value for metric and a per-pod target

HorizontalPodAutoscaler v2
spec.metrics = [{"type": "Object", "object": {"metric": {"name": "q"}, "describedObject": {"kind": "Service", "name": "a"}, "target": {"type": "Value"}}}]
> spec.metrics[0].object.target.averageValue: Required value: must set either a target value or averageValue
""")

test_accepted = accepted("""
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: a}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: x}
  minReplicas: 1
  maxReplicas: 10
  behavior: {scaleDown: {stabilizationWindowSeconds: 60}}
  metrics:
  - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}
  - {type: Pods, pods: {metric: {name: packets}, target: {type: AverageValue, averageValue: 1k}}}
  - {type: Object, object: {metric: {name: rps}, describedObject: {apiVersion: networking.k8s.io/v1, kind: Ingress, name: main}, target: {type: Value, value: 10k}}}
  - {type: External, external: {metric: {name: q, selector: {matchLabels: {queue: w}}}, target: {type: AverageValue, averageValue: 30}}}
  - {type: ContainerResource, containerResource: {name: cpu, container: app, target: {type: Utilization, averageUtilization: 60}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: b}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: x}
  maxReplicas: 10
  behavior: {scaleUp: {selectPolicy: Disabled}, scaleDown: {policies: [{type: Percent, value: 10, periodSeconds: 60}], selectPolicy: Min}}
""")

test_defaults = defaults(
    "autoscaling/v2 horizontalpodautoscalers",
    (
        "spec.behavior",
        {"scaleDown": {"stabilizationWindowSeconds": 60}},
        {
            "scaleUp": {
                "stabilizationWindowSeconds": 0,
                "selectPolicy": "Max",
                "policies": [
                    {"type": "Pods", "value": 4, "periodSeconds": 15},
                    {"type": "Percent", "value": 100, "periodSeconds": 15},
                ],
            },
            "scaleDown": {
                "stabilizationWindowSeconds": 60,
                "selectPolicy": "Max",
                "policies": [{"type": "Percent", "value": 100, "periodSeconds": 15}],
            },
        },
    ),
)


def _cpu(target: dict[str, Any]) -> dict[str, Any]:
    return {"type": "Resource", "resource": {"name": "cpu", "target": target}}


test_rows = rows(
    "autoscaling/v2 horizontalpodautoscalers",
    (
        {
            "spec": {
                "scaleTargetRef": {"kind": "Deployment", "name": "d"},
                "minReplicas": 1,
                "maxReplicas": 3,
                "metrics": [
                    _cpu({"type": "Utilization", "averageUtilization": 80}),
                    _cpu({"type": "AverageValue", "averageValue": "500m"}),
                    {"type": "Pods", "pods": {"metric": {"name": "q"}, "target": {"averageValue": "10"}}},
                ],
            },
            "status": {
                "currentReplicas": 2,
                "currentMetrics": [
                    {"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": 50}}}
                ],
            },
        },
        ["x", "Deployment/d", "cpu: 50%/80%, cpu: <unknown>/500m + 1 more...", "1", 3, 2, "5m"],
    ),
)
