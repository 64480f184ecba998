"""Measures the methods of embedded clusters at one size, for features_fixtures.py. It prints the figures as JSON.

python features_fixtures_process.py SIZE...
"""

from __future__ import annotations

import asyncio
import gc
import inspect
import json
import sys
import time
import urllib.request
from collections.abc import Callable, Sequence
from typing import Any
from urllib.parse import urlencode

from apiserver import LocalCluster
from kvcluster import Cluster

TIMEOUT_S = 600
KEYS_PER_OBJECT = 10
LABELS = {"app": "web"}
POD_SPEC = {"containers": [{"name": "main", "image": "nginx"}]}
READER = """
apiVersion: v1
kind: ServiceAccount
metadata: {name: reader}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{kind: ServiceAccount, name: reader}]
"""
Timed = Callable[[str, Callable[[], Any]], Any]


def measure_stateful_set(size: int, timed: Timed) -> None:
    template = {"metadata": {"labels": LABELS}, "spec": POD_SPEC}
    spec = {"replicas": size, "selector": {"matchLabels": LABELS}, "template": template}

    def roll_out() -> None:
        kube.create({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "web"}, "spec": spec})
        kube.wait("statefulset/web", lambda obj: obj["status"].get("readyReplicas") == size, timeout_s=TIMEOUT_S)

    with LocalCluster(nodes=10, time="manual") as kube:
        timed("a StatefulSet, until its pods are ready", roll_out)


def read_first_picture(dashboard_url: str, pods: int) -> None:
    with urllib.request.urlopen(f"{dashboard_url}events") as events:
        first = next(message for message in map(json.loads, events) if "objects" in message)
    shown = {key for part in (first, *first["changes"]) for key in part["objects"] if key.startswith("Pod/")}
    if len(shown) != pods:
        raise RuntimeError(f"the dashboard shows {len(shown)} of {pods} pods")


def read_dashboard(dashboard_url: str, path: str, parameter: str, values: Sequence[str], expected: str) -> None:
    """Makes a request of the page for each value. Raises RuntimeError if a response lacks the field `expected`."""
    for value in values:
        with urllib.request.urlopen(f"{dashboard_url}{path}?{urlencode({parameter: value})}") as response:
            body = json.load(response)
        if not body.get(expected):
            raise RuntimeError(f"the dashboard responded to {value} with {body}")


def measure_dashboard(kube: LocalCluster, size: int, timed: Timed) -> None:
    url = kube.dashboard(open_browser=False)
    pods = [f"Pod/default/web-{number % size}" for number in range(10)]
    nodes = [f"Node/node-{number}" for number in range(10)]
    searches = [f"pod web-{number} -n default -l app=web" for number in range(10)]
    timed("the dashboard's first picture", lambda: read_first_picture(url, size))
    timed("the dashboard's details of ten pods", lambda: read_dashboard(url, "details", "key", pods, "uid"))
    timed("the dashboard's details of ten nodes", lambda: read_dashboard(url, "details", "key", nodes, "uid"))
    timed("the dashboard's parsing of ten searches", lambda: read_dashboard(url, "query", "text", searches, "terms"))


def measure_service_account(kube: LocalCluster, size: int, timed: Timed) -> None:
    async def get_pods(count: int) -> None:
        async with kube.client() as client:
            for number in range(count):
                await client.get("pods", f"web-{number}", "default")

    def get_as_reader(count: int) -> None:
        with kube.env(service_account="default/reader"):
            asyncio.run(get_pods(count))

    kube.apply(READER)
    timed("the first get as a ServiceAccount, with TLS and RBAC", lambda: get_as_reader(1))
    timed("a get of each pod as that ServiceAccount", lambda: get_as_reader(size))


