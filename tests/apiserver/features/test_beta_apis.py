"""The beta APIs that are views of v1. The warnings and priorities of 1.34 were recorded from kube-apiserver 1.34.3."""

from __future__ import annotations

import pytest

from apiserver import LocalCluster
from apiserver.features import BETA_APIS, RELEASES, find_features, using_features
from apiserver.objects.protobuf import decode_object, encode_object
from apiserver.testing.local_backend import LocalBackend
from tests.apiserver.server.parity.api import Api
from tests.helpers import builders
from tests.helpers.repetitions import integration_after

DEVICES = "resource.k8s.io/v1beta2"


def server_with(version: str, runtime_config: str = "api/beta=true") -> LocalBackend:
    gates = {beta.gate: True for beta in BETA_APIS if beta.gate and beta.releases.includes(version)}
    return LocalBackend(
        nodes=0, scheduler=None, controllers=None, version=version, feature_gates=gates, runtime_config=runtime_config
    )


@pytest.mark.parametrize("version", integration_after(1, RELEASES))
async def test_each_beta_api_is_served_in_its_releases_with_its_types(version: str):
    async with server_with(version) as cluster:
        api = Api(cluster.client().transport)
        for beta in BETA_APIS:
            for plural in beta.resources.split():
                code, listed = await api.call("GET", f"/apis/{beta.api_version}/{plural}")
                if not beta.releases.includes(version):
                    assert code == 404
                    continue
                assert listed["apiVersion"] == beta.api_version
                name = f"{beta.group.partition('.')[0]}.{beta.version}.{listed['kind']}"
                document = await api.must("GET", f"/openapi/v3/apis/{beta.api_version}")
                assert f"io.k8s.api.{name}" in document["components"]["schemas"]
                with using_features(find_features(version)):
                    message = encode_object(name, listed | {"items": [{"metadata": {"name": "a"}, "spec": {}}]})
                    assert decode_object(name, message)["items"][0]["metadata"]["name"] == "a"


async def test_beta_apis_are_off_unless_they_are_named_and_change_no_preferred_version():
    async with server_with("1.34", f"{DEVICES}/deviceclasses=true") as cluster:
        api = Api(cluster.client().transport)
        groups = {group["name"]: group for group in (await api.must("GET", "/apis"))["groups"]}
        served = [version["groupVersion"] for group in groups.values() for version in group["versions"]]
        assert {beta.api_version for beta in BETA_APIS} & set(served) == {DEVICES}
        assert (await api.call("GET", f"/apis/{DEVICES}/resourceslices")).code == 404
        assert groups["resource.k8s.io"]["preferredVersion"]["version"] == "v1"
        assert groups["autoscaling"]["preferredVersion"]["version"] == "v2"

        created = await api.must("POST", f"/apis/{DEVICES}/deviceclasses", {"metadata": {"name": "a"}})
        as_v1 = await api.must("GET", "/apis/resource.k8s.io/v1/deviceclasses/a")
        assert as_v1 == created | {"apiVersion": "resource.k8s.io/v1"}


async def test_only_a_deprecated_beta_api_warns():
    async with server_with("1.34") as cluster:
        transport = cluster.client().transport
        deprecated = await transport.request("GET", "/apis/storage.k8s.io/v1beta1/volumeattributesclasses")
        assert (
            "storage.k8s.io/v1beta1 VolumeAttributesClass is deprecated in v1.34+, unavailable in v1.37+; "
            "use storage.k8s.io/v1 VolumeAttributesClass"
        ) in str(deprecated.headers)
        assert "deprecated" not in str((await transport.request("GET", f"/apis/{DEVICES}/deviceclasses")).headers)
        service = await Api(transport).must("GET", "/apis/apiregistration.k8s.io/v1/apiservices/v1beta1.storage.k8s.io")
        assert service["spec"]["versionPriority"] == 9


@pytest.mark.integration
def test_components_obey_device_taint_rules_that_have_only_a_beta_version():
    def device_object(kind: str, **spec: object):
        return {"apiVersion": DEVICES, "kind": kind, "metadata": {"name": "a"}, "spec": spec}

    pool = {"name": "a", "resourceSliceCount": 1}
    pod = builders.pod("a")
    pod["spec"]["resourceClaims"] = [{"name": "a", "resourceClaimName": "a"}]
    with LocalCluster(version="1.36", feature_gates="DRADeviceTaintRules=true", runtime_config=DEVICES) as cluster:
        cluster.apply([
            device_object("DeviceTaintRule", deviceSelector={"pool": "a"}, taint={"key": "a", "effect": "NoExecute"}),
            device_object("DeviceClass"),
            device_object("ResourceSlice", driver="a.example.com", allNodes=True, pool=pool, devices=[{"name": "a"}]),
            device_object("ResourceClaim", devices={"requests": [{"name": "a", "exactly": {"deviceClassName": "a"}}]}),
        ])  # fmt: skip
        cluster.wait("devicetaintrule/a", lambda rule: bool(rule["status"].get("conditions")))
        cluster.apply([pod])
        cluster.wait("pod/a", "PodScheduled=False")
        cluster.delete("devicetaintrule/a")
        cluster.wait("pod/a", "PodScheduled")
