"""All operations with each kind: create, read as JSON, protobuf and table, update, patch, apply, delete.

Writing back what was read must not change the resourceVersion, in any format. Otherwise controllers that do so would wake each
other forever. The objects are the minimal ones of tests/apiserver/objects/kinds (golden_defaults.json).
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import orjson

from tests.apiserver.server.http.conftest import TABLE

DATA = Path(__file__).parents[2] / "objects/kinds" / "testdata" / "golden_defaults.json"

PROTOBUF = "application/vnd.kubernetes.protobuf"

STATUS_BY_SERVER = ("CustomResourceDefinition", "APIService")
"""The server itself updates the status of these kinds."""


def _bodies() -> list[tuple[str, dict[str, Any]]]:
    """(path, body) of one object for each stored kind."""
    found: dict[tuple[str, str], Any] = {}
    for interaction in json.loads(DATA.read_text())["interactions"]:
        path, body = interaction["path"].split("?")[0], interaction["body"]
        if interaction["status"] == 201 and "reviews" not in path:
            found.setdefault((body["apiVersion"], body["kind"]), (path, body))
    return list(found.values())


async def test_all_operations_with_every_kind(http):
    await http.call("POST", "/api/v1/namespaces", {"metadata": {"name": "golden"}})
    await http.call("POST", "/api/v1/namespaces/golden/serviceaccounts", {"metadata": {"name": "default"}})
    for path, body in _bodies():
        await _check(http, path, body)


async def _check(http: Any, path: str, body: dict[str, Any]) -> None:
    # Without spaces, like Go: Kubernetes cannot patch a ControllerRevision whose data has any.
    status, created, _ = await http.call("POST", path, orjson.dumps(body))
    assert status == 201, created
    name = created["metadata"]["name"]
    one = f"{path}/{name}"

    status, read, _ = await http.call("GET", one)
    assert status == 200
    if created["kind"] in STATUS_BY_SERVER:
        return
    assert read == created

    status, written, _ = await http.call("PUT", one, orjson.dumps(read))
    assert (status, written) == (200, created), f"a PUT of the object that was read has changed it: {path}"

    _, message, headers = await http.raw("GET", one, Accept=PROTOBUF)
    assert headers["Content-Type"] == PROTOBUF
    status, written, _ = await http.call("PUT", one, message, Content_Type=PROTOBUF)
    assert (status, written) == (200, created), f"the same PUT in protobuf has changed the object: {path}"

    status, found, _ = await http.call("GET", f"{one}/status")
    if status == 200:
        status, written, _ = await http.call("PUT", f"{one}/status", found)
        assert (status, written) == (200, created), f"a PUT of the status that was read has changed it: {path}"

    status, table, _ = await http.call("GET", path, Accept=TABLE)
    assert (status, table["kind"]) == (200, "Table")
    cells = len(table["columnDefinitions"]) + (created["kind"] == "IPAddress")  # its age has no column
    assert all(len(row["cells"]) == cells for row in table["rows"])

    patch = {"metadata": {"labels": {"p": "q"}}}
    status, patched, _ = await http.call("PATCH", one, patch, Content_Type="application/strategic-merge-patch+json")
    assert (status, patched["metadata"]["labels"]["p"]) == (200, "q")

    if created["kind"] != "Pod":  # an update must not remove what admission has added to a pod
        applied = {**body, "metadata": {"name": name}}
        results = []
        for _ in range(2):
            status, result, _ = await http.call(
                "PATCH", f"{one}?fieldManager=m&force=true", applied, Content_Type="application/apply-patch+yaml"
            )
            assert status == 200, result
            results.append(result)
        assert results[0] == results[1], f"applying the same again has changed the object: {path}"

    status, deleted, _ = await http.call("DELETE", f"{one}?propagationPolicy=Background")
    assert status == 200, deleted
