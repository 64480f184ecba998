"""The API server's CPU time for lists of 20,000 pods, which are more than ours keeps decoded."""

from __future__ import annotations

import asyncio
import gzip

from apiserver.client import load_kubeconfig
from benchmarks.case import Case, Figures, Row, Side
from benchmarks.cases.tail import (
    JSON,
    POD_MARK,
    PODS_PATH,
    PROTOBUF,
    TABLE,
    Neighbor,
    create_pods,
    expect,
    start_control_plane,
)
from benchmarks.control_planes import kubernetes_version
from benchmarks.meters import cpu_s

PODS, QUICK_PODS = 20_000, 100
LATER_LISTS = 2
LISTS = {
    "by a field that has no index": ("?fieldSelector=status.phase!%3DRunning", JSON),
    "as a Table": ("", TABLE),
    "in JSON": ("", JSON),
    "in protobuf": ("", PROTOBUF),
}
"""The query and the media type of each list. The selector matches no pod. The first Table also decodes the pods."""


def measure(side: Side) -> Figures:
    pods = QUICK_PODS if side.is_quick else PODS
    figures = {}
    with start_control_plane(side) as plane:
        client = Neighbor(load_kubeconfig(plane.kubeconfig))
        asyncio.run(create_pods(client, plane.store, pods))
        for title, (query, media) in LISTS.items():
            for turn, repeats in (("first", 1), ("later", LATER_LISTS)):
                before_s = cpu_s(plane.pids())
                bodies = [client.request("GET", PODS_PATH + query, media) for _ in range(repeats)]
                figures[f"{turn} {title}"] = (cpu_s(plane.pids()) - before_s) * 1000 / repeats
                for body in bodies:
                    expect(
                        gzip.decompress(body) if body.startswith(b"\x1f\x8b") else body, POD_MARK, 0 if query else pods
                    )
    return figures


CASE = Case(
    "kubernetes-lists",
    "What do lists of 20,000 pods cost the API server?",
    measure,
    lambda: f"Kubernetes {kubernetes_version()} on kvcluster's store",
    rows=[
        Row(f"{turn} {title}", f"CPU time of {noun} list of {PODS:,} pods {title}", "ms")
        for title in LISTS
        for turn, noun in (("first", "the first"), ("later", "a later"))
    ],
    pairs=2,
)
