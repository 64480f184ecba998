"""Tests of the queue in gpu_queue.py, on 8 simulated nodes with 8 GPUs each."""

from __future__ import annotations

from pathlib import Path

import pytest
from gpu_queue import GpuQueue
from kubernetes import config

TRAINING = Path(__file__).parent / "training.yaml"
pytestmark = pytest.mark.kube(nodes=8, devices="h100", time="manual")


@pytest.fixture
def queue(kube) -> GpuQueue:
    """Returns the queue, with 20 jobs that request 80 GPUs in total. The cluster has 64."""
    for _ in range(20):
        kube.apply(TRAINING)
    return GpuQueue(config.new_client_from_config(str(kube.kubeconfig_path)))


def run(kube, queue: GpuQueue) -> list[str]:
    """Runs the queue for a minute of the cluster's clock. Returns the phases of all pods."""
    for _ in range(4):
        queue.step()
        kube.advance(seconds=15)
    return [pod["status"]["phase"] for pod in kube.list("pods")]


def test_all_gpus_are_used(kube, queue):
    assert run(kube, queue) == ["Running"] * 16


def test_no_job_waits_for_gpus_that_have_failed(kube, queue):
    run(kube, queue)
    kube.node("node-0").device("gpu-3").fail()
    kube.node("node-1").device("gpu-0").fail()
    assert run(kube, queue) == ["Running"] * 14, "62 GPUs are left, but two nodes fit only one job each"
    kube.node("node-0").device("gpu-3").recover()
    assert run(kube, queue) == ["Running"] * 15
