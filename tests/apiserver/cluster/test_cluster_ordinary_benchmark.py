"""`make bench NAME=kubernetes` publishes every phase of its Go client, names the rows that we lose, and can skip phases."""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path

import pytest

from benchmarks import ordinary_kubernetes
from benchmarks.ordinary_kubernetes import SCENARIOS, build_table, list_rows, select_phases, start_control_plane
from benchmarks.phases import run_phases
from benchmarks.resets import ROOT
from benchmarks.summary import build_summary

pytestmark = pytest.mark.integration


def make_results() -> dict:
    """Returns results in which kvcluster has twice the throughput of Kubernetes."""
    results = {}
    for name, scenario in SCENARIOS.items():
        samples = {"now": [2, 9, 2], "before": [1, 3, 1], "Kubernetes": [1, 1, 4]}
        figures = {"peak_mb": samples}
        for phase in scenario.phases:
            figures[f"{phase} per_s"] = figures[f"{phase} cpu_us"] = samples
        results[name] = {"run": "today", "original": "Kubernetes 1.34.3", "before": "977b393b", "figures": figures}
    return results


def test_the_table_and_the_rows_of_the_summary_have_every_phase_of_the_client():
    phases = re.findall(r'phase\("(.+?)"', Path(ordinary_kubernetes.__file__).with_suffix(".go").read_text())
    assert phases == [phase for scenario in SCENARIOS.values() for phase in scenario.phases]
    table, rows = build_table(make_results()), list_rows(make_results())
    assert table.count("**2.00** (2.00, 9.00, 0.50)") == len(phases)
    assert [row.ratio for row in rows] == [2] * len(phases)


def test_a_run_without_kubernetes_leaves_its_cells_empty():
    results = {"api": make_results()["api"]}
    del results["api"]["figures"]["peak_mb"]["Kubernetes"]  # all figures share these samples
    assert "| get a pod | 2.0 | – |  | **2.00** (2.00, 3.00, 2.00) | 2 / 1 / – |" in build_table(results)


def test_the_summary_names_a_row_that_we_lose():
    results = make_results()
    assert "get a pod" not in build_summary(list_rows(results))
    results["api"]["figures"]["get-pod per_s"] = {"now": [1], "before": [1], "Kubernetes": [4]}
    assert build_summary(list_rows(results)).endswith("| get a pod | Kubernetes 1.34.3 | 0.25 × |")


def test_a_phase_is_selected_with_the_phases_that_it_needs():
    assert select_phases(["patch-under-watches", "delete-pod"]) == {
        "api": ["create-pod", "delete-pod"],
        "selectors": ["create-small-pod", "open-watch", "patch-under-watches"],
    }
    assert select_phases([]) == {name: list(scenario.phases) for name, scenario in SCENARIOS.items()}


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_a_skipped_phase_has_no_figures():
    script = "for phase in a b c; do read command; [ $command = skip ] || echo $phase 10 0.5; done"
    figures = run_phases(["sh", "-c", script], ["a", "b", "c"], "ours", [os.getpid()], skipped=["b"])
    assert figures.keys() == {"a per_s", "a cpu_us", "a memory_kb", "c per_s", "c cpu_us", "c memory_kb", "peak_mb"}
    assert figures["c per_s"] == 20


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.parametrize("scenario", ["api", "scheduler"])
async def test_our_control_plane_starts_with_the_flags_of_the_benchmark(scenario: str):
    with start_control_plane(scenario, ROOT) as plane:
        async with plane.connect() as client:
            assert (await client.get("namespaces", "default"))["status"]["phase"] == "Active"
