"""A fleet of client-go informers (fleet.go): one for the pods of each of 500 nodes, and ten for all 2,000 pods."""

from __future__ import annotations

from pathlib import Path

from benchmarks.case import Case, Figures, Row, Side
from benchmarks.control_planes import kubernetes_name, start_api_server
from benchmarks.meters import cpu_s
from benchmarks.phases import build_client, run_phases
from kvcluster.support.security.pki import find_pair, issue_client, write_pair

CLIENT = Path(__file__).with_suffix(".go")
NODES = 500
CLUSTER_WIDE = 10
QUICK_DIVISOR = 100


def write_certificates(directory: Path, nodes: int) -> None:
    """Writes a certificate and a key for each informer into the directory that has the control plane's CA."""
    authority = find_pair(directory, "ca")
    assert authority is not None
    for number in range(nodes):
        name = f"node-{number}"
        write_pair(directory, name, issue_client(authority, f"system:node:{name}", ["system:nodes"]))
    for number in range(CLUSTER_WIDE):  # a default role lets this user read all pods
        write_pair(directory, f"cluster-{number}", issue_client(authority, "system:kube-scheduler"))


def measure(side: Side) -> Figures:
    client = str(build_client(CLIENT))
    meter = side.meter._replace(size_divisor=QUICK_DIVISOR) if side.is_quick else side.meter
    with start_api_server(side.packages, meter) as plane:
        write_certificates(plane.kubeconfig.parent, NODES // meter.size_divisor)
        command = ["env", "KUBE_FEATURE_WatchListClient=true", client, "first", str(plane.kubeconfig)]
        first = run_phases(command, ["create", "watch-list", "patch-status"], plane.pids(), meter)

        # The informers are new too. Old ones would return after a random backoff, and not all at once.
        assert plane.restart_api_server is not None
        start_cpu_s = cpu_s([plane.restart_api_server()])
        command = ["env", "KUBE_FEATURE_WatchListClient=false", client, "restarted", str(plane.kubeconfig)]
        restarted = run_phases(command, ["list"], plane.pids(), meter)

    list_cpu_s = restarted["list cpu_us"] / 1e6
    return {
        "watch-list s": 1 / first["watch-list per_s"],
        "watch-list cpu_s": first["watch-list cpu_us"] / 1e6,
        "patch-status per_s": first["patch-status per_s"],
        "patch-status cpu_us": first["patch-status cpu_us"],
        "list s": 1 / restarted["list per_s"],
        "list cpu_s": list_cpu_s,
        "restart cpu_s": start_cpu_s + list_cpu_s,
        "peak_mb": max(first["peak_mb"], restarted["peak_mb"]),
    }


CASE = Case(
    "kubernetes-fleet",
    "What does a fleet of nodes cost the API server?",
    measure,
    kubernetes_name,
    rows=[
        Row("watch-list s", "sync 510 informers with watch-lists", "s"),
        Row("watch-list cpu_s", "CPU time to sync 510 informers with watch-lists", "s"),
        Row("patch-status per_s", "patch a pod's status under 510 informers", "/s", cpu_figure="patch-status cpu_us"),
        Row("list s", "sync 510 informers with plain lists, after a restart", "s"),
        Row("list cpu_s", "CPU time to sync 510 informers with plain lists, after a restart", "s"),
        Row("restart cpu_s", "CPU time to restart the API server and sync 510 informers with plain lists", "s"),
        Row("peak_mb", "peak memory of the control plane with 510 informers", "MB"),
    ],
    metered_rows=[
        Row("watch-list cpu_s", "sync 510 informers with watch-lists", "s"),
        Row("patch-status cpu_us", "patch a pod's status under 510 informers", "µs"),
        Row("list cpu_s", "sync 510 informers with plain lists, after a restart", "s"),
    ],
    pairs=2,
)
