"""`make bench NAME=store` names the etcd that it has measured, and keeps the rows that it has not."""

from __future__ import annotations

import sys

import pytest

from benchmarks import pairs, servers, store
from benchmarks.store import Figure

pytestmark = pytest.mark.integration

PAIRS = [(Figure(1), Figure(4)), (Figure(9), Figure(1)), (Figure(2), Figure(4))]


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Returns a function that runs the command with an etcd of the given version, and returns the page."""
    readme, etcd = tmp_path / "README.md", tmp_path / "etcd"
    readme.write_text("<!-- store: begin -->\n<!-- store: end -->\n")
    monkeypatch.setattr(pairs, "README", readme)
    monkeypatch.setattr(pairs, "RESULTS", tmp_path)
    monkeypatch.setenv("ETCD", str(etcd))
    for name, row in store.ROWS.items():
        monkeypatch.setitem(store.ROWS, name, row._replace(measure=lambda count: PAIRS[:count]))

    def run(version: str, *arguments: str) -> str:
        etcd.write_text(f"#!/bin/sh\necho 'etcd Version: {version}'\n")
        etcd.chmod(0o755)
        servers.etcd_name.cache_clear()
        monkeypatch.setattr(sys, "argv", ["store", *arguments])
        assert store.main() == 0
        return readme.read_text()

    yield run
    servers.etcd_name.cache_clear()


def test_every_row_has_the_median_of_its_pairs(run):
    page = run("3.6.6")
    assert page.count("etcd 3.6.6.") == 1
    assert page.count("| **0.50** | 0.25, 9.00, 0.50 |") == len(store.ROWS)


def test_rows_that_are_not_selected_keep_their_figures_and_their_etcd(run):
    run("3.5.1")
    new, old = run("3.6.6", "--pairs", "1", "restart").split("etcd 3.5.1.")
    assert "etcd 3.6.6." in new
    assert "| **0.25** | 0.25 |" in new
    assert old.count("**0.50**") == len(store.ROWS) - 1


def test_a_ratio_has_the_doubts_about_its_runs():
    table = store.build_table({"knee": {"run": "today", "pairs": [[[6, False, []], [2, False, ["the host is busy"]]]]}})
    assert "| **3.00** (doubtful: the host is busy) |" in table


@pytest.mark.parametrize(
    ("ours", "etcd", "cells"),
    [
        (True, False, "| ≥ 6 puts/s | 2 puts/s | **no ratio** |"),
        (False, True, "| 6 puts/s | ≥ 2 puts/s | **no ratio** |"),
        (True, True, "| ≥ 6 puts/s | ≥ 2 puts/s | **no ratio** |"),
    ],
)
def test_a_knee_that_is_a_lower_bound_gives_no_ratio(ours, etcd, cells):
    assert cells in store.build_table({"knee": {"run": "today", "pairs": [[[6, ours], [2, etcd]]]}})


def test_a_time_is_shown_with_the_load_of_its_server():
    pair = Figure(1500, puts_per_s=9000), Figure(3000, puts_per_s=4000)
    table = store.build_table({"catch_up": {"run": "today", "pairs": [pair]}})
    assert "| 1,500 ms at 9,000 puts/s | 3,000 ms at 4,000 puts/s | **0.50** |" in table
