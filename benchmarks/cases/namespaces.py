"""The costs of namespaces that have pods together with HPAs, PDBs, quotas or volumes. namespaces_process.py has the workloads."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

from benchmarks.case import Case, Figures, Row, Side
from benchmarks.servers import python_with

SIZES = {"applications": 200, "queue": 600, "quota": 600, "daemon set": 300}
QUICK_SIZE = 4
TITLES = {
    "hpas": f"15 s of {SIZES['applications']} idle HPAs",
    "queue": f"a queue of {SIZES['queue']} Pending pods that mount a PVC",
    "install": f"installing {SIZES['applications']} applications (Deployment, Service, PDB)",
    "quota": f"a Job of {SIZES['quota']} pods under a quota",
    "daemon set": f"the rollout of a DaemonSet on {SIZES['daemon set']} nodes",
}


def run_workload(packages: Path, workload: str, size: int) -> Figures:
    command = [*python_with(packages), str(Path(__file__).with_name("namespaces_process.py")), workload, str(size)]
    figures: Figures = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)
    return figures


def measure(side: Side) -> Figures:
    assert side.packages is not None, "Kubernetes has no virtual clock"
    figures: Figures = {}
    for workload, full_size in SIZES.items():
        size = QUICK_SIZE if side.is_quick else full_size
        quarter = run_workload(side.packages, workload, size // 4)
        for figure, cpu_s in run_workload(side.packages, workload, size).items():
            figures[figure] = cpu_s
            figures[f"{figure} growth"] = cpu_s / quarter[figure]
    return figures


def build_rows() -> list[Row]:
    rows = []
    for figure, title in TITLES.items():
        rows.append(Row(figure, title, "s"))
        rows.append(Row(f"{figure} growth", "its growth from a quarter of that size", "×"))
    return rows


CASE = Case("namespaces", "What does a namespace with many objects cost?", measure, None, build_rows(), pairs=1)
