"""A DAG whose first task counts in a pod. The second task prints the XCom value of the first, if the variable XCOM is set."""

from __future__ import annotations

import os

from airflow.providers.cncf.kubernetes.operators.pod import KubernetesPodOperator
from airflow.sdk import DAG, task


@task
def show(result: object) -> None:
    print("result:", result)


with DAG("report"):
    count = KubernetesPodOperator(
        task_id="count",
        name="count",
        random_name_suffix=False,
        namespace="default",
        image="busybox",
        cmds=["sh", "-c", "for step in 1 2 3; do echo step $step; done"],
        do_xcom_push="XCOM" in os.environ,
        in_cluster=False,
    )
    show(count.output)
