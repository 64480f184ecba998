"""The dashboard's view model."""

from __future__ import annotations

import json
from collections import defaultdict
from pathlib import Path
from typing import Any

from apiserver.dashboard.states import CRASHING, Circumstances, describe_custom_resource
from apiserver.dashboard.view_model import WATCHED, ViewModel, read_columns
from apiserver.objects.meta import parse_time
from tests.helpers.builders import container, pod

GOLDEN = Path(__file__).parents[1] / "objects/kinds/testdata/golden_defaults.json"


def test_objects_of_a_real_server_have_a_place():
    """The recorded responses have only the fields that kube-apiserver itself has filled in."""
    present: defaultdict[str, list[dict[str, Any]]] = defaultdict(list)
    for each in json.loads(GOLDEN.read_text().replace("<time>", "2026-01-01T00:00:00Z"))["interactions"]:
        found = each["response"]
        if each["status"] == 201 and found["kind"] in WATCHED:
            present[found["kind"]].append(found)
            assert read_columns(found["kind"], found)
    scene = ViewModel(present)
    assert {"Pod", "Node", "Deployment"} <= {key.partition("/")[0] for key in scene.items}
    assert all(item["state"] == "Pending" for key, item in scene.items.items() if key.startswith("Pod/"))


def test_a_crash_is_recent_on_a_manual_clock_however_late_the_dashboard_opens(kube):
    kube.apply(pod("web", containers=[container(command=["sh", "-c", "sleep 20; exit 3"])]))
    kube.wait("pod/web", "Ready")
    kube.advance(seconds=35)
    restarted = kube.wait("pod/web", "Ready")
    now_s = parse_time(restarted["status"]["containerStatuses"][0]["state"]["running"]["startedAt"]) + 5
    model = ViewModel({"Pod": [restarted]}, now_s=now_s + 3600)
    assert model.observe(Circumstances(now_s, {}))["Pod/default/web"]["state"] == CRASHING


def test_a_custom_resource_that_has_completed_is_not_called_ready():
    backup = {"apiVersion": "example.com/v1", "kind": "Backup", "metadata": {"name": "nightly"}}
    assert describe_custom_resource({**backup, "status": {"phase": "Completed"}}, None) == ("Completed", True)
    assert describe_custom_resource({**backup, "status": {"ready": True}}, None) == ("Ready", True)
