"""Records the statuses that a real kubelet writes for each kind of pod in kinds.py.

    python -m tests.apiserver.nodes.sequences.record KUBECONFIG [RUNS]

It needs kubectl, and a cluster whose nodes have the two images. The pods run in a new namespace, which is deleted afterward.
Every distinct sequence is kept, with the number of runs that had it.
"""

from __future__ import annotations

import json
import subprocess
import sys
import threading
import time
import uuid
from collections import Counter, defaultdict

from tests.apiserver.nodes.sequences.kinds import KINDS, RECORDING, describe_event

START_INTERVAL_S = 1.0
"""The time between two pods. A kubelet that is overloaded merges states."""
REST_S = 4.0
"""The time from the state in `delete_at` to the deletion, in which the kubelet polls its containers several times."""
LONGEST_S = 45.0
"""The time that the last pods get. The crash loop is the longest sequence, with two runs and a backoff of 10 s."""


def record(kubectl: list[str], namespace: str, runs: int) -> dict[str, list[str]]:
    """Runs the pods, and returns the states of each by its name, which is KIND.RUN."""
    states: dict[str, list[str]] = defaultdict(list)
    path = f"/api/v1/namespaces/{namespace}/pods?watch=1"
    watch = subprocess.Popen([*kubectl, "get", "--raw", path], stdout=subprocess.PIPE)

    def follow() -> None:
        deleted = set()
        for line in watch.stdout:
            event = json.loads(line)
            name = event["object"]["metadata"]["name"]
            states[name].append(describe_event(event))
            delete_at = KINDS[name.partition(".")[0]].delete_at
            if delete_at and delete_at in states[name][-1] and name not in deleted:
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
    return states


def main(kubeconfig: str, runs: str = "5") -> None:
    namespace = f"sequences-{uuid.uuid4().hex[:8]}"
    kubectl = ["kubectl", "--kubeconfig", kubeconfig, "--namespace", namespace]
    node = json.loads(subprocess.check_output([*kubectl, "get", "nodes", "-o", "json"]))["items"][0]["status"][
        "nodeInfo"
    ]
    subprocess.check_call([*kubectl, "create", "namespace", namespace])
    try:
        states = record(kubectl, namespace, int(runs))
    finally:
        subprocess.check_call([*kubectl, "delete", "namespace", namespace, "--wait=false"])
    kinds = {}
    for name, kind in KINDS.items():
        counts = Counter(tuple(kind.to_sequence(states[f"{name}.{run}"])) for run in range(int(runs)))
        kinds[name] = [{"runs": count, "states": sequence} for sequence, count in counts.most_common()]
    recording = {"kubelet": node["kubeletVersion"], "runtime": node["containerRuntimeVersion"], "kinds": kinds}
    RECORDING.write_text(json.dumps(recording, indent=1) + "\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
