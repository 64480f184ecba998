"""Draws docs/knee.png: the latency of 1,000 watchers over the rate of writes, for kvcluster and for etcd.

Run it with `make bench-knee`. Arguments are passed on to `kvcluster bench sweep watch`.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from benchmarks.servers import etcd_server, kvcluster_server

PICTURE = Path(__file__).resolve().parents[1] / "docs/knee.png"
SWEEP = ("bench", "sweep", "watch", "--slo", "p99_ms < 100", "--conns", "4", "--streams", "100", "--start", "25")


def main() -> int:
    with kvcluster_server() as ours, etcd_server() as theirs:
        flags = ["--endpoints", ours.endpoint, "--endpoints", theirs.endpoint, "--png", str(PICTURE), *sys.argv[1:]]
        return subprocess.run([sys.executable, "-m", "kvcluster", *SWEEP, *flags], check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
