"""With realistic delays, the durations in a pod's spec apply: those of its probes, and a script's trap for SIGTERM."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from tests.helpers.builders import container, pod

realistic = pytest.mark.kube(time="manual", delays="realistic")


def probe(delay_s: int, **fields: Any) -> Object:
    return {"tcpSocket": {"port": 80}, "initialDelaySeconds": delay_s, **fields}


def read_status(kube: LocalCluster, name: str) -> Object:
    return kube.get(f"pod/{name}")["status"]["containerStatuses"][0]


def list_names(kube: LocalCluster, field: str) -> set[str]:
    """Returns the pods whose container is "started" or "ready"."""
    return {each["metadata"]["name"] for each in kube.list("pods") if each["status"]["containerStatuses"][0][field]}


@realistic
@pytest.mark.parametrize("restores", [False, True])
def test_probes_wait_for_their_initial_delay(kube: LocalCluster, restores: bool):
    containers = {
        "readiness": container(readinessProbe=probe(30)),
        "startup": container(startupProbe=probe(30)),
        "both": container(startupProbe=probe(10), readinessProbe=probe(30)),
        "threshold": container(readinessProbe=probe(10, successThreshold=3, periodSeconds=10)),
        "liveness": container(livenessProbe=probe(30)),
    }
    kube.apply([pod(name, containers=[spec]) for name, spec in containers.items()])
    kube.advance(5)
    if restores:
        kube.restore(kube.snapshot())
    kube.advance(24)
    assert list_names(kube, "started") == containers.keys() - {"startup"}
    assert list_names(kube, "ready") == {"liveness"}
    kube.advance(5)
    assert list_names(kube, "ready") == containers.keys()


@realistic
def test_a_container_exits_during_its_initial_delay(kube: LocalCluster):
    short = container(command=["sleep", "10"], readinessProbe=probe(300))
    kube.apply(pod(restartPolicy="Never", containers=[short]))
    kube.advance(15)
    assert kube.get("pod/p")["status"]["phase"] == "Succeeded"


@realistic
def test_a_probe_does_not_fail_during_its_initial_delay(kube: LocalCluster):
    kube.apply(pod(containers=[container(readinessProbe={"exec": {"command": ["false"]}, "initialDelaySeconds": 30})]))
    kube.advance(25)
    assert "Unhealthy" not in [event["reason"] for event in kube.list("events")]
    kube.advance(10)
    assert "Unhealthy" in [event["reason"] for event in kube.list("events")]
