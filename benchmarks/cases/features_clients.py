"""The CPU time of our Python clients, beside that of other Python clients, on the same servers."""

from __future__ import annotations

import json
import subprocess
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path

from benchmarks.case import ROOT, Case, Figures, Side
from benchmarks.control_planes import start_api_server
from benchmarks.operations import build_rows
from benchmarks.servers import python_with

OURS = ("kvcluster.client", "kvcluster.client.sync", "apiserver.client")
PEERS = ("aetcd", "etcd-sdk-python", "kubernetes")
ETCD_CALLS = (
    "a put",
    "a get",
    "a put of 1 MB",
    "a get of 1 MB",
    "a transaction of 100 puts",
    "a range of 1,000 keys",
    "a watch of 5,000 past changes",
    "a put and its watch event",
    "a lock and its release",
)
KUBERNETES_CALLS = ("create a pod", "get a pod", "list 200 pods", "watch 200 pods", "get a Secret of 400 KB")
TITLES = [
    *(f"{style} etcd client: {call}" for style in ("asyncio", "blocking") for call in ETCD_CALLS),
    *(f"Kubernetes client: {call}" for call in KUBERNETES_CALLS),
]


def measure(side: Side) -> Figures:
    script = Path(__file__).with_name("features_clients_process.py")
    figures: Figures = {}
    with start_api_server(ROOT) as plane:
        # aetcd and etcd-sdk-python cannot be imported together, so each client has its own process.
        for client in PEERS if side.packages is None else OURS:
            arguments = [client, "quick" if side.is_quick else "full", plane.store, str(plane.kubeconfig)]
            command = [*python_with(side.packages or ROOT), str(script), *arguments]
            figures |= json.loads(subprocess.check_output(command))
    return {title: figures[title] for title in TITLES}


def describe_peers() -> str:
    try:
        return f"others ({', '.join(f'{name} {version(name)}' for name in PEERS)})"
    except PackageNotFoundError as error:
        raise RuntimeError(f"{error.name} is missing: run `make test`, which installs it") from None


CASE = Case(
    "features-clients",
    "What do the Python clients cost?",
    measure,
    describe_peers,
    rows=build_rows(TITLES),
    pairs=1,
)
