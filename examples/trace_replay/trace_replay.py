"""Replays a trace of GPU jobs on a fake cluster in virtual time. compare.py uses it to compare scheduling policies."""

from __future__ import annotations

import csv
import math
import random
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from apiserver import LocalCluster
from apiserver.scheduler import SchedulerConfig

GPU = "nvidia.com/gpu"
GPUS_PER_NODE = 8


class Job(NamedTuple):
    """A job of the trace. It is one pod, so all its GPUs are on one node."""

    submit_s: int
    duration_s: int
    gpus: int


class Run(NamedTuple):
    """A job, and when it started. Times count from the start of the trace."""

    job: Job
    start_s: int

    @property
    def wait_s(self) -> int:
        return self.start_s - self.job.submit_s

    @property
    def end_s(self) -> int:
        return self.start_s + self.job.duration_s


def generate_trace(seed: int, jobs: int = 200, hours: float = 4) -> list[Job]:
    """Returns jobs that arrive at random times and run for 5 to 35 minutes. Most of them are small."""
    rng = random.Random(seed)
    return [
        Job(
            submit_s=round(rng.uniform(0, hours * 3600)),
            duration_s=round(rng.uniform(5 * 60, 35 * 60)),
            gpus=rng.choices([1, 2, 4, 8], weights=[50, 25, 15, 10])[0],
        )
        for _ in range(jobs)
    ]


def read_trace(path: Path) -> list[Job]:
    """Reads a CSV file with the columns submit_s, duration_s and gpus. The trace starts with its earliest job.

    Raises:
        ValueError: A row is invalid, or there is none.
    """
    trace = []
    with path.open(newline="", encoding="utf-8-sig") as file:
        rows = csv.DictReader(file, skipinitialspace=True)
        for row in rows:
            try:
                job = Job(round(float(row["submit_s"])), round(float(row["duration_s"])), int(row["gpus"]))
            except KeyError, OverflowError, TypeError, ValueError:
                raise ValueError(f"{path}:{rows.line_num}: expected numbers in {', '.join(Job._fields)}") from None
            if job.duration_s < 1 or not 1 <= job.gpus <= GPUS_PER_NODE:
                raise ValueError(f"{path}:{rows.line_num}: a job needs 1 to {GPUS_PER_NODE} GPUs for at least 1 s")
            trace.append(job)
    if not trace:
        raise ValueError(f"{path}: there is no job")
    first_s = min(job.submit_s for job in trace)
    return [job._replace(submit_s=job.submit_s - first_s) for job in trace]


def build_pod(name: str, job: Job) -> dict:
    """Returns a pod that a simulated node runs for the duration of the job."""
    container = {"name": "main", "image": "trainer", "resources": {"limits": {GPU: job.gpus}}}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "annotations": {"nodes.kvcluster/complete-after-seconds": str(job.duration_s)}},
        "spec": {"restartPolicy": "Never", "containers": [container]},
    }


def replay(trace: list[Job], policy: SchedulerConfig, nodes: int) -> list[Run]:
    """Submits each job at its time to a new cluster, and returns when the jobs started.

    Raises:
        RuntimeError: A job is still pending when all others have finished.
    """
    jobs = {f"job-{number}": job for number, job in enumerate(sorted(trace, key=lambda job: job.submit_s))}
    with LocalCluster(nodes=nodes, devices="h100-plugin", scheduler=policy, time="manual") as kube:
        kube.settle()
        zero_s = math.ceil(kube.now_s())
        for name, job in jobs.items():
            # Timestamps have whole seconds. In the middle of a second, rounding does not change the results.
            advance(kube, zero_s + job.submit_s + 0.5 - kube.now_s())
            kube.create(build_pod(name, job))
            kube.settle()
        wait_for_jobs(kube)
        return [read_run(kube.get(f"pod/{name}"), job, zero_s) for name, job in jobs.items()]


def advance(kube: LocalCluster, seconds: float) -> None:
    """Advances the clock, and lets the cluster finish its work. Otherwise the next request would race with that work."""
    kube.advance(seconds=max(seconds, 0))
    kube.settle()


def wait_for_jobs(kube: LocalCluster) -> None:
    """Advances the clock until all jobs have succeeded. Raises RuntimeError if the others make no progress."""
    previous: list[str] = []
    while set(phases := [pod["status"]["phase"] for pod in kube.list("pods")]) != {"Succeeded"}:
        if phases == previous and "Running" not in phases:
            raise RuntimeError(f"some jobs never ran:\n{kube.why()}")
        previous = phases
        advance(kube, 600)


def read_run(pod: dict, job: Job, zero_s: int) -> Run:
    """Returns the run of a job, with the times at which its pod was created and started."""
    created_s, started_s = (
        round(datetime.fromisoformat(timestamp).timestamp()) - zero_s
        for timestamp in (pod["metadata"]["creationTimestamp"], pod["status"]["startTime"])
    )
    return Run(job._replace(submit_s=created_s), started_s)
