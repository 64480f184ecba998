"""Responses equal those of a real kube-apiserver 1.36.2: status, reason, message, causes, object and warnings.

testdata/golden_responses.json contains the recorded requests and responses. They are replayed in the same order.
"""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from apiserver.features import DEFAULT_VERSION
from tests.apiserver.http2_clients import each_protocol
from tests.apiserver.server.http.conftest import TABLE
from tests.apiserver.server.http.recordings import differences, normalize

protocol = each_protocol()

RECORDED = json.loads((Path(__file__).parent / "testdata/golden_responses.json").read_text())["interactions"]

CONTROLLERS = {".metadata.annotations", ".status"}  # written by the controllers of the recorded server
EXPECTED_DIFFERENCES: dict[str, set[str]] = {
    "future resourceVersion": {".message"},  # contains the current revision
    "strategic merge containers": CONTROLLERS,
    "strategic delete directive": CONTROLLERS,
    "strategic on status of wrong subresource": CONTROLLERS,
    "delete deployment foreground": CONTROLLERS,
    "table of one": {f".columnDefinitions[{column}].description" for column in (5, 6, 7, 8)},  # our own descriptions
    "watch old rv": {".object.message"},  # contains the current revision
    "partial list": {".metadata.continue"},  # contains the current revision
    "token request": {".status"},  # a token and its expiry
    "change pod nodeName": {".message", ".details"},  # ends with a diff in Go's syntax
}
"""{interaction: beginnings of the paths that may differ}. An entry that is not needed any more fails the test."""

ACCEPT = {
    "not acceptable": "text/html",
    "table of one": TABLE,
    "partial list": "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io",
}
"""The recording does not contain Accept headers. These requests had one."""

CA_TEXT = (
    "Contains a CA bundle that can be used to verify the kube-apiserver when using internal endpoints such as the internal "
    "service IP or kubernetes.default.svc. No other usage is guaranteed across distributions of Kubernetes clusters."
)
EXISTING = (
    ("/api/v1/namespaces", {"metadata": {"name": "golden"}}),
    ("/api/v1/namespaces/golden/serviceaccounts", {"metadata": {"name": "default"}}),
    (
        "/api/v1/namespaces/golden/configmaps",
        {"metadata": {"name": "kube-root-ca.crt", "annotations": {"kubernetes.io/description": CA_TEXT}}},
    ),
    ("/api/v1/namespaces/golden/configmaps", {"metadata": {"name": "openshift-service-ca.crt"}}),
)
"""The namespace of the recording, and what controllers had created in it."""


def warning_messages(headers: list[str]) -> list[str]:
    """The unquoted messages of Warning headers."""
    return [text.replace('\\"', '"') for text in re.findall(r'299 - "((?:[^"\\]|\\.)*)"', " ".join(headers))]


@pytest.mark.parametrize("http", ["1.36", DEFAULT_VERSION], indirect=True)
async def test_responses_equal_those_of_kube_apiserver(http):
    for path, obj in EXISTING:
        await http.call("POST", path, obj)
    wrong = []
    for recorded in RECORDED:
        name, body = recorded["name"], recorded.get("rawBody")
        if body is None and recorded.get("body") is not None:
            body = json.dumps(recorded["body"])
        status, found, headers = await http.call(
            recorded["method"],
            recorded["path"],
            (body or "").encode(),
            Content_Type=recorded["contentType"] or "application/json",
            Accept=ACCEPT.get(name, "application/json"),
        )
        if status != recorded["status"]:
            wrong.append(f"{name}: status {status}, not {recorded['status']}")
        allowed = tuple(EXPECTED_DIFFERENCES.get(name, ()))
        different = list(differences(normalize(recorded["response"]), normalize(found)))
        for path, expected, value in different:
            if not path.startswith(allowed):
                wrong.append(f"{name}: {path}: {value!r}, not {expected!r}")
        if allowed and not any(path.startswith(allowed) for path, _, _ in different):
            wrong.append(f"{name}: does not differ any more; remove it from EXPECTED_DIFFERENCES")
        warnings = warning_messages(headers.getall("Warning", []))
        if warnings != warning_messages(recorded.get("warnings", [])):
            wrong.append(f"{name}: warnings {warnings}, not {recorded.get('warnings')}")
    assert not wrong, "\n".join(wrong)
