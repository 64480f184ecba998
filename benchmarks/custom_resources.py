"""Benchmarks custom resources against kube-apiserver: `make bench NAME=crds`, `python -m benchmarks.custom_resources [PAIRS]`

It measures the time to install a CRD with many CEL rules (benchmarks/pipeline_crd.py), and the throughput of requests for its
objects. Both servers use TLS and RBAC, and are restarted for each pair. Ours is `apiserver up` with its controllers;
kube-apiserver runs with only its etcd. The results are written to results/custom_resources.json, and to README.md.
"""

from __future__ import annotations

import asyncio
import json
import platform
import statistics
import sys
import time
from contextlib import AbstractContextManager
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from apiserver.client import load_kubeconfig
from benchmarks.apiserver import call, measure
from benchmarks.control_planes import ControlPlane, kubernetes, up
from benchmarks.http_load import request
from benchmarks.pairs import write, write_table
from benchmarks.pipeline_crd import PIPELINES, make_crd, make_pipeline, make_status
from benchmarks.servers import START_TIMEOUT_S, Server

CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
OBJECTS = 1000
CALLERS = 8
NEW_CRD_S = 5.0
"""kube-apiserver delays creates by two seconds while their CRD is this new, so the benchmark waits."""


class Rate(NamedTuple):
    """The results of one workload. `cpu_ms` is the server's CPU time per operation."""

    per_s: float
    cpu_ms: float


def workloads(objects: int) -> dict[str, list[bytes]]:
    """Returns the requests of each workload, in the order in which they must run."""
    numbers, status = range(objects), json.dumps(make_status()).encode()

    def body(number: int, share: int) -> bytes:
        return json.dumps(make_pipeline(number, share)).encode()

    applies = [
        request("PATCH", f"{PIPELINES}/p{n}?fieldManager=bench&force=true", body(n, 5), "application/apply-patch+yaml")
        for n in numbers
    ]
    return {
        "create": [request("POST", PIPELINES, body(n, 1)) for n in numbers],
        "get": [request("GET", f"{PIPELINES}/p{n}") for n in numbers],
        "status patch": [
            request("PATCH", f"{PIPELINES}/p{n}/status", status, "application/merge-patch+json") for n in numbers
        ],
        "apply": applies,
        "unchanged apply": applies,
    }


async def measure_install(server: Server) -> Rate:
    """Creates the CRD, and measures the time until its resource is served."""
    create = request("POST", CRDS, json.dumps(make_crd()).encode())
    cpu_s, began_s = server.cpu_s(), time.perf_counter()
    await call(server, iter([create]), 1, b"201")
    while True:
        try:
            await call(server, iter([request("GET", PIPELINES)]), 1)
        except RuntimeError:  # not found yet
            if time.perf_counter() - began_s > START_TIMEOUT_S:
                raise
            await asyncio.sleep(0.02)
        else:
            return Rate(1 / (time.perf_counter() - began_s), (server.cpu_s() - cpu_s) * 1e3)


async def measure_server(server: Server, objects: int = OBJECTS, pause_s: float = NEW_CRD_S) -> dict[str, Rate]:
    found = {"install": await measure_install(server)}
    await asyncio.sleep(pause_s)
    for name, requests in workloads(objects).items():
        figures = await measure(server, requests, b"201" if name == "create" else b"200", CALLERS)
        found[name] = Rate(figures.per_s, figures.cpu_us / 1e3)
    return found


def run(opened: AbstractContextManager[ControlPlane]) -> dict[str, Rate]:
    with opened as plane:
        kubeconfig = load_kubeconfig(plane.kubeconfig)
        server = Server("", (urlsplit(kubeconfig.server).netloc,), tuple(plane.pids()), kubeconfig.ssl_context)
        return asyncio.run(measure_server(server))


def summarize(ours: list[Rate], theirs: list[Rate]) -> dict[str, Any]:
    def medians(rates: list[Rate]) -> dict[str, float]:
        return {field: round(statistics.median(getattr(rate, field) for rate in rates), 2) for field in Rate._fields}

    ratios = [round(one.per_s / other.per_s, 2) for one, other in zip(ours, theirs, strict=True)]
    return {"ratio": statistics.median(ratios), "ratios": ratios, "ours": medians(ours), "kubernetes": medians(theirs)}


def main(pairs: str = "5") -> None:
    rows = []
    for number in range(1, int(pairs) + 1):
        ours, theirs = run(up(0, "--tls", "--authorization-mode=Node,RBAC")), run(kubernetes(only_api=True))
        rows.append((ours, theirs))
        print(
            f"pair {number}:",
            ", ".join(f"{name} {ours[name].per_s / theirs[name].per_s:.2f}" for name in ours),
            flush=True,
        )
    works = {name: summarize([row[0][name] for row in rows], [row[1][name] for row in rows]) for name in rows[0][0]}
    write("custom_resources", {"work": "custom_resources", "python": platform.python_version(), "works": works})
    lines = [f"| {pairs} pairs | kvcluster/s | kube-apiserver/s | median ratio | CPU ms, kvcluster / kube-apiserver |"]
    lines.append("|---|---|---|---|---|")
    for name, work in works.items():
        one, other = work["ours"], work["kubernetes"]
        lines.append(
            f"| {name} | {one['per_s']:,.1f} | {other['per_s']:,.1f} | **{work['ratio']:.2f}** "
            f"| {one['cpu_ms']:.2f} / {other['cpu_ms']:.2f} |"
        )
    write_table("custom_resources", "\n".join(lines))
    print("\n".join(lines))


if __name__ == "__main__":
    main(*sys.argv[1:2])
