"""The first run of a sample works, or says why it does not. What it learns about timers holds for all later runs."""

from __future__ import annotations

import pytest

from apiserver import ExplorationError, LocalCluster
from tests.apiserver.explore.site_operators import CRD, EXAMPLES, explore_source

pytestmark = pytest.mark.kube(apply=[CRD])

PENDING_POD = """
import controller, manifests
def reconcile(api, site):
    pod = manifests.build_pod(site, name="blog")
    pod["spec"]["nodeSelector"] = {"disks": "fast"}
    if api.ensure("pods", pod)["status"]["phase"] != "Running" and WAITS:
        raise OSError("the pod does not run yet")
controller.run(reconcile)
"""


@pytest.mark.usefixtures("one_reference")
def test_an_operator_may_install_its_own_crd(kube: LocalCluster):
    source = f"""
import controller, crash, http.client, time
api = controller.Api()
connection = http.client.HTTPSConnection(api._host, context=api._tls)
path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
connection.request("POST", path, open("{CRD}").read(), {{"Content-Type": "application/yaml"}})
connection.getresponse().read()
while api.get("sites", "") is None:
    time.sleep(0.01)
controller.run(crash.corrected)
"""
    kube.delete("crd/sites.example.com")
    assert [run.verdict for run in explore_source(kube, source, only="restart:*").runs] == ["passed"]


@pytest.mark.usefixtures("one_reference")
def test_a_pod_that_stays_pending_is_a_warning_with_its_diagnosis(kube: LocalCluster):
    result = explore_source(kube, f"WAITS = False{PENDING_POD}", only="restart:*")
    [warning] = result.warnings
    assert warning.tolerance == "pending-pod"
    assert "selector" in warning.symptoms[0].lower()
    assert not result.alarms


@pytest.mark.recorded
def test_an_operator_that_waits_for_a_pending_pod_gets_the_diagnosis_and_no_alarm(kube: LocalCluster):
    with pytest.raises(ExplorationError, match="(?is)does not converge, and a pod stays Pending: .*selector") as caught:
        explore_source(kube, f"import controller; controller.RETRY_S = 0; WAITS = True{PENDING_POD}", only="restart:*")
    assert caught.value.exploration is None


def test_an_operator_that_may_not_list_its_kind_stops_the_first_run(kube: LocalCluster, tmp_path):
    website = EXAMPLES.parent / "website_operator"
    kube.install(website / "config/default")
    for role in kube.list("clusterroles"):
        for rule in role.get("rules") or ():
            if "websites" in rule.get("resources", ()):
                rule["verbs"].remove("list")
                kube.patch(f"clusterrole/{role['metadata']['name']}", {"rules": role["rules"]})
    with pytest.raises(
        ExplorationError, match=r"may not list its own kind: .*resources: \[websites\], verbs: \[list\]"
    ):
        kube.explore(samples=website / "config/samples", operator=[website / "manager.py"], artifacts=tmp_path)
    assert [run.name for run in tmp_path.glob("**/reference-*")] == ["reference-1"]


@pytest.mark.recorded
@pytest.mark.parametrize("pause_s", [0.7, 3])
def test_a_check_starts_after_a_last_reconcile_that_changes_nothing(kube: LocalCluster, pause_s: float):
    """The operator does not watch its ConfigMap. If the check deleted it too early, that reconcile would restore it."""
    source = f"""
import controller, time
def reconcile(api, site):
    api.ensure("configmaps", {{"metadata": {{"name": "blog"}}}})
    time.sleep({pause_s})
    busy_until = time.monotonic() + 0.2  # samples find the operator awake before its request
    while time.monotonic() < busy_until:
        pass
    api.ensure("configmaps", {{"metadata": {{"name": "blog"}}}})
controller.run(reconcile)
"""
    [alarm] = explore_source(kube, source, only="drift:*:delete:*", patience_s=pause_s + 1).alarms
    assert alarm.symptoms[0] == "configmap/blog is not restored after its deletion"
