"""Validation, defaults and table rows of DaemonSet (apps/v1)."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.errors import StatusError
from apiserver.objects.meta import deep_copy
from tests.apiserver.objects.kinds.cases import accepted, defaulted, defaults, find, rows, validation

test_validation = validation("""
DaemonSet
spec.updateStrategy = {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1, "maxSurge": 1}}
> spec.updateStrategy.rollingUpdate.maxSurge: Invalid value: 1: may not be set when maxUnavailable is non-zero

DaemonSet
spec.template.spec.restartPolicy = "OnFailure"
> spec.template.spec.restartPolicy: Unsupported value: "OnFailure": supported values: "Always"
""")

test_accepted = accepted("""
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: d}
spec:
  selector: {matchLabels: {name: f}}
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  template: {metadata: {labels: {name: f}}, spec: {hostNetwork: true, hostPID: true, containers: [{name: f, image: x, ports: [{containerPort: 9100, hostPort: 9100}], securityContext: {privileged: true}, volumeMounts: [{name: v, mountPath: /v, mountPropagation: Bidirectional}]}], volumes: [{name: v, hostPath: {path: /var/log}}]}}
""")

test_defaults = defaults(
    "apps/v1 daemonsets",
    ("spec.updateStrategy", {"type": "OnDelete"}, {"type": "OnDelete"}),
    (
        "spec.updateStrategy",
        {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "10%"}},
        {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1, "maxSurge": "10%"}},
    ),
)

test_rows = rows(
    "apps/v1 daemonsets",
    (
        {
            "spec": {
                "template": {"spec": {"containers": [{"name": "c", "image": "nginx"}], "nodeSelector": {"disk": "ssd"}}}
            },
            "status": {"desiredNumberScheduled": 3, "currentNumberScheduled": 2, "numberReady": 1},
        },
        ["x", 3, 2, 1, 0, 0, "disk=ssd", "5m"],
    ),
)


def test_an_annotation_counts_the_changes_of_the_template():
    sets = find("apps/v1 daemonsets")
    old: dict[str, Any] = {"metadata": {"name": "x"}, "spec": {"template": {"spec": {}}}}
    sets.defaults(old)
    sets.prepare_create(old)
    annotation = "deprecated.daemonset.template.generation"
    assert old["metadata"]["annotations"] == {annotation: "1"}
    new = deep_copy(old)
    del new["metadata"]["annotations"]
    sets.prepare_update(new, old)
    assert new["metadata"]["annotations"] == {annotation: "1"}
    new["spec"]["template"]["spec"]["nodeName"] = "n"
    sets.prepare_update(new, old)
    assert new["metadata"]["annotations"] == {annotation: "2"}


@pytest.mark.parametrize("count", ["x", "1" * 5000])
def test_an_invalid_count_of_template_changes_is_rejected(count: str):
    annotations = {"deprecated.daemonset.template.generation": count}
    with pytest.raises(StatusError, match="cannot be handled as a DaemonSet"):
        defaulted("apps/v1 daemonsets", {"kind": "DaemonSet", "metadata": {"annotations": annotations}})
