"""During a graceful deletion, the operator's pod and its endpoint have the states that were recorded on a real node."""

from __future__ import annotations

import json
import sys
import urllib.request
from collections.abc import Iterator
from typing import Any

import pytest

from apiserver import LocalCluster
from tests.apiserver.nodes.sequences.graceful_deletion import RECORDING, build_manifests, describe_changes
from tests.helpers.waiting import WAIT_S

OPERATOR = """
import signal, ssl, sys, urllib.request, yaml

signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
config = yaml.safe_load(open(sys.argv[2]))
url = config["clusters"][0]["cluster"]["server"] + "/api/v1/namespaces/default/secrets?watch=1"
request = urllib.request.Request(url, headers={"Authorization": "Bearer " + config["users"][0]["user"]["token"]})
urllib.request.urlopen(request, context=ssl._create_unverified_context()).readline()
signal.sigwait([signal.SIGTERM])
sys.exit(int(sys.argv[1]))
"""
"""After SIGTERM, it exits with the code in its first argument, but not before the test has created a Secret."""
BINDING = """
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: operator}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}
subjects: [{kind: ServiceAccount, name: default, namespace: default}]
"""
PATHS = [
    "/api/v1/namespaces/default/pods?watch=1",
    "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices?watch=1&labelSelector=kubernetes.io/service-name!=kubernetes",
]


def read_until_deleted(watch: Any) -> list[dict[str, Any]]:
    events = [json.loads(watch.readline())]
    while events[-1]["type"] != "DELETED":
        events.append(json.loads(watch.readline()))
    return events


@pytest.fixture
def kube() -> Iterator[LocalCluster]:
    with LocalCluster(version="1.34") as cluster:  # the version of the recording
        yield cluster


@pytest.mark.parametrize(("case", "exit_code"), [("exits-with-0", 0), ("exits-with-1", 1), ("is-killed", None)])
@pytest.mark.filterwarnings("ignore:.*its port never opened")  # the recorded pod has a probe, and this process no port
def test_the_pod_and_its_endpoint_have_the_recorded_states(kube: LocalCluster, case: str, exit_code: int | None):
    kube.apply([BINDING, *build_manifests(case, grace_s=2 if exit_code is None else 600)])
    with kube.run_operator(
        [sys.executable, "-c", OPERATOR, str(exit_code), "{kubeconfig}"], deployment=case
    ) as operator:
        pod = f"pod/{operator.pod}"
        kube.wait(f"deployment/{case}", "Available")
        kube.settle()
        [endpoint_slice] = kube.list("endpointslices", label_selector=f"kubernetes.io/service-name={case}")
        slice_reference = f"endpointslice/{endpoint_slice['metadata']['name']}"

        with (
            urllib.request.urlopen(kube.url + PATHS[0], timeout=WAIT_S) as pods,
            urllib.request.urlopen(kube.url + PATHS[1], timeout=WAIT_S) as slices,
        ):
            kube.delete(f"deployment/{case}")
            if exit_code is not None:
                kube.wait(slice_reference, lambda current: current["endpoints"][0]["conditions"]["terminating"])
                kube.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "may-exit"}})
            kube.wait(pod, "deleted")
            kube.wait(slice_reference, lambda current: not current.get("endpoints"))
            kube.delete(f"service/{case}")  # deletes the EndpointSlice, which marks the end of its events
            events = read_until_deleted(pods) + read_until_deleted(slices)

    assert describe_changes(events) == json.loads(RECORDING.read_text())["cases"][case]
