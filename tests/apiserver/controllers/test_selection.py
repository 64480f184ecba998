"""Controllers and the metrics API visit only the pods that they select."""

from __future__ import annotations

from unittest.mock import patch

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from apiserver.nodes.simulated.kubelet_api import pod_access
from apiserver.objects.meta import LabelSelector
from kvcluster.version import build_version
from tests.helpers import builders
from tests.helpers.call_counter import CountedCalls


def build_application(name: str) -> list[Object]:
    """Builds a Deployment of one pod with a Service, a PDB and an HPA. All applications share one of their labels."""
    labels = {"instance": "shop", "name": name}
    pdb = {"selector": {"matchLabels": labels}, "maxUnavailable": 1}
    hpa = {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": name}, "maxReplicas": 1}
    return [
        builders.deployment(name, labels=labels, template_spec={"containers": builders.requesting(cpu="10m")}),
        builders.service(name, selector=labels),
        {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": name}, "spec": pdb},
        {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": name}, "spec": hpa},
    ]


@pytest.mark.integration
@pytest.mark.skipif(build_version().endswith("compiled"), reason="does not apply: needs the pure Python build")
def test_the_sync_of_an_hpa_neither_matches_nor_measures_other_pods():
    with LocalCluster(nodes=1, time="manual") as kube:
        kube.create(build_application("web"))
        kube.create(builders.pod("other", metadata={"labels": {"instance": "shop"}}))
        kube.advance(20)
        with (
            patch.object(LabelSelector, "matches", autospec=True, side_effect=LabelSelector.matches) as matches,
            patch.object(pod_access, "find_own_usage", wraps=pod_access.find_own_usage) as measure,
        ):
            kube.advance(15)
    assert {call.args[1].get("name") for call in matches.call_args_list} == {"web"}
    assert {call.args[0]["metadata"]["labels"].get("name") for call in measure.call_args_list} == {"web"}


async def test_scaling_a_deployment_reconciles_only_its_own_pdb(world):
    await world.run("deployment-controller", "replicaset-controller")
    for name in ("web", "db"):
        deployment, _, pdb, _ = build_application(name)
        await world.client.create("apps/v1/deployments", deployment)
        await world.client.create("policy/v1/poddisruptionbudgets", pdb, "default")
    await world.settle()
    await world.stop()
    await world.run("disruption-controller")  # alone, so that no change of a pod triggers the reconcile
    await world.settle()
    with CountedCalls("apiserver.controllers.disruption") as calls:
        await world.client.patch("apps/v1/deployments", "web", {"spec": {"replicas": 3}}, "default")
        await world.settle()
    assert (await world.one("policy/v1/poddisruptionbudgets", "web"))["status"]["expectedPods"] == 3
    assert calls.names.count("_expected_counts") == 2  # the second reconcile follows the write of the status
