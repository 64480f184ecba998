"""Runs one workload of simulate.py, and prints the work of `simulate` as a meter reads it. Arguments: WORKLOAD NODES PODS METER

It imports only the public API, so that it also runs with the packages of an older commit.
"""

from __future__ import annotations

import os
import sys
from typing import Any

from apiserver import scheduler
from apiserver.scheduler import NodeInfo, PodInfo, SchedulerConfig, simulate
from benchmarks.meters import METERS, Meter

Object = dict[str, Any]


class PreferZone:
    name = "PreferZone"

    def sign(self, pod: PodInfo) -> None:
        return None

    def reads(self, pod: PodInfo) -> scheduler.Reads:
        return scheduler.Reads.NODE  # an older commit has no such name, and never calls this method

    def score(self, state: object, pod: PodInfo, node: NodeInfo) -> int:
        return 10 if node.labels["topology.kubernetes.io/zone"] == "z0" else 0


def build_node(number: int) -> Object:
    labels = {"kubernetes.io/hostname": f"n{number}", "topology.kubernetes.io/zone": f"z{number % 3}"}
    allocatable = {"cpu": str(8 << number % 4), "memory": "64Gi", "pods": "110"}
    return {"metadata": {"name": f"n{number}", "labels": labels}, "status": {"allocatable": allocatable}}


def build_pod(name: str, variant: int, **spec: Any) -> Object:
    requests = {"cpu": f"{100 + variant}m", "memory": f"{64 + variant % 11 * 64}Mi"}
    container = {"name": "app", "image": f"example.com/app-{variant}:1", "resources": {"requests": requests}}
    return {"metadata": {"name": name, "labels": {"app": f"a{variant}"}}, "spec": {"containers": [container], **spec}}


def main(workload: str, node_count: int, pod_count: int, meter: Meter) -> None:
    nodes = [build_node(number) for number in range(node_count)]
    variants = {"equal": 1, "many": 50, "plugin": 50}.get(workload, pod_count)
    pods = [build_pod(f"p{number}", number % variants) for number in range(pod_count)]
    config = SchedulerConfig(plugins=[PreferZone] if workload == "plugin" else [])
    if workload == "occupied":
        pods += [build_pod(f"bound-{number}", number, nodeName=f"n{number}") for number in range(node_count)]
    simulate(nodes[:1], pods[:1])  # imports the plugins

    work_before = meter.read([os.getpid()])
    placements = simulate(nodes, pods, config)
    work = meter.read([os.getpid()]) - work_before
    assert len(placements) == pod_count
    assert all(placement.node for placement in placements)
    print(work)


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), METERS[sys.argv[4]])