def measure_kube(size: int, timed: Timed) -> None:
    spec = {**POD_SPEC, "nodeSelector": {"pool": "web"}}
    pods = [
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": f"web-{number}", "labels": LABELS}, "spec": spec}
        for number in range(size)
    ]

    def start_pods() -> None:
        kube.patch("nodes", {"metadata": {"labels": {"pool": "web"}}}, label_selector="kubernetes.io/hostname")
        kube.wait("pods", "Ready", label_selector="app=web", count=size, timeout_s=TIMEOUT_S)

    def crash_pods() -> None:
        kube.pods(image="nginx").crash_loop()
        kube.wait("pods", "Ready=False", label_selector="app=web", count=size, timeout_s=TIMEOUT_S)

    with LocalCluster(nodes=10) as kube:  # a manual clock would come to rest before the wait begins
        timed("`kube.create`", lambda: (kube.create(pods), kube.settle(timeout_s=TIMEOUT_S)))
        timed("`kube.why` for pending pods", kube.why)
        timed("`kube.wait` by selector, while the pods start", start_pods)
        kube.settle(timeout_s=TIMEOUT_S)
        timed("`kube.list`", lambda: kube.list("pods"))
        timed("`kube.get` of each pod", lambda: [kube.get(f"pod/web-{number}") for number in range(size)])
        timed("`kube.events` of ten pods", lambda: [kube.events(f"pod/web-{number % size}") for number in range(10)])
        timed("`kube.history` of ten pods", lambda: [kube.history(f"pod/web-{number % size}") for number in range(10)])
        timed(
            "`kube.can_connect`, ten times", lambda: [kube.can_connect("pod/web-0", "pod/web-1", 80) for _ in range(10)]
        )
        ten_pods = [f"pod/web-{number % size}" for number in range(10)]
        if hasattr(kube, "placement"):  # the commit of `--before` may lack these methods
            timed("`kube.placement` of ten pods", lambda: [kube.placement(pod, node="node-0") for pod in ten_pods])
            runs = timed("`kube.exec` in ten simulated pods", lambda: [kube.exec(pod, ["true"]) for pod in ten_pods])
            for run in runs:
                run.check_returncode()
        measure_dashboard(kube, size, timed)
        timed("`kube.dump`", lambda: kube.dump("pods"))
        timed(
            "`kube.patch` by selector",
            lambda: kube.patch("pods", {"metadata": {"labels": {"a": "b"}}}, label_selector="app=web"),
        )
        snapshot = timed("`kube.snapshot`", kube.snapshot)
        timed("`kube.restore`", lambda: (kube.restore(snapshot), kube.settle(timeout_s=TIMEOUT_S)))
        timed("`kube.reset`", kube.reset)

        # The commit of `--before` may lack `image=`. It then has no RBAC by default either.
        if "image" not in inspect.signature(kube.pods).parameters:
            return
        kube.restore(snapshot)
        kube.settle(timeout_s=TIMEOUT_S)
        measure_service_account(kube, size, timed)
        timed("`kube.delete` of ten pods", lambda: [kube.delete(pod) for pod in dict.fromkeys(ten_pods)])
        kube.restore(snapshot)
        kube.settle(timeout_s=TIMEOUT_S)
        timed("a late `crash_loop` by `image=`, until no pod is ready", crash_pods)  # last: it never rests


def measure_etcd(size: int, timed: Timed) -> None:
    keys = [f"key/{number}" for number in range(size * KEYS_PER_OBJECT)]
    with Cluster() as etcd:
        timed("`etcd.put` of each key", lambda: [etcd.put(key, "value") for key in keys])
        timed("`etcd.get` of each key", lambda: [etcd.get(key) for key in keys])
        timed("`etcd.keys`", lambda: etcd.keys("key/"))
        snapshot = timed("`etcd.snapshot`", etcd.snapshot)
        timed("`etcd.restore`", lambda: etcd.restore(snapshot))


def measure_size(size: int) -> dict[str, float]:
    figures = {}

    def timed(title: str, operation: Callable[[], Any]) -> Any:
        gc.collect()
        before_s = time.process_time()
        result = operation()
        figures[title] = (time.process_time() - before_s) * 1000
        return result

    for measure in (measure_stateful_set, measure_kube, measure_etcd):
        measure(size, timed)
    return figures


if __name__ == "__main__":
    measure_size(2)  # so that no figure has an import
    print(json.dumps([measure_size(int(size)) for size in sys.argv[1:]]))
