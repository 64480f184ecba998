"""The test is told what the operator's process does not get from its Deployment and its cluster."""

from __future__ import annotations

from contextlib import nullcontext
from typing import Any

import pytest

from apiserver import ApiServerConfig, LocalCluster
from apiserver.testing.processes.container import describe_unapplied_fields
from tests.apiserver.testing.installations import WITH_KUBECONFIG, deployment, installation, mirror
from tests.apiserver.testing.operator_pods import namespaces as namespaces
from tests.helpers.repetitions import integration_after_rows

HTTP, EXEC = {"httpGet": {"port": 8081}}, {"exec": {"command": ["true"]}}
LIMITS, NOT_ROOT = {"limits": {"memory": "128Mi"}}, {"runAsNonRoot": True}
IPV4, IPV6 = "10.96.0.0/16", "fd00:10:96::/112"


@pytest.mark.parametrize(
    ("container", "pod", "calls_probes", "fields"),
    [
        ({"resources": {"requests": {"cpu": "1"}}}, {"securityContext": {}}, True, ""),
        ({"readinessProbe": HTTP}, {}, True, ""),
        ({"readinessProbe": HTTP}, {}, False, "readinessProbe."),
        ({"readinessProbe": EXEC}, {"securityContext": {"runAsUser": 1}}, True, ""),
        ({"startupProbe": HTTP, "livenessProbe": HTTP}, {}, False, "startupProbe, livenessProbe."),
        ({"lifecycle": {"preStop": EXEC}}, {}, False, "lifecycle."),
        ({"resources": LIMITS, "securityContext": NOT_ROOT}, {}, True, "resources.limits, securityContext."),
        ({}, {"resources": LIMITS, "securityContext": NOT_ROOT}, True, "resources.limits, securityContext."),
    ],
)
def test_only_fields_that_are_set_and_do_not_apply_are_named(
    container: dict[str, Any], pod: dict[str, Any], calls_probes: bool, fields: str
):
    operator = deployment("mirror")
    spec = operator["spec"]["template"]["spec"]
    spec.update(pod)
    spec["containers"][0].update(container)
    sentence = describe_unapplied_fields(operator, calls_probes=calls_probes)
    assert sentence.partition(": ")[2] == fields


def test_the_report_names_the_fields_that_do_not_apply():
    manifests = installation()
    manifests[1]["spec"]["template"]["spec"]["containers"][0].update(livenessProbe=EXEC, resources=LIMITS)
    with (
        LocalCluster(apply=manifests) as kube,
        pytest.raises(AssertionError, match="do not apply to its process: resources.limits."),
    ):
        kube.run_operator(["false"]).start()


@pytest.mark.parametrize(
    ("networks", "is_warned"), integration_after_rows(1, [((IPV6,), True), ((IPV6, IPV4), True), ((IPV4, IPV6), False)])
)
@pytest.mark.filterwarnings("error:.*IPv6")
def test_a_cluster_with_ipv6_services_warns(namespaces: None, networks: tuple[str, ...], is_warned: bool):
    outcome = (
        pytest.warns(UserWarning, match="IPv6.*127.0.0.1 instead of fd00:10:96::1") if is_warned else nullcontext()
    )
    with (
        LocalCluster(server=ApiServerConfig(service_networks=networks), apply=installation()) as kube,
        outcome,
        kube.run_operator(mirror(), env=WITH_KUBECONFIG),
    ):
        pass
