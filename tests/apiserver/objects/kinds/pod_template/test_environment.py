"""Validation of environment variables."""

from __future__ import annotations

from tests.apiserver.objects.kinds.cases import validation

test_validation = validation("""
Pod minimal
spec.containers.0.env = [{"name": "a=b", "value": "c"}]
> spec.containers[0].env[0].name: Invalid value: "a=b": a valid environment variable name must consist only of printable ASCII characters other than '='

Pod minimal
spec.containers.0.env = [{"name": "A", "value": "b", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}]
> spec.containers[0].env[0].valueFrom: Invalid value: "": may not be specified when `value` is not empty

Pod minimal
spec.containers.0.env = [{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "status.phase"}}}]
> spec.containers[0].env[0].valueFrom.fieldRef.fieldPath: Unsupported value: "status.phase": supported values: "metadata.name", "metadata.namespace", "metadata.uid", "spec.nodeName", "spec.serviceAccountName", "status.hostIP", "status.hostIPs", "status.podIP", "status.podIPs"

Pod minimal
spec.containers.0.env = [{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "spec.nope"}}}]
> spec.containers[0].env[0].valueFrom.fieldRef.fieldPath: Invalid value: "spec.nope": error converting fieldPath: field label not supported: spec.nope

Pod minimal
spec.containers.0.env = [{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['a b']"}}}]
> spec.containers[0].env[0].valueFrom.fieldRef: Invalid value: "a b": name part must consist of…

Pod minimal
spec.containers.0.env = [{"name": "A", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu", "divisor": "2"}}}]
> spec.containers[0].env[0].valueFrom.resourceFieldRef.divisor: Invalid value: "limits.cpu": only divisor's values 1m and 1 are supported with the cpu resource

Pod minimal
spec.containers.0.env = [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "s"}}}]
> spec.containers[0].env[0].valueFrom.secretKeyRef.key: Required value

Pod minimal
spec.containers.0.envFrom = [{"prefix": "P"}]
> spec.containers[0].envFrom: Invalid value: "": must specify one of: `configMapRef` or `secretRef`
""")
