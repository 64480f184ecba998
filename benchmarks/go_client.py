"""Measures etcd's own Go client on kvcluster and on etcd: `python -m benchmarks.go_client [PAIRS [PYTHON]]`

Most clients of etcd are written in Go. The client (go_client.go) has 32 concurrent callers on 4 connections, and writes new
keys with values of 256 bytes, or reads one of 1,000. PYTHON runs kvcluster, such as build/fast/bin/python, which
`make fast` installs. The client is built with Debian's packages:

    apt-get install golang-go golang-etcd-server-dev

PATH and GOPATH (default: /usr/share/gocode) can point to another installation. Without a Go compiler nothing is measured.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

from benchmarks.pairs import Figures, run_pairs
from benchmarks.servers import Server, etcd_server, kvcluster_server

SECONDS = 8
SOURCE = Path(__file__).with_suffix(".go")
WORKLOADS = {
    "put": "put with etcd's Go client, 1 member",
    "range": "range of a key with etcd's Go client, 1 member",
    "txn": "txn create with etcd's Go client, 1 member",
}
NAMES = tuple(f"go_{work}" for work in WORKLOADS)


def build(directory: Path) -> Path:
    """Builds the client and returns the path of the binary. Raises CalledProcessError."""
    binary = directory / "go_client"
    options = {"GOPATH": "/usr/share/gocode", "GOCACHE": str(directory / "cache"), **os.environ, "GO111MODULE": "off"}
    subprocess.run(["go", "build", "-o", str(binary), str(SOURCE)], env=options, check=True)
    return binary


async def _measure(binary: Path, work: str, server: Server) -> Figures:
    before_s = server.cpu_s()
    process = await asyncio.create_subprocess_exec(
        str(binary), server.endpoint, work, str(SECONDS), stdout=subprocess.PIPE
    )
    output, _ = await process.communicate()
    if process.returncode:
        raise RuntimeError(f"the Go client exited with code {process.returncode}")
    result = json.loads(output)
    cpu_us = (server.cpu_s() - before_s) / result["operations"] * 1e6
    return Figures(result["operations"] / result["seconds"], cpu_us, result["p50_ms"], result["p99_ms"])


def main(pairs: int = 3, python: str = sys.executable) -> None:
    if shutil.which("go") is None:
        print("skipped: the Go client needs a Go compiler", file=sys.stderr)
        return
    with tempfile.TemporaryDirectory(prefix="bench-go-") as directory:
        binary = build(Path(directory))
        for work, title in WORKLOADS.items():
            measure = partial(_measure, binary, work)
            ours = partial(kvcluster_server, python=python)
            run_pairs(f"go_{work}", title, measure, pairs, ours, etcd_server)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:2]), *sys.argv[2:3])
