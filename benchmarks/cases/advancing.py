"""Measures the CPU time of `advance`, for the case `scale`. Run as a script, it prints the figures as JSON.

It runs in a process of its own, with the packages of the commit that is measured. With --quick, it advances by a minute.
"""

from __future__ import annotations

import json
import sys
import time
from typing import Any

from apiserver import LocalCluster

Object = dict[str, Any]
HOUR_S = 3600
DAY_S = 24 * HOUR_S
WARM_UP_S = 600
"""The pods have started by then, and the HPA has scaled and left its stabilization window."""


def build(api_version: str, kind: str, name: str, **spec: object) -> Object:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def build_template(name: str, command: str, **spec: object) -> Object:
    resources = {"requests": {"cpu": "100m"}}
    container = {"name": "main", "image": "busybox", "command": ["sh", "-c", command], "resources": resources}
    return {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container], **spec}}


def build_deployment(replicas: int) -> Object:
    selector, template = {"matchLabels": {"app": "web"}}, build_template("web", "sleep infinity")
    return build("apps/v1", "Deployment", "web", replicas=replicas, selector=selector, template=template)


def measure_advance_s(nodes: int, objects: list[Object], seconds: float) -> float:
    with LocalCluster(nodes=nodes, time="manual", seed=1) as kube:
        kube.create(objects)
        kube.advance(min(seconds, WARM_UP_S))
        before_s = time.process_time()
        kube.advance(seconds)
        return time.process_time() - before_s


def main(*, is_quick: bool) -> None:
    job = {"spec": {"template": build_template("backup", "sleep 60", restartPolicy="Never")}}
    small = [build_deployment(3), build("batch/v1", "CronJob", "backup", schedule="@daily", jobTemplate=job)]
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    polled = [
        build("autoscaling/v2", "HorizontalPodAutoscaler", "web", maxReplicas=4, scaleTargetRef=target),
        build("v1", "ResourceQuota", "quota", hard={"pods": "50"}),
    ]
    day_s, hour_s, nodes = (60, 60, 2) if is_quick else (DAY_S, HOUR_S, 100)
    figures = {
        "advance day": measure_advance_s(3, small, day_s),
        "advance polls": measure_advance_s(3, [*small, *polled], day_s),
        "advance fleet": measure_advance_s(nodes, [build_deployment(5 * nodes)], hour_s),
    }
    print(json.dumps(figures))


if __name__ == "__main__":
    main(is_quick="--quick" in sys.argv)
