"""Objects in caches never change, although a changed object shares subtrees with the one before it."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import orjson
import pytest

from apiserver.server.storage import Stored
from tests.apiserver.server.registry.conftest import JSON_PATCH, MERGE, PODS, STRATEGIC
from tests.helpers.builders import pod

KINDS = Path(__file__).parents[2] / "objects/kinds" / "testdata" / "golden_defaults.json"
POD = f"{PODS}/p"


@pytest.fixture
def kept(monkeypatch: pytest.MonkeyPatch) -> list[tuple[Any, bytes]]:
    """Every object that a cache has kept decoded, with its JSON at that time."""
    found: list[tuple[Any, bytes]] = []
    keep = Stored._cache_decoded

    def record(stored: Stored, obj: Any) -> None:
        found.append((obj, orjson.dumps(obj)))
        keep(stored, obj)

    monkeypatch.setattr(Stored, "_cache_decoded", record)
    return found


def changed(kept: list[tuple[Any, bytes]]) -> list[Any]:
    return [obj for obj, text in kept if orjson.dumps(obj) != text]


STATUS = {
    "phase": "Running",
    "conditions": [
        {"type": "Ready", "status": "True"},
        {"type": "PodScheduled", "status": "True", "observedGeneration": 1},
    ],
    "containerStatuses": [{"name": "c", "image": "i", "imageID": "", "ready": True, "restartCount": 0}],
}
WRITES: list[tuple[str, str, Any, str]] = [
    ("PATCH", POD, {"metadata": {"labels": {"a": "b"}, "annotations": {"c": "d"}}}, STRATEGIC),
    ("PATCH", POD, {"metadata": {"labels": {"a": None, "e": "f"}, "finalizers": ["x/y"]}}, MERGE),
    ("PATCH", POD, [{"op": "add", "path": "/metadata/labels/g", "value": "h"}], JSON_PATCH),
    ("PATCH", POD, {"spec": {"containers": [{"name": "c", "image": "j"}]}}, STRATEGIC),
    ("PATCH", POD, {"spec": {"tolerations": [{"key": "k", "operator": "Exists"}], "hostNetwork": True}}, MERGE),
    ("PATCH", POD, {"spec": {"tolerations": None, "priority": None, "activeDeadlineSeconds": 60}}, MERGE),
    ("PATCH", f"{POD}/status", {"status": STATUS}, STRATEGIC),
    ("PATCH", f"{POD}/status", {"status": {**STATUS, "phase": "Failed"}, "spec": {"hostNetwork": True}}, MERGE),
    ("PATCH", f"{POD}/resize", {"spec": {"containers": [{"name": "c", "resources": {"limits": {"cpu": "2"}}}]}}, STRATEGIC),
    ("PATCH", f"{POD}/ephemeralcontainers", {"spec": {"ephemeralContainers": [{"name": "e", "image": "i"}]}}, STRATEGIC),
    ("POST", f"{POD}/binding", {"target": {"name": "n"}, "metadata": {"name": "p", "labels": {"i": "j"}}}, "application/json"),
]  # fmt: skip


async def test_writes_of_pods_leave_cached_objects_as_they_are(api, kept):
    ports = {"ports": [{"containerPort": 80}], "resources": {"limits": {"cpu": "1"}}}
    await api.ok("POST", PODS, pod(containers=[{"name": "c", "image": "i", **ports}]))
    accepted = 0
    for first in WRITES:
        for method, path, body, type in (first, *WRITES):
            status, _ = await api.call(method, path, body, type=type)
            accepted += status in (200, 201)
            assert not changed(kept), (method, path, body)
    assert accepted > len(WRITES), "too few writes were accepted"


async def test_policies_leave_cached_objects_as_they_are(api, kept):
    """Also if what they change has other defaults: with hostNetwork, each port of a container gets a hostPort."""
    policies = "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolic"
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["pods"]}
    expression = "Object{spec: Object.spec{hostNetwork: true}}"
    mutation = {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}}
    spec = {"matchConstraints": {"resourceRules": [rule]}, "mutations": [mutation], "reinvocationPolicy": "Never"}
    await api.ok("POST", f"{policies}ies", {"metadata": {"name": "host"}, "spec": spec})
    await api.ok("POST", f"{policies}ybindings", {"metadata": {"name": "host"}, "spec": {"policyName": "host"}})
    await api.ok("POST", PODS, pod(containers=[{"name": "c", "image": "i", "ports": [{"containerPort": 80}]}]))
    status, _ = await api.call("PATCH", POD, {"metadata": {"labels": {"a": "b"}}}, type=MERGE)
    assert (status, changed(kept)) == (422, [])


async def test_writes_of_every_kind_leave_cached_objects_as_they_are(api, kept):
    await api.ok("POST", "/api/v1/namespaces", {"metadata": {"name": "golden"}})
    await api.ok("POST", "/api/v1/namespaces/golden/serviceaccounts", {"metadata": {"name": "default"}})
    done = set()
    for interaction in json.loads(KINDS.read_text())["interactions"]:
        path, body = interaction["path"].split("?")[0], interaction["body"]
        if interaction["status"] != 201 or "reviews" in path or body["kind"] in done:
            continue
        done.add(body["kind"])
        one = f"{path}/{(await api.ok('POST', path, body))['metadata']['name']}"
        for subresource in ("", "/status"):
            await api.call(
                "PATCH", one + subresource, {"metadata": {"labels": {"a": f"b{len(subresource)}"}}}, type=MERGE
            )
            await api.call(
                "PATCH", one + subresource, {"metadata": {"annotations": {"a": f"b{len(subresource)}"}}}, type=STRATEGIC
            )
            assert not changed(kept), one + subresource
    assert len(done) > 40
