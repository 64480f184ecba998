"""The tests of the example operator pass in every version of the fake cluster, and on a real control plane."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from apiserver.features import RELEASES
from benchmarks.control_planes import kubernetes_with
from tests.helpers.processes import RUN_PYTEST, find_binary, kubectl_command
from tests.helpers.repetitions import slow_after
from tests.helpers.waiting import WAIT_S

EXAMPLES = Path(__file__).resolve().parents[2] / "examples"
CONTROL_PLANE = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")


def run_operator_tests(option: str) -> str:
    command = [*RUN_PYTEST, "--verbosity=0", "-rs", option, "kopf_operator"]
    run = subprocess.run(command, cwd=EXAMPLES, capture_output=True, text=True)
    assert run.returncode == 0, run.stdout + run.stderr
    return run.stdout


@pytest.mark.parametrize("version", slow_after(1, sorted(RELEASES)))
def test_the_operator_passes_in_each_version(version: str):
    """CI runs the oldest version here, and the default one in test_examples_integration.py."""
    report = run_operator_tests(f"--kvcluster-version={version}")
    assert f"Kubernetes {version}" in report and "4 passed" in report, report


@pytest.mark.third_party
@pytest.mark.skipif(
    not all(map(find_binary, CONTROL_PLANE)), reason=f"not installed: python tools/binaries {' '.join(CONTROL_PLANE)}"
)
def test_the_operator_passes_on_a_real_control_plane_and_leaves_nothing():
    with kubernetes_with(nodes=1) as plane:
        kubectl = kubectl_command(plane.kubeconfig)
        subprocess.run([*kubectl, "wait", "--for=create", "node/node-0", f"--timeout={WAIT_S}s"], check=True)
        list_objects = [*kubectl, "get", "namespaces,crds", "--output=name"]
        before = subprocess.check_output(list_objects)
        report = run_operator_tests(f"--kvcluster-kubeconfig={plane.kubeconfig}")
        assert "2 passed, 2 skipped" in report and "which only the fake cluster has" in report, report
        assert subprocess.check_output(list_objects) == before
