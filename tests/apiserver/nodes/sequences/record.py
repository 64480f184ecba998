"""Records the statuses that a real kubelet writes for each kind of pod in kinds.py.

    python -m tests.apiserver.nodes.sequences.record KUBECONFIG [RUNS]

It needs kubectl, and a cluster whose nodes have the two images and the registry of scenarios/stress.sh. The pods run in a
new namespace, which is deleted afterward.
Every distinct sequence is kept, with the number of runs that had it. Of one run, the whole statuses and the events are kept.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
import threading
import time
import uuid
from collections import Counter, defaultdict
from typing import Any

from tests.apiserver.nodes.sequences.kinds import KINDS, RECORDING, describe_event
from tests.apiserver.nodes.statuses import format_recording

START_INTERVAL_S = 1.0
"""The time between two pods. A kubelet that is overloaded merges states."""
REST_S = 4.0
"""The time from the state in `delete_at` to the deletion, in which the kubelet polls its containers several times."""
LONGEST_S = 45.0
"""The time that the last pods get. The crash loop is the longest sequence, with two runs and a backoff of 10 s."""


def record(kubectl: list[str], namespace: str, runs: int) -> dict[str, list[dict[str, Any]]]:
    """Runs the pods, and returns the watch events of each by its name, which is KIND.RUN."""
    changes: dict[str, list[dict[str, Any]]] = defaultdict(list)
    path = f"/api/v1/namespaces/{namespace}/pods?watch=1"
    watch = subprocess.Popen([*kubectl, "get", "--raw", path], stdout=subprocess.PIPE)

    def follow() -> None:
        deleted = set()
        for line in watch.stdout:
            event = json.loads(line)
            name = event["object"]["metadata"]["name"]
            changes[name].append(event)
            delete_at = KINDS[name.partition(".")[0]].delete_at
            if delete_at and delete_at in describe_event(event) and name not in deleted:
                deleted.add(name)
                threading.Timer(
                    REST_S, subprocess.check_call, [[*kubectl, "delete", "pod", name, "--wait=false"]]
                ).start()

    follower = threading.Thread(target=follow)
    follower.start()
    try:
        time.sleep(REST_S)  # The watch starts, and the namespace gets its ServiceAccount.
        for run in range(runs):
            for name, kind in KINDS.items():
                pod = json.dumps(kind.build_pod(f"{name}.{run}"))
                subprocess.run([*kubectl, "create", "-f", "-", "--validate=false"], input=pod, text=True, check=True)
                time.sleep(START_INTERVAL_S)
        time.sleep(LONGEST_S)
        if not follower.is_alive():
            raise SystemExit("the watch has ended early, so the sequences are incomplete")
    finally:
        watch.terminate()
        watch.wait()
        follower.join()
    return changes


def summarize(changes: dict[str, list[dict[str, Any]]], events: list[dict[str, Any]], runs: int) -> dict[str, Any]:
    kinds, details = {}, {}
    for name, kind in KINDS.items():
        pods = [changes[f"{name}.{run}"] for run in range(runs)]
        counts = Counter(tuple(kind.to_sequence(list(map(describe_event, pod)))) for pod in pods)
        kinds[name] = [{"runs": count, "states": list(sequence)} for sequence, count in counts.most_common()]
        details[name] = max((kind.describe_run(pod, events) for pod in pods), key=measure_detail)
    return {"kinds": kinds, "details": details}


def measure_detail(run: dict[str, Any]) -> tuple[int, int]:
    """A kubelet sometimes merges two statuses, and a timestamp does not show two changes within one second."""
    return len(run["statuses"]), sum(map(int, re.findall(r"TIME-(\d+)", json.dumps(run))))


def main(kubeconfig: str, runs: str = "5") -> None:
    namespace = f"sequences-{uuid.uuid4().hex[:8]}"
    kubectl = ["kubectl", "--kubeconfig", kubeconfig, "--namespace", namespace]
    node = json.loads(subprocess.check_output([*kubectl, "get", "nodes", "-o", "json"]))["items"][0]["status"][
        "nodeInfo"
    ]
    subprocess.check_call([*kubectl, "create", "namespace", namespace])
    try:
        changes = record(kubectl, namespace, int(runs))
        events = json.loads(subprocess.check_output([*kubectl, "get", "events", "-o", "json"]))["items"]
    finally:
        subprocess.check_call([*kubectl, "delete", "namespace", namespace, "--wait=false"])
    versions = {"kubelet": node["kubeletVersion"], "runtime": node["containerRuntimeVersion"]}
    RECORDING.write_text(format_recording(versions | summarize(changes, events, int(runs))) + "\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
