"""Measures how long the effects of some requests take, for the table in apiserver/features/delays.py.

    kubectl proxy --port 8001 &
    python -m tools.measure_delays 127.0.0.1:8001

It works with any control plane that has controllers. It leaves objects behind, so use a cluster that you throw away.
"""

from __future__ import annotations

import http.client
import json
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Any
from uuid import uuid4

RUNS = 5
POLL_S = 0.005
LIMIT_S = 60.0
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
POLICIES = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolic"

Results = Iterator[tuple[str, float]]


class Server:
    """An API server that speaks plain HTTP."""

    def __init__(self, address: str) -> None:
        self._address = address

    def call(self, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        """Returns the status code and the decoded body. The body of a watch is not read."""
        connection = http.client.HTTPConnection(self._address, timeout=LIMIT_S)
        try:
            connection.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
            response = connection.getresponse()
            is_json = response.getheader("Content-Type") == "application/json"
            return response.status, json.load(response) if is_json and "watch=" not in path else {}
        finally:
            connection.close()

    def create(self, path: str, body: Any) -> None:
        status, response = self.call("POST", path, body)
        assert status == 201, response

    def status_of(self, path: str) -> int:
        return self.call("GET", path)[0]


def seconds_until(holds: Callable[[], object]) -> float:
    started_s = time.monotonic()
    while not holds():
        assert time.monotonic() - started_s < LIMIT_S
        time.sleep(POLL_S)
    return time.monotonic() - started_s


def namespace(server: Server, name: str) -> Results:
    path = f"/api/v1/namespaces/{name}"
    server.create("/api/v1/namespaces", {"metadata": {"name": name}})
    account = f"{path}/serviceaccounts/default"
    yield "a namespace has its ServiceAccount", seconds_until(lambda: server.status_of(account) == 200)

    server.create(f"{path}/resourcequotas", {"metadata": {"name": "q"}, "spec": {"hard": {"pods": "1"}}})
    yield "a quota has a status", seconds_until(lambda: server.call("GET", f"{path}/resourcequotas/q")[1]["status"])

    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    server.create(f"{path}/persistentvolumeclaims", {"metadata": {"name": "c"}, "spec": claim})
    server.call("DELETE", f"{path}/persistentvolumeclaims/c")
    yield "a deleted PVC is gone", seconds_until(lambda: server.status_of(f"{path}/persistentvolumeclaims/c") == 404)

    server.call("DELETE", path)
    yield "a deleted namespace is gone", seconds_until(lambda: server.status_of(path) == 404)


def crd(server: Server, name: str) -> Results:
    group = f"{name}.test"
    things = f"/apis/{group}/v1/things"
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": group, "scope": "Cluster", "names": {"plural": "things", "kind": "Thing"}, "versions": [version]}
    server.create(CRDS, {"metadata": {"name": f"things.{group}"}, "spec": spec})
    yield "a CRD is in discovery", seconds_until(lambda: server.status_of(f"/apis/{group}/v1") == 200)

    time.sleep(1)
    yield "the share of first watches that get 429", server.status_of(f"{things}?watch=true") == 429
    yield "a watch is accepted after the first", seconds_until(lambda: server.status_of(f"{things}?watch=true") == 200)

    server.call("DELETE", f"{CRDS}/things.{group}")
    yield "a deleted CRD is gone", seconds_until(lambda: server.status_of(f"{CRDS}/things.{group}") == 404)

    server.create(CRDS, {"metadata": {"name": f"things.{group}"}, "spec": spec})
    thing = {"apiVersion": f"{group}/v1", "kind": "Thing", "metadata": {"name": "a"}}
    yield "a CRD accepts an object", seconds_until(lambda: server.call("POST", things, thing)[0] == 201)


def policy(server: Server, name: str) -> Results:
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]}
    validation = {"expression": f"object.metadata.name != '{name}'"}
    spec = {"matchConstraints": {"resourceRules": [rule]}, "validations": [validation]}
    server.create(f"{POLICIES}ies", {"metadata": {"name": name}, "spec": spec})
    binding = {"policyName": name, "validationActions": ["Deny"]}
    server.create(f"{POLICIES}ybindings", {"metadata": {"name": name}, "spec": binding})

    def is_denied() -> bool:
        path = "/api/v1/namespaces/default/configmaps?dryRun=All"
        return server.call("POST", path, {"metadata": {"name": name}})[0] == 422

    yield "an admission policy denies", seconds_until(is_denied)


def main(address: str) -> None:
    results: defaultdict[str, list[float]] = defaultdict(list)
    for _ in range(RUNS):
        for measure in (namespace, crd, policy):
            for what, value in measure(Server(address), f"delays-{uuid4().hex[:8]}"):
                results[what].append(value)
    for what, values in results.items():
        print(f"{what:45} median {statistics.median(values):.3f}   from {min(values):.3f} to {max(values):.3f}")


if __name__ == "__main__":
    main(sys.argv[1])
