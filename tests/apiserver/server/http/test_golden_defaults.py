"""Created objects equal those of a real kube-apiserver 1.36.2, with all defaults and changes by admission plugins.

The 63 recorded requests with minimal objects are those of tests/apiserver/objects/kinds (golden_defaults.json).
"""

from __future__ import annotations

import json
from typing import Any

import pytest

from apiserver.features import DEFAULT_VERSION
from tests.apiserver.objects.kinds.cases import GOLDEN_DEFAULTS, RECORDED_DEFAULTS
from tests.apiserver.server.http.recordings import differences, normalize
from tests.helpers.repetitions import integration_after_rows

NOT_COMPARABLE = {
    "create Pod generateName",  # the end of the name is random
    "create SelfSubjectAccessReview",  # the message contains managedFields in Go's syntax, with the time of the request
    "create SelfSubjectReview",  # the user of the recording
}
NEWER = ("create HorizontalPodAutoscaler v1", "create HorizontalPodAutoscaler v2")
"""The objects that have a generation since 1.37."""


def without_allocated(value: Any) -> Any:
    """Replaces addresses and ports that each server allocates itself, and removes resourceVersions."""
    if isinstance(value, list):
        return [without_allocated(item) for item in value]
    if not isinstance(value, dict):
        return value
    if value.get("clusterIP", "None") not in ("None", ""):
        value = {**value, "clusterIP": "<ip>", "clusterIPs": ["<ip>"]}
    ports = {name: 1 for name in ("nodePort", "healthCheckNodePort") if name in value}
    return {name: without_allocated(item) for name, item in {**value, **ports}.items() if name != "resourceVersion"}


@pytest.mark.parametrize(
    ("http", "interactions"),
    integration_after_rows(
        1,
        [
            ("1.36", RECORDED_DEFAULTS),
            (DEFAULT_VERSION, [each for each in GOLDEN_DEFAULTS if each["name"] not in NEWER]),
        ],
    ),
    ids=["1.36", "default"],
    indirect=["http"],
)
async def test_created_objects_equal_those_of_kube_apiserver(http, interactions: list[dict[str, Any]]):
    await http.call("POST", "/api/v1/namespaces", {"metadata": {"name": "golden"}})
    await http.call("POST", "/api/v1/namespaces/golden/serviceaccounts", {"metadata": {"name": "default"}})
    wrong = []
    for recorded in interactions:
        if recorded["name"] in NOT_COMPARABLE:
            continue
        status, found, _ = await http.call(
            recorded["method"], recorded["path"], recorded["body"], Content_Type=recorded["contentType"]
        )
        expected = normalize(without_allocated(recorded["response"]))
        found = list(differences(expected, normalize(without_allocated(found))))
        if status != recorded["status"] or found:
            wrong.append((recorded["name"], status, found))
    assert not wrong, json.dumps(wrong, indent=1)
