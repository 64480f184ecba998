"""Runs one workload of simulate.py, and prints the CPU time of `simulate` in seconds. Arguments: WORKLOAD NODES PODS

It imports only the public API, so that it also runs with the packages of an older commit.
"""

from __future__ import annotations

import sys
import time
from typing import Any

from apiserver.scheduler import simulate

Object = dict[str, Any]


def build_node(number: int) -> Object:
    labels = {"kubernetes.io/hostname": f"n{number}", "topology.kubernetes.io/zone": f"z{number % 3}"}
    allocatable = {"cpu": str(8 << number % 4), "memory": "64Gi", "pods": "110"}
    return {"metadata": {"name": f"n{number}", "labels": labels}, "status": {"allocatable": allocatable}}


def build_pod(name: str, variant: int, **spec: Any) -> Object:
    requests = {"cpu": f"{100 + variant}m", "memory": f"{64 + variant % 11 * 64}Mi"}
    container = {"name": "app", "image": f"example.com/app-{variant}:1", "resources": {"requests": requests}}
    return {"metadata": {"name": name, "labels": {"app": f"a{variant}"}}, "spec": {"containers": [container], **spec}}


def main(workload: str, node_count: int, pod_count: int) -> None:
    nodes = [build_node(number) for number in range(node_count)]
    pods = [build_pod(f"p{number}", 0 if workload == "equal" else number) for number in range(pod_count)]
    if workload == "occupied":
        pods += [build_pod(f"bound-{number}", number, nodeName=f"n{number}") for number in range(node_count)]
    simulate(nodes[:1], pods[:1])  # imports the plugins

    began_s = time.process_time()
    placements = simulate(nodes, pods)
    cpu_s = time.process_time() - began_s
    assert len(placements) == pod_count
    assert all(placement.node for placement in placements)
    print(cpu_s)


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]))
