"""Records the responses of a real kubelet, behind a real kube-apiserver, in the scenarios of scenarios.py and fields.py.

    python -m tests.apiserver.nodes.scenarios.record KUBECONFIG [SCENARIO ...]

It takes about 20 minutes, and needs a cluster to throw away: one node with the images of sequences/kinds.py and
without pods. Configure its kubelet and start its registry with stress.sh.
If the node is not this host, NODE_SHELL is a command that runs its arguments there.
With names of scenarios, it keeps the rest of the recording.
"""

from __future__ import annotations

import json
import os
import shlex
import ssl
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import kubernetes

from tests.apiserver.nodes.scenarios.fields import FIELD_SCENARIOS
from tests.apiserver.nodes.scenarios.player import Player, Target
from tests.apiserver.nodes.scenarios.scenarios import EXCLUSIVE_SCENARIOS, RECORDING, SCENARIOS
from tests.apiserver.nodes.statuses import format_recording

CONCURRENT_SCENARIOS = 6
"""A kubelet that is overloaded reports a state too late."""


@contextmanager
def stress(name: str) -> Iterator[None]:
    command = [*shlex.split(os.environ.get("NODE_SHELL", "")), str(Path(__file__).with_name("stress.sh"))]
    subprocess.check_call([*command, name])
    try:
        yield
    finally:
        subprocess.check_call([*command, "relief"])


def record(target: Target, name: str) -> dict[str, Any]:
    player = Player(target, name)
    try:
        (SCENARIOS | FIELD_SCENARIOS | EXCLUSIVE_SCENARIOS)[name](player)
    finally:
        player.clean_up()
    print(name, flush=True)
    return player.observations


def connect(kubeconfig: str) -> tuple[kubernetes.client.CoreV1Api, Target]:
    """Returns a client of a cluster with one node, and that cluster as a target in real time."""
    client = kubernetes.config.new_client_from_config(kubeconfig)
    api, settings = kubernetes.client.CoreV1Api(client), client.configuration
    (node,) = api.list_node().items
    tls = ssl.create_default_context(cafile=settings.ssl_ca_cert)
    if settings.cert_file:
        tls.load_cert_chain(settings.cert_file, settings.key_file)
    headers = {"Authorization": next(iter(settings.api_key.values()))} if settings.api_key else {}
    return api, Target(settings.host, node.metadata.name, time.sleep, headers, tls, stress)


def main(kubeconfig: str, *names: str) -> None:
    api, target = connect(kubeconfig)
    scenarios = json.loads(RECORDING.read_text())["scenarios"] if names else {}
    for group, concurrency in ((SCENARIOS | FIELD_SCENARIOS, CONCURRENT_SCENARIOS), (EXCLUSIVE_SCENARIOS, 1)):
        with ThreadPoolExecutor(concurrency) as pool:
            results = {name: pool.submit(record, target, name) for name in group if name in names or not names}
        for name, result in results.items():
            api.delete_namespace(name)
            if result.exception() is None:
                scenarios[name] = result.result()
            else:
                print(f"{name} is not recorded: {result.exception()!r}", file=sys.stderr)
        versions = api.read_node(target.node).status.node_info
        recording = {
            "kubelet": versions.kubelet_version,
            "runtime": versions.container_runtime_version,
            "scenarios": scenarios,
        }
        RECORDING.write_text(format_recording(recording) + "\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
