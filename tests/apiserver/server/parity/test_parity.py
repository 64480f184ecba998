"""The routing table, and what each subresource may change, are those that were recorded from kube-apiserver. See record.py."""

from __future__ import annotations

import fnmatch
from collections.abc import AsyncIterator
from itertools import chain

import pytest

from apiserver.config import ApiServerConfig
from apiserver.objects.kinds.builtin import BUILTIN
from apiserver.objects.semantics.references import MIRROR
from apiserver.server import ApiServer
from kvcluster import AsyncCluster
from tests.apiserver.server.parity import routes, subresources
from tests.apiserver.server.parity.api import NAMESPACE, Api
from tests.apiserver.server.parity.record import GATES
from tests.apiserver.servers import running
from tests.apiserver.sharing import assert_unchanged

RECORDED = ApiServerConfig(version="1.34", feature_gates=tuple(f"{name}=true" for name in GATES))
OTHER_ROUTES = {
    "example.com/* watch/* [PDO]*": "We serve a watch of custom resources only for GET and HEAD",
    "example.com/* *PLURAL/NAME POST": "We create a custom resource only on the path of its collection",
    "example.com/* */status/more P[UA]T*": "We reject a write with segments after the subresource",
}
"""The reasons for requests that we route differently, by patterns of "RESOURCE PATH METHOD"."""
_NEWER = "Kubernetes has changed since the recorded version"
NEWER_ROUTES = {"storage.k8s.io/v1/csinodes PLURAL/NAME/status *": _NEWER}
NEWER_OUTCOMES = {
    "*pods resize spec.resources": _NEWER,
    "terminated-pods resize spec.containers.resources": _NEWER,
    "horizontalpodautoscalers* * metadata.generation:removed": _NEWER,
    "volumeattachments status status.*Error.errorCode:invalid": _NEWER,  # the recorded version drops the field
    # The recorded version drops allocatedResourcesStatus. These probes have no valid health, or an ephemeral container.
    "*pods status status.*Statuses.allocatedResourcesStatus.resources.*": _NEWER,
    "*pods status status.ephemeralContainerStatuses.allocatedResourcesStatus.name*": _NEWER,
}


def assert_explained(differences: dict[str, str], reasons: dict[str, str]) -> None:
    """Each difference has a reason, and each reason is still needed."""
    explained = {pattern: fnmatch.filter(differences, pattern) for pattern in reasons}
    known = set(chain(*explained.values()))
    unexplained = [f"{case}: {text}" for case, text in differences.items() if case not in known]
    assert not unexplained, "\n".join(unexplained)
    assert [pattern for pattern, cases in explained.items() if not cases] == []


def both_versions(newer: dict[str, str]) -> pytest.MarkDecorator:
    """Runs a test with the recorded version, and with the default version, which also has the differences `newer`."""
    default = pytest.param(ApiServerConfig(), newer, marks=pytest.mark.integration, id="default")
    return pytest.mark.parametrize(("config", "newer"), [pytest.param(RECORDED, {}, id="recorded"), default])


@pytest.fixture
def config() -> ApiServerConfig:
    return ApiServerConfig()


@pytest.fixture
async def api(config: ApiServerConfig) -> AsyncIterator[Api]:
    async with AsyncCluster(members=1) as store, running(ApiServer(config, store.client())) as server:
        api = Api(server.in_process_transport())
        await api.prepare()
        yield api
        assert_unchanged(server)


@pytest.mark.integration
@both_versions(NEWER_ROUTES)
async def test_every_method_on_every_path_is_routed_as_in_kubernetes(api: Api, newer: dict[str, str]):
    served, differences = routes.resources(), {}
    for resource, recorded in routes.load().items():
        for path, cells in (await routes.probe(api, resource, served[resource])).items():
            for method, found, expected in zip(routes.METHODS, cells.split(), recorded[path].split(), strict=True):
                if found != expected:
                    differences[f"{resource} {path} {method}"] = f"{found}, not {expected}"
    assert_explained(differences, OTHER_ROUTES | newer)


@pytest.mark.integration
@both_versions(NEWER_OUTCOMES)
async def test_every_subresource_changes_the_same_fields_as_in_kubernetes(api: Api, newer: dict[str, str]):
    differences = {}
    for sample, recorded in subresources.load().items():
        for subresource, outcomes in (await subresources.Prober(api, sample).probe()).items():
            for change, found in outcomes.items():
                expected = subresources.expected(recorded[subresource], change)
                if expected not in (found, subresources.UNKNOWN):
                    differences[f"{sample} {subresource} {change}"] = f"{found}, not {expected}"
    assert_explained(differences, newer)


def test_every_recorded_kind_with_a_status_has_a_sample():
    sampled = {(sample["apiVersion"], sample["kind"]) for sample in subresources.SAMPLES.values()}
    tables = routes.load()
    for resource in BUILTIN:
        table = tables.get(f"{resource.api_version}/{resource.plural}", {})
        if any(path.endswith("/status") and "+" in cells for path, cells in table.items()):
            assert (resource.api_version, resource.kind) in sampled


async def test_a_collection_cannot_be_deleted_across_namespaces(api: Api):
    path = f"/api/v1/namespaces/{NAMESPACE}/configmaps"
    await api.must("POST", path, {"metadata": {"name": "kept"}})
    assert (await api.call("DELETE", "/api/v1/configmaps")).code == 405
    await api.must("GET", f"{path}/kept")


@pytest.mark.parametrize("subresource", ["", "/status"])
async def test_a_mirror_pod_keeps_its_annotation(api: Api, subresource: str):
    pods = f"/api/v1/namespaces/{NAMESPACE}/pods"
    pod = {"metadata": {"name": "m", "annotations": {MIRROR: "a"}}, "spec": subresources.SAMPLES["mirror-pods"]["spec"]}
    await api.must("POST", pods, pod)
    code, status = await api.call("PATCH", f"{pods}/m{subresource}", {"metadata": {"annotations": {MIRROR: None}}})
    why = f"metadata.annotations[{MIRROR}]: Forbidden: may not remove or update mirror pod annotation"
    assert (code, status["message"]) == (422, f'Pod "m" is invalid: {why}')
