"""An exploration says which outcomes its simulated pods have assumed, and which requests they have rejected."""

from __future__ import annotations

from apiserver import LocalCluster
from tests.helpers.processes import find_binary
from tests.helpers.secret_job import PASSWORD, SCRIPT, SECRET_AND_JOB
from tests.helpers.simulation_failures import take_failures
from tests.helpers.waiting import WAIT_S


def test_a_note_shows_the_script_once_and_no_secret(kube: LocalCluster):
    def scenario(kube: LocalCluster) -> None:
        kube.apply(SECRET_AND_JOB)
        kube.wait("job/check", "Complete", timeout_s=WAIT_S)
        kube.wait("secret/a", timeout_s=WAIT_S)

    assert find_binary("kubectl")
    reaction = "kubectl get --raw /api/v1/nodes/node-0/proxy/metrics; kubectl create secret generic a"
    operator = f"kubectl get jobs -o name --watch | {{ read -r _; {reaction}; cat; }}"
    exploration = kube.explore(scenario, operator=["sh", "-c", operator], list_only=True, check=False)
    notes = "\n".join(exploration.notes)
    assert notes.count(f"{SCRIPT}` succeeds") == 1 and PASSWORD not in notes
    assert "/proxy/metrics was rejected" in notes and "/proxy/metrics was rejected" in take_failures(kube)
