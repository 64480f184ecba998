"""Runs the script in the first argument in a pod, through Dagster Pipes. Prints the pod's messages as JSON."""

from __future__ import annotations

import json
import sys

from dagster import job, op
from dagster_k8s import PipesK8sClient


@op
def count(context) -> list[object]:
    client = PipesK8sClient(poll_interval=0.1)
    invocation = client.run(context=context, image="busybox", command=["sh", "-c", sys.argv[1]], namespace="default")
    return list(invocation.get_custom_messages())


@job
def report() -> None:
    count()


if __name__ == "__main__":
    print(json.dumps(report.execute_in_process().output_for_node("count")))
