"""Runs containers as Kubernetes Jobs, even if the API server is busy or a watch expires.

start(batch, "report", "example.com/report:1")
succeeded = wait(batch, "report")
"""

from __future__ import annotations

import time

from kubernetes import client, watch
from kubernetes.client.exceptions import ApiException

ATTEMPTS = 5


def start(batch: client.BatchV1Api, name: str, image: str, namespace: str = "default") -> None:
    """Creates a Job, unless one with this name exists. Retries with backoff while the server is busy."""
    container = client.V1Container(name="main", image=image)
    pod = client.V1PodSpec(containers=[container], restart_policy="Never")
    spec = client.V1JobSpec(template=client.V1PodTemplateSpec(spec=pod), backoff_limit=2)
    job = client.V1Job(metadata=client.V1ObjectMeta(name=name), spec=spec)
    for attempt in range(1, ATTEMPTS + 1):
        try:
            batch.create_namespaced_job(namespace, job)
            return
        except ApiException as error:
            if error.status == 409:  # the Job exists
                return
            if error.status not in (429, 500, 503) or attempt == ATTEMPTS:
                raise
            time.sleep(float(error.headers.get("Retry-After", 0.01 * 2**attempt)))


def wait(batch: client.BatchV1Api, name: str, namespace: str = "default") -> bool:
    """Waits until a Job has finished. Returns True if it succeeded, False if it failed."""
    selector = f"metadata.name={name}"
    while True:
        jobs = batch.list_namespaced_job(namespace, field_selector=selector)
        for job in jobs.items:
            if (result := _result(job)) is not None:
                return result
        version = jobs.metadata.resource_version
        try:
            events = watch.Watch().stream(
                batch.list_namespaced_job,
                namespace,
                field_selector=selector,
                resource_version=version,
                timeout_seconds=60,
            )
            for event in events:
                if (result := _result(event["object"])) is not None:
                    return result
        except ApiException as error:
            if error.status != 410:  # 410: this resourceVersion is too old, so list again
                raise


def _result(job: client.V1Job) -> bool | None:
    """Whether the Job succeeded; None if it still runs."""
    for condition in job.status.conditions or ():
        if condition.status == "True" and condition.type in ("Complete", "Failed"):
            return condition.type == "Complete"
    return None
