"""Builds and drives a client in Go that runs a sequence of phases. phases.go has the protocol.

The clients use the libraries that most users of etcd and Kubernetes use, from Debian's packages. The environment variable
GOPATH can point to another installation.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cache
from pathlib import Path

from benchmarks.case import ROOT, Figures, Row
from benchmarks.meters import CPU_TIME, Meter
from benchmarks.servers import peak_rss_mb, rss_mb

DEBIAN_GOPATH = "/usr/share/gocode"
ETCD_CLIENT = "go.etcd.io/etcd/client/v3"
OLD_ETCD_CLIENT = "go.etcd.io/etcd/clientv3"
"""The import path of the same client in etcd 3.4, which Debian 12 has."""
_building = threading.Lock()


def build_client(source: Path) -> Path:
    """Builds a Go file together with phases.go, and returns the path of the binary. Raises RuntimeError."""
    with _building:  # in lockstep, both sides ask for the same binary at once
        return _build_client(source)


@cache
def _build_client(source: Path) -> Path:
    advice = "benchmarks/README.md lists the packages that it needs"
    if shutil.which("go") is None:
        raise RuntimeError(f"{source.name} needs a Go compiler; {advice}")
    environment = {"GOPATH": DEBIAN_GOPATH, **os.environ, "GO111MODULE": "off"}
    code = source.read_text()
    if not any(Path(entry, "src", ETCD_CLIENT).is_dir() for entry in environment["GOPATH"].split(os.pathsep)):
        code = code.replace(ETCD_CLIENT, OLD_ETCD_CLIENT)

    binary = ROOT / "build/benchmarks" / source.stem
    with tempfile.TemporaryDirectory() as directory:  # Go compiles only files of one directory together
        Path(directory, source.name).write_text(code)
        shutil.copy(Path(__file__).with_suffix(".go"), directory)
        command = ["go", "build", "-o", str(binary), source.name, "phases.go"]
        if subprocess.run(command, cwd=directory, env=environment, check=False).returncode:
            raise RuntimeError(f"{source.name} could not be built; {advice}")
    return binary


def list_rows(titles: Mapping[str, str], common: Collection[str], subject: str) -> list[Row]:
    """Returns the rows for the figures of `run_phases`.

    Args:
        titles: The title of each phase.
        common: The phases that the summary always shows.
        subject: What the row about the peak memory calls the servers.
    """
    rows = []
    for phase, title in titles.items():
        rows.append(Row(f"{phase} per_s", title, "/s", cpu_figure=f"{phase} cpu_us", is_common=phase in common))
    rows.append(Row("peak_mb", f"peak memory of {subject}", "MB"))
    return rows


def list_metered_rows(titles: Mapping[str, str]) -> list[Row]:
    """Returns a row for the work of the servers in each phase of `run_phases`, from the titles of the phases."""
    return [Row(f"{phase} cpu_us", title, "µs") for phase, title in titles.items()]


def run_phases(
    command: Sequence[str], phases: Iterable[str], pids: Collection[int], meter: Meter = CPU_TIME
) -> Figures:
    """Runs a client against a new server.

    Args:
        command: The client and its arguments.
        phases: The phases of the client in their order: all of them, or only the first ones.
        pids: The processes of the server. Their CPU times are added up, and so is their memory.
        meter: The meter with which the server was started.

    Returns:
        "peak_mb", and three figures for each phase: "PHASE per_s", and the server's CPU time ("PHASE cpu_us") and the
        growth of its resident memory ("PHASE memory_kb") per operation.

    Raises:
        RuntimeError: The client has failed.
    """
    figures = {}
    environment = {**os.environ, "SIZE_DIVISOR": str(meter.size_divisor)}
    with subprocess.Popen(
        command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout is not None
        try:
            for phase in phases:
                before_mb = rss_mb(pids)
                work_before = meter.read(pids)
                print("run", file=process.stdin, flush=True)
                line = process.stdout.readline()
                work = meter.read(pids) - work_before
                if not line.startswith(f"{phase} "):
                    raise RuntimeError(f"the phase {phase} failed")
                _, operations, seconds = line.split()
                figures[f"{phase} per_s"] = int(operations) / float(seconds)
                figures[f"{phase} cpu_us"] = work / int(operations) * 1e6
                figures[f"{phase} memory_kb"] = (rss_mb(pids) - before_mb) / int(operations) * 1e3
        finally:
            process.kill()
    figures["peak_mb"] = peak_rss_mb(pids)
    return figures
