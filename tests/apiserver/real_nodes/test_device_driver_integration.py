"""The DRA driver in examples/device_driver, with containers. tests/docs runs it with the runtime `process`."""

from __future__ import annotations

import os
import subprocess
import sys
from itertools import islice
from pathlib import Path

import grpc
import pytest

from apiserver import LocalCluster
from apiserver.nodes.node_files import DIR_ANNOTATION
from apiserver.real_nodes.runtimes.cri import ImageArchives
from apiserver.real_nodes.runtimes.requirements import missing_packages
from kvcluster import pb
from tests.apiserver.real_nodes.runtimes.containers import write_busybox
from tests.helpers.processes import kubectl_command, run_process
from tests.helpers.waiting import WAIT_S

EXAMPLE = Path(__file__).resolve().parents[3] / "examples" / "device_driver"


def list_devices(socket: Path) -> list[str]:
    """Queries the kubelet for the devices that containers use, as monitoring agents do."""
    with grpc.insecure_channel(f"unix:{socket}") as channel:
        ask = channel.unary_unary("/v1.PodResourcesLister/List", None, pb.PodsResources.FromString)
        containers = [container for pod in ask(b"").pod_resources for container in pod.containers]
    claims = [claim for container in containers for claim in container.dynamic_resources]
    return sorted(device.device_name for claim in claims for device in claim.claim_resources)


@pytest.mark.skipif(bool(missing_packages("cri")), reason=f"not installed: {' '.join(missing_packages('cri'))}")
def test_containers_get_the_devices_that_a_driver_prepares(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    write_busybox(tmp_path / "busybox.tar", "busybox")
    ImageArchives().add(tmp_path / "busybox.tar")
    with LocalCluster(nodes=1, runtime="cri") as kube:
        environment = {**os.environ, "KUBECONFIG": str(kube.kubeconfig_path)}
        with run_process([sys.executable, str(EXAMPLE / "driver.py"), "node-0"], env=environment):
            kube.apply(EXAMPLE / "gpus.yaml")
            variables = []
            for pod, count in (("training", 1), ("inference", 2)):
                kube.wait(f"pod/{pod}", "Ready", timeout_s=WAIT_S)
                # A pod is ready before its process has printed anything.
                command = [*kubectl_command(kube.kubeconfig_path), "logs", "--follow", pod]
                with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as log:
                    variables += islice(log.stdout, count)
                    log.terminate()
            assert sorted(variables) == ["GPU_0=ready\n", "GPU_1=ready\n", "GPU_2=ready\n"]
            directory = Path(kube.get("node/node-0")["metadata"]["annotations"][DIR_ANNOTATION])
            assert list_devices(directory / "pod-resources" / "kubelet.sock") == ["gpu-0", "gpu-1", "gpu-2"]
            assert len([*(directory / "cdi").iterdir()]) == 2
            for pod in ("training", "inference"):
                kube.delete(f"pod/{pod}")
            assert not [*(directory / "cdi").iterdir()]
