"""The activity lines of `apiserver watch` and of the dashboard."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import yaml

from apiserver.diagnosis.activity import describe_change
from apiserver.diagnosis.changes import ObjectChange
from tests.helpers import builders

CASES = yaml.safe_load(Path(__file__).with_name("activity.yaml").read_text())


@pytest.mark.parametrize(("kind", "old", "new", "line"), CASES, ids=[case[-1] for case in CASES])
def test_a_change_has_an_actor_and_a_verb(kind, old, new, line):
    assert str(describe_change(ObjectChange(kind, old, new, 0))) == line


def pod_with_status(**status: Any) -> dict[str, Any]:
    return builders.pod("web", namespace=None, status=status, nodeName="node-1")


ENDED = {"name": "c", "state": {"terminated": {"exitCode": 3, "reason": "Error"}}}
TAINT = {"key": "node.kubernetes.io/unreachable", "effect": "NoExecute", "timeAdded": "2026-01-01T00:00:00Z"}


@pytest.mark.parametrize(
    ("kind", "old", "new", "line"),
    [
        ("Pod", pod_with_status(phase="Running"), pod_with_status(phase="Failed", containerStatuses=[ENDED]),
         "reports pod/web Error, exit code 3"),
        ("Deployment", {**pod_with_status(), "spec": {"paused": True, "replicas": 1}},
         {**pod_with_status(), "spec": {"replicas": 2}},
         "changes deployment/web spec.paused: true → (none), and 1 more"),
        ("Node", {**pod_with_status(), "spec": {}}, {**pod_with_status(), "spec": {"taints": [TAINT]}},
         "changes node/web spec.taints: + node.kubernetes.io/unreachable:NoExecute"),
        ("ConfigMap", {**pod_with_status(), "data": {"mode": "old"}}, {**pod_with_status(), "data": {"mode": "new"}},
         "changes configmap/web data.mode: old → new"),
        ("Secret", {**pod_with_status(), "data": {"key": "b25l"}}, {**pod_with_status(), "data": {"key": "dHdv"}},
         "changes secret/web data.key: changed"),
        ("Event", None, {"metadata": {"name": "web.1"}, "reason": "Killing", "message": "Stopping container c"},
         "creates event/web.1 Killing: Stopping container c"),
        ("Event", None, {"metadata": {"name": "web.1"}, "message": "Backed up"}, "creates event/web.1 Backed up"),
    ],
)  # fmt: skip
def test_details_are_in_the_words_of_kubectl(kind, old, new, line):
    assert str(describe_change(ObjectChange(kind, old, new, 0, author="X"))) == f"X {line}"


def test_changes_that_tell_nothing_have_no_line():
    node = {"metadata": {"name": "node-1"}, "spec": {}, "status": {"images": []}}
    new = {**node, "status": {"images": [{"names": ["web"]}]}}
    assert describe_change(ObjectChange("Node", node, new, 0)) is None
