"""Records a pod's statuses and its endpoint's conditions on a real node, during a deletion that takes some seconds.

    python -m tests.apiserver.nodes.sequences.graceful_deletion KUBECONFIG

It needs kubectl, and a cluster with kube-controller-manager whose node has the image `busybox:1`. The pods run in a new
namespace, which is deleted afterward. tests/apiserver/testing/test_operator_deletion_integration.py compares the operator's pod.
"""

from __future__ import annotations

import json
import subprocess
import sys
import time
import uuid
from pathlib import Path
from typing import Any

from tests.apiserver.nodes.sequences.kinds import GONE, describe_event
from tests.apiserver.nodes.statuses import format_recording

RECORDING = Path(__file__).parent / "testdata" / "graceful_deletion.json"
REST_S = 4.0
"""The time in which the kubelet polls its containers several times, and the EndpointSlice controller catches up."""
TERM_HANDLERS = {
    "exits-with-0": "sleep 4; exit 0",
    "exits-with-1": "sleep 4; exit 1",
    "is-killed": "",
}
"""What the program of each case does on SIGTERM."""


def build_manifests(name: str, grace_s: int) -> list[dict[str, Any]]:
    """Returns the Deployment and the Service of one case. The pod has a readiness probe, as those of most operators do."""
    labels = {"app": name}
    script = f"trap '{TERM_HANDLERS[name]}' TERM; httpd -p 8081; while true; do sleep 0.1; done"
    container = {
        "name": "manager",
        "image": "busybox:1",
        "command": ["sh", "-c", script],
        "readinessProbe": {"tcpSocket": {"port": 8081}, "periodSeconds": 1},
    }
    template = {
        "metadata": {"labels": labels},
        "spec": {"terminationGracePeriodSeconds": grace_s, "containers": [container]},
    }
    deployment = {"selector": {"matchLabels": labels}, "template": template}
    service = {"selector": labels, "ports": [{"port": 8081}]}
    return [
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": deployment},
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": service},
    ]


def describe_changes(events: list[dict[str, Any]]) -> list[str]:
    """Returns the states of a pod and of its endpoint in the order of their writes, without repetitions.

    `events` are the watch events of the pod and of its EndpointSlice. The two kinds are in one store, so their
    resourceVersions can be compared.
    """
    states: list[str] = []
    latest: dict[str, str] = {}
    for event in sorted(events, key=lambda event: int(event["object"]["metadata"]["resourceVersion"])):
        kind = event["object"]["kind"]
        state = f"pod: {_describe_pod(event)}" if kind == "Pod" else f"endpoint: {_describe_endpoint(event)}"
        if latest.get(kind) != state:
            states.append(state)
        latest[kind] = state
    return states


def _describe_pod(event: dict[str, Any]) -> str:
    state = describe_event(event)
    terminated = event["object"]["status"]["containerStatuses"][0]["state"].get("terminated")
    if terminated and state != GONE:
        return f"{state}+exit:{terminated['exitCode']}"
    return state


def _describe_endpoint(event: dict[str, Any]) -> str:
    endpoints = event["object"].get("endpoints")
    if not endpoints:
        return GONE
    [endpoint] = endpoints
    return " ".join(f"{name}={value}" for name, value in sorted(endpoint["conditions"].items()))


def record(kubectl: list[str], namespace: str, name: str) -> list[str]:
    manifests = json.dumps({"apiVersion": "v1", "kind": "List", "items": build_manifests(name, grace_s=8)})
    subprocess.run([*kubectl, "create", "-f", "-", "--validate=false"], input=manifests, text=True, check=True)
    subprocess.check_call([*kubectl, "wait", f"deployment/{name}", "--for=condition=Available", "--timeout=90s"])
    time.sleep(REST_S)

    paths = [
        f"/api/v1/namespaces/{namespace}/pods?watch=1&labelSelector=app={name}",
        f"/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices?watch=1&labelSelector=kubernetes.io/service-name={name}",
    ]
    watches = [subprocess.Popen([*kubectl, "get", "--raw", path], stdout=subprocess.PIPE) for path in paths]
    try:
        time.sleep(REST_S)
        subprocess.check_call([*kubectl, "delete", f"deployment/{name}"])
        subprocess.check_call([*kubectl, "wait", "pods", "-l", f"app={name}", "--for=delete", "--timeout=90s"])
        time.sleep(REST_S)
    finally:
        for watch in watches:
            watch.terminate()
    return describe_changes([json.loads(line) for watch in watches for line in watch.communicate()[0].splitlines()])


def main(kubeconfig: str) -> None:
    namespace = f"deletion-{uuid.uuid4().hex[:8]}"
    kubectl = ["kubectl", "--kubeconfig", kubeconfig, "--namespace", namespace]
    nodes = json.loads(subprocess.check_output([*kubectl, "get", "nodes", "-o", "json"]))["items"]
    node = nodes[0]["status"]["nodeInfo"]
    subprocess.check_call([*kubectl, "create", "namespace", namespace])
    try:
        cases = {name: record(kubectl, namespace, name) for name in TERM_HANDLERS}
    finally:
        subprocess.check_call([*kubectl, "delete", "namespace", namespace, "--wait=false"])
    versions = {"kubelet": node["kubeletVersion"], "runtime": node["containerRuntimeVersion"]}
    RECORDING.write_text(format_recording(versions | {"cases": cases}) + "\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
