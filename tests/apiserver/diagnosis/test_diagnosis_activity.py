"""The activity lines of `apiserver watch` and of the dashboard."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import yaml

from apiserver.diagnosis.activity import describe_change
from apiserver.diagnosis.changes import ObjectChange

CASES = yaml.safe_load(Path(__file__).with_name("activity.yaml").read_text())


@pytest.mark.parametrize(("kind", "old", "new", "line"), CASES, ids=[case[-1] for case in CASES])
def test_a_change_has_an_actor_and_a_verb(kind, old, new, line):
    assert str(describe_change(ObjectChange(kind, old, new, 0))) == line


def pod(**status: Any) -> dict[str, Any]:
    return {"metadata": {"name": "web"}, "spec": {"nodeName": "node-1"}, "status": status}


ENDED = {"name": "c", "state": {"terminated": {"exitCode": 3, "reason": "Error"}}}
TAINT = {"key": "node.kubernetes.io/unreachable", "effect": "NoExecute", "timeAdded": "2026-01-01T00:00:00Z"}


@pytest.mark.parametrize(
    ("kind", "old", "new", "line"),
    [
        ("Pod", pod(phase="Running"), pod(phase="Failed", containerStatuses=[ENDED]), "reports pod/web Error, exit code 3"),
        ("Deployment", {**pod(), "spec": {"paused": True, "replicas": 1}}, {**pod(), "spec": {"replicas": 2}},
         "changes deployment/web spec.paused: true → (none), and 1 more"),
        ("Node", {**pod(), "spec": {}}, {**pod(), "spec": {"taints": [TAINT]}},
         "changes node/web spec.taints: + node.kubernetes.io/unreachable:NoExecute"),
        ("ConfigMap", {**pod(), "data": {"mode": "old"}}, {**pod(), "data": {"mode": "new"}},
         "changes configmap/web data.mode: old → new"),
        ("Secret", {**pod(), "data": {"key": "b25l"}}, {**pod(), "data": {"key": "dHdv"}},
         "changes secret/web data.key: changed"),
        ("Event", None, {"metadata": {"name": "web.1"}, "reason": "Killing", "message": "Stopping container c"},
         "creates event/web.1 Killing: Stopping container c"),
    ],
)  # fmt: skip
def test_details_are_in_the_words_of_kubectl(kind, old, new, line):
    assert str(describe_change(ObjectChange(kind, old, new, 0, author="X"))) == f"X {line}"


def test_changes_that_tell_nothing_have_no_line():
    node = {"metadata": {"name": "node-1"}, "spec": {}, "status": {"images": []}}
    new = {**node, "status": {"images": [{"names": ["web"]}]}}
    assert describe_change(ObjectChange("Node", node, new, 0)) is None
