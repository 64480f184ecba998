"""Whole explorations of operators in a few lines of shell, for what goes wrong between a plan and a real process."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from apiserver import ExplorationError, LocalCluster
from tests.waiting import WAIT_S

pytestmark = [
    pytest.mark.integration,
    pytest.mark.slow,
    pytest.mark.skipif(shutil.which("kubectl") is None, reason="kubectl is not installed"),
]


def on_each_site(script: str, before: str = "") -> list[str]:
    return [
        "sh",
        "-c",
        f"{before}\nkubectl get configmaps -l site -o name --watch | while read -r _; do\n{script}\ndone",
    ]


def scenario(kube: LocalCluster) -> None:
    kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "blog", "labels": {"site": "yes"}}})
    kube.wait("secret/a", timeout_s=WAIT_S)


def test_a_dropped_error_is_found_although_the_number_of_writes_before_it_varies(kube: LocalCluster, tmp_path: Path):
    script = """
        for phase in $(seq $(( $(wc -l <"$STARTS") % 2 + 1 ))); do
            until kubectl annotate --overwrite configmap status phase=$phase; do :; done
        done
        kubectl annotate --overwrite configmap status phase=done
        kubectl create secret generic a"""
    kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "status"}})
    operator, env = on_each_site(script, before='echo >>"$STARTS"'), {"STARTS": str(tmp_path / "starts")}
    [alarm] = kube.explore(scenario, operator=operator, env=env, only="500:patch:*", patience_s=3, check=False).alarms
    [run] = alarm.runs
    assert run.hit and run.hit.json()["metadata"]["annotations"] == {"phase": "done"}


def test_a_failed_get_that_is_taken_for_not_found_is_found(kube: LocalCluster):
    kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "kept"}})
    script = """
        kubectl get configmap kept || kubectl create configmap substitute
        kubectl create secret generic a"""
    [alarm] = kube.explore(scenario, operator=on_each_site(script), only="*:get:*", patience_s=3, check=False).alarms
    assert [run.fault.id for run in alarm.runs] == ["500:get:configmaps:kept:exists@1:1"]


def test_an_operator_that_ignores_kubeconfig_reaches_the_cluster_of_its_run(
    kube: LocalCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setenv("HOME", str(tmp_path))
    operator = on_each_site("kubectl create secret generic a", before="unset KUBECONFIG")
    assert kube.explore(scenario, operator=operator, only="down:step:1").runs


def test_a_replay_that_never_reaches_its_point_is_an_error(kube: LocalCluster):
    with pytest.raises(ExplorationError, match="kill:create:secrets:a:7"):
        kube.explore(scenario, operator=on_each_site("kubectl create secret generic a"), only="kill:create:secrets:a:7")


def test_words_in_the_log_are_not_taken_for_a_port_conflict(kube: LocalCluster):
    script = 'kubectl create secret generic a || { echo "failed to bind the secret: address in use"; kill $$; }'
    [run] = kube.explore(scenario, operator=on_each_site(script), only="500:create:secrets:a:1").runs
    assert "failed to bind the secret: address in use" in run.log
