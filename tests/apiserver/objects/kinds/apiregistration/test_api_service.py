"""Validation and table rows of APIService (apiregistration.k8s.io/v1)."""

from __future__ import annotations

from typing import Any

from tests.apiserver.objects.kinds.cases import accepted, find, rows, validation

test_validation = validation("""
APIService
metadata.name = "v1.other.io"
> metadata.name: Invalid value: "v1.other.io": must be `spec.version+"."+spec.group`: "v1.z.io"

APIService
metadata.generateName = "v1.z"
> metadata.generateName: Invalid value: "v1.z": must be `spec.version+"."+spec.group`: "v1.z.io"
""")

test_accepted = accepted("""
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1beta1.metrics.k8s.io}
spec: {service: {name: metrics-server, namespace: kube-system}, group: metrics.k8s.io, version: v1beta1, insecureSkipTLSVerify: true, groupPriorityMinimum: 100, versionPriority: 100}
""")

test_rows = rows(
    "apiregistration.k8s.io/v1 apiservices",
    (
        {
            "spec": {"service": {"namespace": "n", "name": "s"}},
            "status": {"conditions": [{"type": "Available", "status": "False", "reason": "MissingEndpoints"}]},
        },
        ["x", "n/s", "False (MissingEndpoints)", "5m"],
    ),
)


def test_local_api_services_are_available_at_once():
    services = find("apiregistration.k8s.io/v1 apiservices")
    assert services.set_timestamps is not None
    service: dict[str, Any] = {"metadata": {"name": "v1.x.io"}, "spec": {"group": "x.io", "version": "v1"}}
    services.prepare_create(service)
    services.set_timestamps(service, None, "2026-01-02T03:04:05Z")
    (condition,) = service["status"]["conditions"]
    assert (condition["type"], condition["status"], condition["reason"]) == ("Available", "True", "Local")
    assert condition["lastTransitionTime"] == "2026-01-02T03:04:05Z"
