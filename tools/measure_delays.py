"""Measures how long the effects of some requests take, for the table in apiserver/features/delays.py.

    kubectl proxy --port 8001 &
    python -m tools.measure_delays 127.0.0.1:8001 [RUNS [MEASUREMENT...]]

It works with any control plane that has controllers and RBAC. It leaves objects behind, so use a cluster that you throw away.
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
CORE = "/api/v1/namespaces/default"
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
UNSCHEDULED = {"schedulerName": "none", "containers": [{"name": "main", "image": "busybox"}]}

Results = Iterator[tuple[str, float]]


class Server:
    """An API server that speaks plain HTTP."""

    def __init__(self, address: str) -> None:
        self._address = address

    def call(self, method: str, path: str, body: Any = None, user: str = "") -> tuple[int, Any]:
        """Returns the status code and the decoded body. The body of a watch is not read."""
        headers = {"Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json"}
        if user:
            headers["Impersonate-User"] = user
        connection = http.client.HTTPConnection(self._address, timeout=LIMIT_S)
        try:
            connection.request(method, path, body and json.dumps(body), headers)
            response = connection.getresponse()
            is_json = response.getheader("Content-Type") == "application/json"
            return response.status, json.load(response) if is_json and "watch=" not in path else {}
        finally:
            connection.close()

    def create(self, path: str, body: Any) -> None:
        status, response = self.call("POST", path, body)
        assert status == 201, response

    def get(self, path: str) -> Any:
        return self.call("GET", path)[1]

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

    server.create(f"{path}/persistentvolumeclaims", {"metadata": {"name": "c"}, "spec": CLAIM})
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


def next_request(server: Server, name: str) -> Results:
    """Measures whether a client's next request comes before the reaction to its write."""
    metadata = {"name": name}
    for plural, fields, query in (
        ("persistentvolumeclaims", {"spec": CLAIM}, ""),
        ("configmaps", {}, "?propagationPolicy=Foreground"),
    ):
        obj = {"metadata": metadata, **fields}
        server.create(f"{CORE}/{plural}", obj)
        server.call("DELETE", f"{CORE}/{plural}/{name}{query}")
        yield f"the share of 409 for {plural}", server.call("POST", f"{CORE}/{plural}", obj)[0] == 409

    of_account = {**metadata, "annotations": {"kubernetes.io/service-account.name": "default"}}
    server.create(f"{CORE}/secrets", {"metadata": of_account, "type": "kubernetes.io/service-account-token"})
    yield "the share of Secrets without a token", "data" not in server.get(f"{CORE}/secrets/{name}")
    yield "a Secret has its token", seconds_until(lambda: "data" in server.get(f"{CORE}/secrets/{name}"))

    deployments = "/apis/apps/v1/namespaces/default/deployments"
    template = {"metadata": {"labels": {"app": name}}, "spec": UNSCHEDULED}
    spec = {"selector": {"matchLabels": {"app": name}}, "template": template}

    def has_observed(generation: int) -> bool:
        return bool(server.get(f"{deployments}/{name}")["status"].get("observedGeneration") == generation)

    server.create(deployments, {"metadata": metadata, "spec": spec})
    seconds_until(lambda: has_observed(1))
    server.call("PATCH", f"{deployments}/{name}", {"spec": {"replicas": 0}})
    yield "the share of stale Deployments", has_observed(1)
    yield "a Deployment has a new status", seconds_until(lambda: has_observed(2))


def role_binding(server: Server, name: str) -> Results:
    role = {"kind": "ClusterRole", "name": "cluster-admin"}
    binding = {"metadata": {"name": name}, "roleRef": role, "subjects": [{"kind": "User", "name": name}]}
    server.create("/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings", binding)
    yield "the share of 403 after a role binding", server.call("GET", f"{CORE}/limitranges", user=name)[0] == 403


def job(server: Server, name: str) -> Results:
    jobs = "/apis/batch/v1/namespaces/default/jobs"
    template = {"spec": {**UNSCHEDULED, "restartPolicy": "Never"}}
    server.create(jobs, {"metadata": {"name": name}, "spec": {"template": template}})
    time.sleep(2)  # until the batch with the pod's creation has ended
    (pod,) = server.get(f"{CORE}/pods?labelSelector=job-name={name}")["items"]
    server.call("PATCH", f"{CORE}/pods/{pod['metadata']['name']}/status", {"status": {"phase": "Succeeded"}})
    yield "the share of Jobs that are still active", "active" in server.get(f"{jobs}/{name}")["status"]
    yield "a Job follows its pod", seconds_until(lambda: "succeeded" in server.get(f"{jobs}/{name}")["status"])


def endpoint_slice(server: Server, name: str) -> Results:
    query = f"labelSelector=kubernetes.io/service-name={name}"
    slices = f"/apis/discovery.k8s.io/v1/namespaces/default/endpointslices?{query}"
    spec = {"selector": {"app": name}, "ports": [{"port": 80}]}
    server.create(f"{CORE}/services", {"metadata": {"name": name}, "spec": spec})
    yield "a Service has an EndpointSlice", seconds_until(lambda: server.get(slices)["items"])
    server.call("DELETE", slices)
    yield "a deleted EndpointSlice is replaced", seconds_until(lambda: server.get(slices)["items"])


def late_volume(server: Server, name: str) -> Results:
    claims, metadata = f"{CORE}/persistentvolumeclaims", {"name": name}
    server.create(claims, {"metadata": metadata, "spec": {**CLAIM, "storageClassName": name}})
    time.sleep(1)
    spec = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/data"}}
    server.create("/api/v1/persistentvolumes", {"metadata": metadata, "spec": {**spec, "storageClassName": name}})
    yield "a PVC is bound to a later PV", seconds_until(lambda: "volumeName" in server.get(f"{claims}/{name}")["spec"])


MEASUREMENTS = (namespace, crd, policy, next_request, role_binding, job, endpoint_slice, late_volume)


def main(address: str, runs: int, names: list[str]) -> None:
    results: defaultdict[str, list[float]] = defaultdict(list)
    by_name = {measure.__name__: measure for measure in MEASUREMENTS}
    chosen = [by_name[name] for name in names or by_name]
    for _ in range(runs):
        for measure in chosen:
            for what, value in measure(Server(address), f"delays-{uuid4().hex[:8]}"):
                results[what].append(value)
    for what, values in results.items():
        if isinstance(values[0], bool):
            print(f"{what:45} {sum(values)} of {len(values)}")
            continue
        print(f"{what:45} median {statistics.median(values):.3f}   from {min(values):.3f} to {max(values):.3f}")


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]) if sys.argv[2:] else RUNS, sys.argv[3:])
