"""The CPU time of the methods of embedded clusters, and how it grows with ten times the objects."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

from benchmarks.case import Case, Figures, Row, Side
from benchmarks.servers import python_with

SIZES, QUICK_SIZES = (50, 500), (2, 3)
TITLES = [
    "a StatefulSet, until its pods are ready",
    "`kube.create`",
    "`kube.why` for pending pods",
    "`kube.wait` by selector, while the pods start",
    "`kube.list`",
    "`kube.get` of each pod",
    "`kube.events` of ten pods",
    "`kube.history` of ten pods",
    "`kube.can_connect`, ten times",
    "`kube.placement` of ten pods",
    "`kube.exec` in ten simulated pods",
    "the dashboard's first picture",
    "the dashboard's details of ten pods",
    "the dashboard's details of ten nodes",
    "the dashboard's parsing of ten searches",
    "the first get as a ServiceAccount, with TLS and RBAC",
    "a get of each pod as that ServiceAccount",
    "`kube.dump`",
    "`kube.patch` by selector",
    "`kube.snapshot`",
    "`kube.restore`",
    "`kube.reset`",
    "`kube.delete` of ten pods",
    "a late `crash_loop` by `image=`, until no pod is ready",
    "`etcd.put` of each key",
    "`etcd.get` of each key",
    "`etcd.keys`",
    "`etcd.snapshot`",
    "`etcd.restore`",
]


def measure(side: Side) -> Figures:
    assert side.packages is not None
    script = Path(__file__).with_name("features_fixtures_process.py")
    sizes = map(str, QUICK_SIZES if side.is_quick else SIZES)
    small, large = json.loads(subprocess.check_output([*python_with(side.packages), str(script), *sizes]))
    return large | {f"{title} growth": large[title] / small[title] for title in large}


CASE = Case(
    "features-fixtures",
    "What do the methods of the fixtures cost in a large cluster?",
    measure,
    None,
    rows=[
        row
        for title in TITLES
        for row in (Row(title, title, "ms"), Row(f"{title} growth", "its growth from a tenth of that size", "×"))
    ],
    pairs=1,
)
