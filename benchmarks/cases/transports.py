"""The store's own implementation of gRPC beside `--transport grpcio`, with the same services behind both."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from benchmarks.case import Case, Figures, Row, Side
from benchmarks.load import PUTS, run_load
from benchmarks.servers import Server, member_flags, python_with, stop


@contextmanager
def serve(packages: Path, transport: str) -> Iterator[Server]:
    """Runs one member. grpcio serves no /health, so this waits for the line that the member prints when it is ready."""
    [port], [flags] = member_flags(1)
    command = [*python_with(packages), "-m", "kvcluster", "serve", "--in-memory", f"--transport={transport}", *flags]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        try:
            assert process.stdout is not None
            if not process.stdout.readline():
                raise RuntimeError(f"the store with the transport {transport} did not start")
            yield Server("kvcluster", (f"127.0.0.1:{port}",), (process.pid,))
        finally:
            stop([process])


def measure(side: Side) -> Figures:
    assert side.packages is not None
    plan = replace(PUTS, total=100, warm_up_s=0) if side.is_quick else PUTS
    figures = {}
    for transport in ("native", "grpcio"):
        with serve(side.packages, transport) as server:
            load = run_load(server, plan)
        figures[f"{transport} per_s"], figures[f"{transport} cpu_us"] = load
    figures["ratio"] = figures["native per_s"] / figures["grpcio per_s"]
    return figures


CASE = Case(
    "transports",
    "What does the store gain from its own gRPC transport?",
    measure,
    describe_peer=None,
    rows=[
        Row("native per_s", "a put, with the default transport", "/s", "native cpu_us"),
        Row("grpcio per_s", "a put, with `--transport grpcio`", "/s", "grpcio cpu_us"),
        Row("ratio", "the ratio of these throughputs", "×"),
    ],
)
