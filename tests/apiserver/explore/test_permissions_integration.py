"""The operator has the rights of its Deployment's ServiceAccount, and each denied request is reported."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from apiserver import ExplorationError, LocalCluster
from apiserver.explore.rbac import format_roles
from tests.apiserver.testing.installations import (
    BLOG,
    MIRROR_OPERATOR,
    WITH_KUBECONFIG,
    deployment,
    installation,
    mirror,
)

EVENTS = 'missing RBAC rule in the namespace default: {apiGroups: [""], resources: [events], verbs: [create]}'
PODS = 'missing RBAC rule in the namespace default: {apiGroups: [""], resources: [pods], verbs: [list]}'
EXAMPLES = Path(__file__).resolve().parents[3] / "examples/faulty_operators"
SITE_OPERATOR = f"""
import http.client, json, sys
sys.path.insert(0, {str(MIRROR_OPERATOR.parent)!r})
from mirror_operator import CLUSTER, HEADERS, TLS, send

connection = http.client.HTTPSConnection(CLUSTER["server"].removeprefix("https://"), context=TLS)
connection.request("GET", "/apis/example.com/v1/sites?watch=true", headers=HEADERS)
for line in connection.getresponse():
    send("POST", "secrets", {{"metadata": {{"name": "blog"}}}})
    if json.loads(line)["object"]["spec"]["image"] != "nginx:1.28":
        send("POST", "configmaps?dryRun=All", {{"metadata": {{"name": "migration"}}}})
        send("POST", "configmaps", {{"metadata": {{"name": "migration"}}}})
"""
"""For another image than the sample's, it creates a ConfigMap, after a dry run."""


def scenario(kube: LocalCluster) -> None:
    kube.apply(BLOG)
    kube.wait("secret/blog-a")


@pytest.mark.usefixtures("one_reference")
def test_a_denial_on_an_error_path_is_an_alarm_and_a_probe_is_a_warning(kube: LocalCluster):
    kube.apply([*installation(), deployment("unrelated")])
    operator, only = mirror("event-on-error", "probe"), ["500:create:secrets:blog-a:1", "kill:create:secrets:blog-a:1"]
    result = kube.explore(scenario, operator=operator, env=WITH_KUBECONFIG, only=only, check=False)
    assert {run.fault.kind: run.verdict for run in result.runs} == {"500": "permission denied", "kill": "passed"}
    assert [alarm.symptoms for alarm in result.alarms] == [[EVENTS]]
    assert [(warning.tolerance, warning.symptoms) for warning in result.warnings] == [("denied-read", [PODS])]
    assert "the Deployment ops/mirror, with the rights of the ServiceAccount ops/mirror" in result.notes[0]
    assert "events" in format_roles(result)


@pytest.mark.recorded
def test_a_denied_write_without_a_fault_is_an_alarm_and_denials_can_be_accepted(kube: LocalCluster, tmp_path: Path):
    kube.apply(installation(secret_verbs=("get",)))
    accepted = tmp_path / "accepted.yaml"
    accepted.write_text('[{symptoms: "*resources: [pods]*", reason: It is optional.}]')
    result = kube.explore(
        lambda kube: kube.apply(BLOG),
        operator=mirror("probe"),
        env=WITH_KUBECONFIG,
        faults=["down"],
        accepted=accepted,
        check=False,
    )
    assert [alarm.symptoms for alarm in result.alarms] == [[EVENTS.replace("events", "secrets")]]
    assert ([alarm.symptoms for alarm in result.accepted], result.warnings) == ([[PODS]], [])


@pytest.mark.recorded
def test_an_operator_that_cannot_read_is_told_which_rule_it_lacks(kube: LocalCluster):
    kube.apply(installation(secret_verbs=("create",)))
    with pytest.raises(ExplorationError, match=r"wrote nothing.*resources: \[secrets\], verbs: \[get\]"):
        kube.explore(lambda kube: kube.apply(BLOG), operator=mirror(), env=WITH_KUBECONFIG)


@pytest.mark.recorded
def test_a_denial_for_a_changed_sample_is_an_alarm_and_a_masked_dependent_does_not_pass(kube: LocalCluster):
    manifests = installation()
    manifests[3]["rules"].append({"apiGroups": ["example.com"], "resources": ["*"], "verbs": ["*"]})
    kube.apply([EXAMPLES / "site-crd.yaml", *manifests])
    result = kube.explore(
        samples=EXAMPLES / "site.yaml", operator=[sys.executable, "-c", SITE_OPERATOR], masks=["secret/blog"],
        only=["path-independence:*:value:spec.image", "drift:*", "convergence:*"], patience_s=1, check=False,
        env=WITH_KUBECONFIG,
    )  # fmt: skip
    assert [alarm.symptoms for alarm in result.alarms] == [[EVENTS.replace("events", "configmaps")]]
    assert [run.verdict for run in result.runs if run.check.kind == "drift"] == ["not checked"]


@pytest.mark.parametrize(
    ("name", "message"),
    [
        (None, "several Deployments could be the operator's: ops/mirror, ops/twin; select one with --deployment"),
        ("manager", "no Deployment is named 'manager'; the cluster has ops/lost, ops/mirror, ops/twin"),
        ("ops/lost", "the Deployment ops/lost needs the ServiceAccount ops/absent, which is missing"),
    ],
)
def test_an_unclear_deployment_is_rejected_in_one_sentence(kube: LocalCluster, name: str | None, message: str):
    kube.apply([*installation(), deployment("twin", "mirror"), deployment("lost", "absent")])
    with pytest.raises(ValueError, match=f"^{message}"):
        kube.explore(scenario, operator=mirror(), deployment=name)


@pytest.mark.usefixtures("one_reference")
def test_a_scenario_that_only_returns_a_coroutine_is_an_error(kube: LocalCluster):
    async def create_site(cluster: LocalCluster) -> None:
        await cluster.aio.apply(BLOG)

    kube.apply(installation())
    with pytest.raises(ExplorationError, match="the scenario returned a coroutine"):
        kube.explore(lambda cluster: create_site(cluster), operator=mirror(), env=WITH_KUBECONFIG)
