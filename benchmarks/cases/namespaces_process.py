"""Runs one workload of the case `namespaces`, checks its result, and prints the CPU times as JSON.

It runs in a process of its own, with the packages of the commit that is measured. The arguments are the workload and its size.
"""

from __future__ import annotations

import gc
import json
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from apiserver import LocalCluster

Object = dict[str, Any]
Figures = dict[str, float]
NODES = 10
TIMEOUT_S = 3600


@contextmanager
def measuring(figures: Figures, name: str) -> Iterator[None]:
    gc.collect()
    before_s = time.process_time()
    yield
    figures[name] = time.process_time() - before_s


def build(api_version: str, kind: str, name: str, **spec: object) -> Object:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def build_containers(cpu: str, **fields: object) -> list[Object]:
    return [{"name": "main", "image": "nginx", "resources": {"requests": {"cpu": cpu}}, **fields}]


def run_applications(kube: LocalCluster, count: int, figures: Figures) -> None:
    """Each has a Deployment of two pods, a Service and a PDB. Then each gets an HPA that has nothing to do."""
    objects, hpas = [], []
    for name in (f"app-{number}" for number in range(count)):
        labels = {"instance": "shop", "name": name}
        selector = {"matchLabels": labels}
        metadata = {"labels": labels, "annotations": {"nodes.kvcluster/cpu-usage": "7m"}}
        template = {"metadata": metadata, "spec": {"containers": build_containers("10m")}}
        objects += [
            build("apps/v1", "Deployment", name, replicas=2, selector=selector, template=template),
            build("v1", "Service", name, selector=labels, ports=[{"port": 80}]),
            build("policy/v1", "PodDisruptionBudget", name, selector=selector, maxUnavailable=1),
        ]
        target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": name}
        hpas.append(build("autoscaling/v2", "HorizontalPodAutoscaler", name, scaleTargetRef=target, maxReplicas=5))
    with measuring(figures, "install"):
        kube.create(objects)
        kube.settle(timeout_s=TIMEOUT_S)
    assert all(pdb["status"]["disruptionsAllowed"] == 1 for pdb in kube.list("pdb"))
    assert sum(len(each["endpoints"]) == 2 for each in kube.list("endpointslices")) == count
    kube.create(hpas)
    kube.advance(20)
    with measuring(figures, "hpas"):
        kube.advance(15)
    for hpa in kube.list("hpa"):
        assert hpa["status"]["currentMetrics"][0]["resource"]["current"]["averageUtilization"] == 70


def run_quota(kube: LocalCluster, count: int, figures: Figures) -> None:
    """An Indexed Job runs five pods at a time, in a namespace with a ResourceQuota."""
    kube.create(build("v1", "ResourceQuota", "team", hard={"pods": "100", "requests.cpu": "10"}))
    kube.settle()
    template = {"spec": {"restartPolicy": "Never", "containers": build_containers("10m", command=["sleep", "2"])}}
    job = build(
        "batch/v1", "Job", "work", completions=count, parallelism=5, completionMode="Indexed", template=template
    )
    with measuring(figures, "quota"):
        kube.create(job)
        kube.advance(count + 10)
    assert kube.get("job/work")["status"]["succeeded"] == count
    assert kube.get("quota/team")["status"]["used"]["pods"] == "0"


def run_queue(kube: LocalCluster, count: int, figures: Figures) -> None:
    """Pods that mount one PVC wait for ten places."""
    size, common = {"storage": "1Gi"}, {"accessModes": ["ReadWriteMany"], "storageClassName": ""}
    kube.create(build("v1", "PersistentVolume", "data", capacity=size, nfs={"server": "nas", "path": "/"}, **common))
    kube.create(build("v1", "PersistentVolumeClaim", "data", resources={"requests": size}, **common))
    kube.wait("pvc/data", "Bound")
    spec = {"restartPolicy": "Never", "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}
    for number in range(count):
        main = build_containers("5", command=["sleep", str(60 + number * 7 % 61)])
        kube.create(build("v1", "Pod", f"task-{number}", containers=main, **spec))
    kube.settle(timeout_s=TIMEOUT_S)
    with measuring(figures, "queue"):
        kube.advance(count * 13 + 130)
    assert all(pod["status"]["phase"] == "Succeeded" for pod in kube.list("pods"))


def run_daemon_set(kube: LocalCluster, count: int, figures: Figures) -> None:
    """A DaemonSet gets a new template, and replaces its pods on one node at a time."""
    labels = {"name": "agent"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": build_containers("10m")}}
    kube.create(build("apps/v1", "DaemonSet", "agent", selector={"matchLabels": labels}, template=template))
    kube.advance(10)
    assert kube.get("daemonset/agent")["status"]["numberAvailable"] == count
    with measuring(figures, "daemon set"):
        kube.patch("daemonset/agent", {"spec": {"template": {"metadata": {"labels": {"version": "2"}}}}})
        kube.advance(count + 10)
    status = kube.get("daemonset/agent")["status"]
    assert (status["observedGeneration"], status["updatedNumberScheduled"], status["numberAvailable"]) == (
        2,
        count,
        count,
    )


WORKLOADS = {"applications": run_applications, "quota": run_quota, "queue": run_queue, "daemon set": run_daemon_set}


def main(workload: str, size: int) -> None:
    figures: Figures = {}
    nodes = size if workload == "daemon set" else NODES
    with LocalCluster(nodes=nodes, time="manual", stop_timeout_s=TIMEOUT_S) as kube:
        WORKLOADS[workload](kube, size, figures)
    print(json.dumps(figures))


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
