"""What `helm test` reports on the simulated pods of the stand-in for kind. The tests of real nodes run the same chart."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from tests.apiserver.cli import charts
from tests.apiserver.cli.stand_in import Kind

pytestmark = charts.needs_helm


def run_on_new_cluster(home: Path, options: str, variants: Sequence[str]) -> dict[str, charts.Outcome]:
    kind = Kind(home)
    try:
        created = kind("create cluster", KVCLUSTER_KIND_OPTIONS=options)
        assert created.returncode == 0, created.stderr
        assert kind.invoke(f"load docker-image {charts.IMAGE}").exit_code == 0
        return charts.run_variants(kind, variants)
    finally:
        kind.invoke("delete clusters --all")


def test_by_default_even_the_correct_chart_fails_and_names_the_ways_out(tmp_path: Path) -> None:
    outcome = run_on_new_cluster(tmp_path, "", ["correct"])["correct"]

    assert not outcome.is_green
    assert "--assume-success" in outcome.log
    assert "--runtime cri" in outcome.log


def test_if_success_is_assumed_a_failure_that_is_certain_still_fails(tmp_path: Path) -> None:
    variants = ["correct", "no-service", "wrong-selector", "failing-test"]

    outcomes = run_on_new_cluster(tmp_path, "--assume-success", variants)

    assert [variant for variant, outcome in outcomes.items() if outcome.is_green] == ["correct"], outcomes
    assert "bad address" in outcomes["no-service"].log
    assert "Connection refused" in outcomes["wrong-selector"].log
