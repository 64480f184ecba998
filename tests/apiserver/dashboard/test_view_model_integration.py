"""The dashboard's view model."""

from __future__ import annotations

import json
from collections import defaultdict
from pathlib import Path
from typing import Any

from apiserver.dashboard.view_model import WATCHED, ViewModel, read_columns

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
