"""`make bench NAME=ordinary` publishes every phase of its Go client, and fails with that client."""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path

import pytest

from benchmarks import ordinary
from benchmarks.servers import Server
from benchmarks.summary import build_summary

pytestmark = pytest.mark.integration


def test_both_tables_have_every_phase_with_the_median_of_its_ratios():
    phases = re.findall(r'phase\("(.+?)"', Path(ordinary.__file__).with_suffix(".go").read_text())
    assert phases == list(ordinary.PHASES)
    samples = {"now": [1, 9, 2], "before": [1, 9, 2], "etcd": [4, 1, 5]}
    figures = {"peak_mb": samples}
    for phase in phases:
        figures[f"{phase} per_s"] = figures[f"{phase} cpu_us"] = samples
    results = {"run": "today", "etcd": "etcd 3.7.1", "before": "977b393b", "figures": figures}
    assert ordinary.build_table(results).count("**0.40** (0.25, 9.00, 0.40)") == 12
    assert build_summary(ordinary.list_rows(results)).count("0.40 ×") == 12


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_a_client_that_exits_early_gives_no_result(tmp_path: Path):
    client = tmp_path / "client"
    client.write_text("#!/bin/sh\nread line; echo put-one-caller 10 0.5; read line\n")
    client.chmod(0o755)
    with pytest.raises(RuntimeError, match="txn-100-puts has failed on ours"):
        ordinary.measure(client, Server("ours", ("127.0.0.1:1",), (os.getpid(),)))
