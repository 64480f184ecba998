"""Whole explorations of operators in a few lines of shell, for what goes wrong between a plan and a real process."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from apiserver import ExplorationError, LocalCluster
from tests.apiserver.explore.site_operators import end_budget_after_first_run
from tests.helpers.waiting import WAIT_S

pytestmark = pytest.mark.skipif(shutil.which("kubectl") is None, reason="kubectl is not installed")


def on_each_site(script: str) -> list[str]:
    return ["sh", "-c", f"\nkubectl get configmaps -l site -o name --watch | while read -r _; do\n{script}\ndone"]


def scenario(kube: LocalCluster) -> None:
    kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "blog", "labels": {"site": "yes"}}})
    kube.wait("secret/a", timeout_s=WAIT_S)


@pytest.mark.recorded
def test_a_failed_get_that_is_taken_for_not_found_is_found(kube: LocalCluster):
    kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "kept"}})
    script = """
        kubectl get configmap kept || kubectl create configmap substitute
        kubectl create secret generic a"""
    [alarm] = kube.explore(scenario, operator=on_each_site(script), only="*:get:*", patience_s=3, check=False).alarms
    assert [run.fault.id for run in alarm.runs] == ["500:get:configmaps:kept:exists@1:1"]


@pytest.mark.recorded
def test_a_replay_that_never_reaches_its_point_is_an_error(kube: LocalCluster):
    with pytest.raises(ExplorationError, match="kill:create:secrets:a:7"):
        kube.explore(scenario, operator=on_each_site("kubectl create secret generic a"), only="kill:create:secrets:a:7")


@pytest.mark.recorded
def test_a_fault_that_has_missed_its_point_is_tried_again_after_the_budget(
    kube: LocalCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    """The operator leaves out its read in the fourth run, which is the first one after the references."""
    kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "kept"}})
    script = """
        echo >>$RUNS
        [ $(wc -l <$RUNS) -eq 4 ] || kubectl get configmap kept
        kubectl create secret generic a"""
    end_budget_after_first_run(monkeypatch)
    options = {"env": {"RUNS": str(tmp_path / "runs")}, "only": "500:get:*", "budget_s": 3600}
    [run] = kube.explore(scenario, operator=on_each_site(script), **options).runs
    assert run.verdict == "passed"
