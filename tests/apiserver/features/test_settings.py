"""--feature-gates and --runtime-config: their errors, their warning, and the resources that they disable."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

import apiserver
from apiserver.config import ApiServerConfig
from apiserver.features import GATES, RELEASES, find_features, parse_gates
from apiserver.features.changes import CHANGES
from apiserver.testing.local_backend import LocalBackend
from kvcluster.errors import ConfigError
from tests.apiserver.server.parity.api import Api

BETA = "admissionregistration.k8s.io/v1beta1"


@asynccontextmanager
async def api_with(**settings: Any) -> AsyncIterator[Api]:
    async with LocalBackend(nodes=0, scheduler=None, controllers=None, **settings) as cluster:
        yield Api(cluster.client().transport)


def test_each_gate_has_an_ordered_history_of_served_versions_and_known_dependencies():
    for name, gate in GATES.items():
        assert gate.history, name
        assert list(gate.history) == [version for version in RELEASES if version in gate.history], name
        assert set(gate.requires.split()) <= GATES.keys(), name


@pytest.mark.integration
def test_the_code_asks_for_each_gate_with_rules_and_for_no_gate_without_an_effect():
    sources = (path.read_text() for path in Path(apiserver.__file__).parent.rglob("*.py"))
    asked = {name for source in sources for name in re.findall(r'(?:\bis_enabled\(|gate=)"(\w+)"', source)}
    assert {name for name, gate in GATES.items() if gate.rules} <= asked
    assert asked <= {name for name, gate in GATES.items() if gate.can_be_disabled} | CHANGES.keys()


def test_each_gate_of_the_scheduler_that_is_on_by_default_is_read_or_documented_as_having_no_effect():
    page = (Path(__file__).parents[3] / "docs" / "scheduler.md").read_text()
    without_effect = page.partition("These feature gates have no effect")[2]
    for name, gate in GATES.items():
        is_on = any(gate.state_in(version).is_on_by_default for version in RELEASES)
        if is_on and re.search("Scheduler|Nominated|Batching|Preemption|Scoring", name):
            assert gate.rules or f"`{name}`" in without_effect, name


@pytest.mark.parametrize(
    ("version", "setting", "message"),
    [
        (1.34, "", 'version must be a string such as "1.37", not 1.34'),
        ("1.37", "Unknown=true", "unrecognized feature gate: Unknown"),
        ("1.34", "HPAGeneration=true", "unrecognized feature gate: HPAGeneration"),
        ("1.37", "SidecarContainers=true", "unrecognized feature gate: SidecarContainers"),
        ("1.37", "FeatureGateDependencies=false", "unrecognized feature gate: FeatureGateDependencies"),
        ("1.36", "ImageVolume=false", "cannot set feature gate ImageVolume to false, feature is locked to true"),
        ("1.35", "DRADeviceTaintRules=true", r"DRADeviceTaintRules is enabled, but .* disabled: \[DRADeviceTaints\]"),
        ("1.37", "WatchList", "missing bool value for WatchList"),
        ("1.37", "WatchList=yes", "invalid value of WatchList=yes"),
        ("1.37", "wardle:WatchList=true", "component not registered: wardle"),
    ],
)
def test_an_invalid_gate_is_an_error(version: Any, setting: str, message: str):
    with pytest.raises(ConfigError, match=message):
        LocalBackend(version=version, feature_gates=setting)


@pytest.mark.parametrize("pin", ["v1.35", "1.35.0", "v1.35.7", "1.35.x", "1.35.*", "1.35.x!", "v1.35.0-rc.1"])
def test_a_pin_selects_its_minor_version(pin: str):
    assert find_features(pin) is find_features("1.35")
    LocalBackend(version=pin, server=ApiServerConfig(version="1.35"))  # the two do not conflict


@pytest.mark.parametrize(
    ("pin", "message"),
    [
        *((pin, "the nearest is 1.34") for pin in ("1.33.x", "1.4", "v0.35.0")),
        *((pin, "the nearest is 1.37") for pin in ("1.38.0", "1.350", "2.0")),
        *((pin, "is not a Kubernetes version") for pin in ("1", "1.35.", "1.35.0.0", "1.35x", "<1.35")),
    ],
)
def test_a_pin_without_a_served_version_is_an_error(pin: str, message: str):
    with pytest.raises(ConfigError, match=message):
        LocalBackend(version=pin)


def test_a_gate_wins_over_the_value_for_its_stage():
    enabled = find_features("1.34", parse_gates(["kube:EnvFiles=0", "AllAlpha=True"])).enabled
    assert (enabled["EnvFiles"], enabled["HPAScaleToZero"], enabled["ImageVolume"]) == (False, True, False)


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("example.com/v1=true", "unknown api groups example.com"),
        ("apps/v2=true", "group version apps/v2 that has not been registered"),
        ("apps/v1beta9=true", "group version apps/v1beta9 that has not been registered"),
        ("autoscaling/v2beta2=false", "group version autoscaling/v2beta2 that has not been registered"),
        ("apps=true", "runtime-config invalid key apps"),
        ("apps/v1=maybe", "invalid value of apps/v1"),
        ("apps/v1/Deployments=false", "always lowercase plural"),
        ("networking.k8s.io/v1beta1", r"Kubernetes 1\.37 does not have this API"),
        ("resource.k8s.io/v1beta1", r"v1beta1=true: kvcluster does not serve this .*KVCLUSTER_ALLOW_UNSERVED_APIS=1"),
        ("api/all=true,resource.k8s.io/v1alpha3/devicetaintrules=true", "does not serve this API version"),
        ("batch/v1/cronjob=false", "batch/v1/cronjob=false: batch/v1 has no such resource, only cronjobs, jobs"),
        ("api/v1/pod=true", "v1/pod=true: v1 has no such resource"),
        ("apps/v1/jobs=false", "apps/v1 has no such resource"),
        ("admissionregistration.k8s.io/v1beta1/validatingadmissionpolicies", "has no such resource"),
        ("api/all=false", "invalid key with only api/all=false"),
    ],
)
async def test_an_invalid_runtime_config_is_an_error(setting: str, message: str):
    with pytest.raises(ConfigError, match=message):
        async with api_with(runtime_config=setting):
            pass


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("resource.k8s.io/v1/devicetaintrules=true", r"Kubernetes 1\.34 does not have this resource"),
        ("resource.k8s.io/v1beta2/devicetaintrules", r"Kubernetes 1\.34 does not have this API"),
        ("certificates.k8s.io/v1beta1", "only with the feature gate ClusterTrustBundle=true"),
        (BETA, "served only with the feature gate MutatingAdmissionPolicy=true"),
    ],
)
async def test_an_api_of_another_version_or_gate_cannot_be_enabled(setting: str, message: str):
    with pytest.raises(ConfigError, match=message):
        async with api_with(version="1.34", runtime_config=setting):
            pass


async def test_settings_that_have_their_effect_give_no_error_and_no_warning(caplog: pytest.LogCaptureFixture):
    settings = (
        "api/ga=true,api/beta=false,api/legacy=true,api/v1=true,v1/pods=true,apps/v1,batch/v1/cronjobs=false,"
        "resource.k8s.io/v1beta2=false,resource.k8s.io/v1beta1/deviceclasses=false,resource.k8s.io/v1/devicetaintrules=false"
    )
    async with api_with(version="1.34", runtime_config=settings):
        assert caplog.messages == []


@pytest.mark.parametrize("stage", ["api/all", "api/beta", "api/alpha"])
async def test_enabling_a_whole_stage_only_gives_a_warning(stage: str, caplog: pytest.LogCaptureFixture):
    async with api_with(runtime_config={stage: True}):
        assert caplog.messages == [f"these feature gates and APIs are not implemented: {stage}=true"]


@pytest.mark.parametrize(("version", "v1_code"), [("1.34", 404), ("1.37", 200)])
async def test_mutating_policies_are_served_as_v1beta1(version: str, v1_code: int, caplog: pytest.LogCaptureFixture):
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]}
    mutation = {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": 'Object{data: {"a": "b"}}'}}
    spec = {"reinvocationPolicy": "Never", "matchConstraints": {"resourceRules": [rule]}, "mutations": [mutation]}
    metadata = {"metadata": {"name": "p"}}
    async with api_with(version=version, feature_gates="MutatingAdmissionPolicy=true", runtime_config=BETA) as api:
        policies = f"/apis/{BETA}/mutatingadmissionpolicies"
        assert (await api.call("POST", policies, metadata)).code == 422
        assert (await api.must("POST", policies, {**metadata, "spec": spec}))["apiVersion"] == BETA
        await api.must(
            "POST", f"/apis/{BETA}/mutatingadmissionpolicybindings", {**metadata, "spec": {"policyName": "p"}}
        )
        assert (await api.must("POST", "/api/v1/namespaces/default/configmaps", metadata))["data"] == {"a": "b"}
        assert (await api.call("GET", policies.replace("v1beta1", "v1") + "/p")).code == v1_code
        schemas = (await api.must("GET", f"/openapi/v3/apis/{BETA}"))["components"]["schemas"]
        assert "io.k8s.api.admissionregistration.v1beta1.MutatingAdmissionPolicySpec" in schemas
    assert caplog.messages == []


async def test_one_warning_names_the_settings_that_are_not_implemented(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setenv("KVCLUSTER_ALLOW_UNSERVED_APIS", "1")
    gates = {"ContainerStopSignals": True, "ImageVolume": True, "WatchList": True, "MutatingAdmissionPolicy": True}
    async with api_with(version="1.34", feature_gates=gates, runtime_config="resource.k8s.io/v1beta1,apps/v1=true"):
        (warning,) = caplog.messages
    assert warning.endswith(": ContainerStopSignals=true, MutatingAdmissionPolicy=true, resource.k8s.io/v1beta1=true")


async def test_the_runtime_config_has_the_api_versions_of_the_release():
    async with api_with(version="1.34", runtime_config="autoscaling/v2beta2=false"):
        pass
    with pytest.raises(ConfigError, match=r"unknown api groups lifecycle\.k8s\.io"):
        async with api_with(version="1.34", runtime_config="lifecycle.k8s.io/v1alpha1"):
            pass


@pytest.mark.parametrize("version", RELEASES)
def test_a_missing_feature_is_unsupported_if_its_gate_is_set_to_true(version: str):
    assert find_features(version, {"ComponentFlagz": True}).find_unsupported() == ["ComponentFlagz=true"]
    assert find_features(version, {"ComponentFlagz": False}).find_unsupported() == []
    assert find_features(version).find_unsupported() == []


async def test_disabled_resources_are_not_served():
    config = {"batch/v1": False, "batch/v1/jobs": True, "autoscaling/v2": False, "v1/services": False}
    async with api_with(runtime_config=config, feature_gates={"MutatingAdmissionPolicy": False}) as api:
        for path in (
            "/apis/batch/v1/cronjobs",
            "/apis/autoscaling/v2",
            "/api/v1/services",
            f"/apis/{BETA}",
            "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicies",
        ):
            assert (await api.call("GET", path)).code == 404, path
        served = (await api.must("GET", "/apis/batch/v1"))["resources"]
        assert [each["name"] for each in served] == ["jobs", "jobs/status"]
        target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
        autoscaler = {"metadata": {"name": "web"}, "spec": {"maxReplicas": 2, "scaleTargetRef": target}}
        await api.must("POST", "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers", autoscaler)


def test_1_35_reports_a_patch_release_that_has_its_defaults():
    features = find_features("1.35")
    patch = int(features.release.rpartition(".")[2])
    assert features.enabled["MaxUnavailableStatefulSet"] == (patch < 4)  # kubernetes/kubernetes#137904
