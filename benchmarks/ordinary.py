"""Measures twelve phases of ordinary work on this checkout, an older commit and etcd: `make bench NAME=ordinary`.

    python -m benchmarks.ordinary [--pairs N] [--before COMMIT] [--client BINARY] [--python PYTHON] [--no-write]

This is the store's main benchmark. The workload (ordinary.go) has 100,000 keys with random values of 1 to 4 KB, and uses
etcd's own Go client, as most users of etcd do. The results go to results/ordinary.json, and to the tables in
benchmarks/README.md and README.md. It needs Linux. The client is built with Debian's packages:

    apt-get install golang-go golang-etcd-server-dev

PATH and GOPATH (default: /usr/share/gocode) can point to another installation.
"""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

from benchmarks.pairs import describe_run, write, write_table
from benchmarks.phases import (
    BEFORE,
    Figures,
    build_client,
    format_medians,
    format_phases,
    measure_pairs,
    run_phases,
)
from benchmarks.resets import ROOT, find_packages
from benchmarks.servers import Opener, Server, etcd_name, etcd_server, kvcluster_server
from benchmarks.summary import Row, list_phase_rows, write_summary

NAME = "ordinary"

PHASES = {
    "put-one-caller": "a put of 256 bytes, from one caller",
    "txn-100-puts": "a transaction with 100 puts of 1 KB",
    "get-then-swap-4k": "a get, then a compare-and-swap of 4 KB",
    "range-500": "a range of 500 keys",
    "range-500-keys-only": "a range of 500 keys with `keys_only`",
    "page-at-old-revision": "a page of 500 keys at an older revision",
    "count-100000": "the count of 100,000 keys",
    "oldest-of-500": "the oldest of 500 keys, as a lock asks",
    "lease-put-revoke": "a lease: grant, put and revoke",
    "put-100k-bytes": "a put of 100 KB",
    "delete-500": "a delete of 500 keys",
    "compact": "a physical compaction",
}
"""The titles of the phases of ordinary.go, in their order."""


def measure(client: Path, server: Server) -> Figures:
    """Runs all phases on a new server of one member. Raises RuntimeError if the client fails."""
    return run_phases([str(client), server.endpoint], PHASES, server.name, server.pids)


def start_and_measure(client: Path, opener: Opener) -> Figures:
    with opener() as server:
        return measure(client, server)


def build_table(results: dict[str, Any]) -> str:
    """Builds the table of benchmarks/README.md from the content of results/ordinary.json."""
    figures = results["figures"]
    lines = [
        f"{results['run']}; {results['etcd']}. *Before* is {results['before']}.",
        "",
        *format_phases(figures, PHASES, "etcd"),
        "",
        f"Peak memory, now / before / etcd: {format_medians(figures['peak_mb'], 'etcd')} MB.",
    ]
    return "\n".join(lines)


def list_rows(results: dict[str, Any]) -> list[Row]:
    """Returns the throughput of each phase relative to etcd, for the project's README.md."""
    return list_phase_rows(results["figures"], PHASES, "etcd", results["etcd"])


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--pairs", type=int, default=3)
    parser.add_argument("--before", default=BEFORE, help="a commit, or the directory of a checkout (%(default)s)")
    parser.add_argument("--client", type=Path, help="your own build of ordinary.go and phases.go")
    parser.add_argument(
        "--python", help="measure what is installed for this interpreter, such as the compiled build; writes no files"
    )
    parser.add_argument("--no-write", action="store_true", help="only print the table")
    arguments = parser.parse_args(argv)
    if arguments.pairs < 1:
        parser.error("--pairs must be at least 1")
    if arguments.client is None and shutil.which("go") is None:
        parser.error("the client needs a Go compiler: apt-get install golang-go golang-etcd-server-dev")
    try:
        etcd = etcd_name()
    except RuntimeError as error:
        parser.error(str(error))

    now = partial(kvcluster_server, packages=ROOT)
    if arguments.python:
        now = partial(kvcluster_server, python=arguments.python)
    with tempfile.TemporaryDirectory(prefix="bench-ordinary-") as directory:
        before = partial(kvcluster_server, packages=find_packages(arguments.before, Path(directory, "before")))
        client = arguments.client or build_client(Path(__file__).with_suffix(".go"), Path(directory))
        # This checkout is in the middle, so that it runs next to both servers that it is compared with.
        openers: dict[str, Opener] = {"before": before, "now": now, "etcd": etcd_server}
        runs = {side: partial(start_and_measure, client.resolve(), opener) for side, opener in openers.items()}
        figures = measure_pairs(runs, arguments.pairs)

    results = {"run": describe_run(), "etcd": etcd, "before": Path(arguments.before).name, "figures": figures}
    print(f"\n{build_table(results)}")
    if not (arguments.no_write or arguments.python):
        write(NAME, results)
        write_table(NAME, build_table(results))
        write_summary()
    return 0


if __name__ == "__main__":
    sys.exit(main())
