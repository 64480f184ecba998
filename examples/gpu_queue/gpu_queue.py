"""A queue for training jobs with four GPUs each. It starts the oldest jobs, as many as fit.

Users submit suspended Jobs with the label queue=training. When GPUs fail, the queue suspends jobs that cannot run any more; they
wait for their turn again.
"""

from __future__ import annotations

from collections import Counter

from kubernetes import client

GPUS_PER_JOB = 4


class GpuQueue:
    """Admits training jobs as GPUs become free. Call `step` every few seconds."""

    def __init__(self, api: client.ApiClient) -> None:
        self._jobs = client.BatchV1Api(api)
        self._devices = client.ResourceV1Api(api)

    def step(self) -> None:
        """Starts and suspends jobs, so that all started ones fit."""
        found = self._jobs.list_namespaced_job("default", label_selector="queue=training").items
        jobs = [job for job in found if not job.status.completion_time]
        jobs.sort(key=lambda job: (not job.status.ready, job.metadata.creation_timestamp, job.metadata.name))
        slots = self.count_slots()
        for position, job in enumerate(jobs):
            is_suspended = position >= slots
            if job.spec.suspend != is_suspended:
                self._jobs.patch_namespaced_job(job.metadata.name, "default", {"spec": {"suspend": is_suspended}})

    def count_slots(self) -> int:
        """Returns how many jobs fit. A job needs all its GPUs on one node, so three spare GPUs on a node are unusable."""
        healthy: Counter[str] = Counter()
        for pool in self._devices.list_resource_slice().items:
            healthy[pool.spec.node_name] += sum(not device.taints for device in pool.spec.devices)
        return sum(gpus // GPUS_PER_JOB for gpus in healthy.values())
