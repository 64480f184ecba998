"""The errors of `apply` for an apiVersion and kind that the server does not serve."""

from __future__ import annotations

import pytest

from apiserver.client import ManifestError
from apiserver.errors import StatusError
from apiserver.features.removed_apis import REMOVALS
from apiserver.testing.local_backend import LocalBackend

NO_CRD = "its CustomResourceDefinition is not installed; apply the CRD first"
OTHER_VERSION = "the server does not serve it in this version; use "
CAUSES = {
    "networking.k8s.io/v1beta1 Ingress": "it was removed in Kubernetes 1.22; use networking.k8s.io/v1",
    "extensions/v1beta1 Ingress": "it was removed in Kubernetes 1.22; use networking.k8s.io/v1",
    "extensions/v1beta1 Deployment": "it was removed in Kubernetes 1.16; use apps/v1",
    "autoscaling/v2beta2 HorizontalPodAutoscaler": "it was removed in Kubernetes 1.26; use autoscaling/v2",
    "events.k8s.io/v1beta1 Event": "it was removed in Kubernetes 1.25; use events.k8s.io/v1",
    "policy/v1beta1 PodSecurityPolicy": "it was removed in Kubernetes 1.25; use Pod Security admission",
    "v1 Deployment": OTHER_VERSION + "apps/v1",
    "apps/v2 Deployment": OTHER_VERSION + "apps/v1",
    "rbac.authorization.k8s/v1 Role": OTHER_VERSION + "rbac.authorization.k8s.io/v1",
    "v1 Configmap": 'did you mean "ConfigMap"?',
    "v1 Nonsense": "this server (Kubernetes 1.37) has no such kind",
    "cert-manager.io/v1 Certificate": NO_CRD,
    "serving.knative.dev/v1 Service": NO_CRD,
    "gateway.networking.k8s.io/v1 HTTPRoute": NO_CRD,
}


async def find_cause(cluster: LocalBackend, api_version: str, kind: str) -> str:
    with pytest.raises(ManifestError) as error:
        await cluster.objects.apply({"apiVersion": api_version, "kind": kind, "metadata": {"name": "a"}})
    message, _, cause = str(error.value).partition(": ")
    assert message == f'no matches for kind "{kind}" in version "{api_version}"'
    return cause


async def test_the_error_says_what_to_use():
    async with LocalBackend(nodes=0) as cluster:
        for name, cause in CAUSES.items():
            assert (await find_cause(cluster, *name.split())).startswith(cause), name
        for removal in REMOVALS:
            cause = await find_cause(cluster, removal.api_version, removal.kinds.split()[0])
            assert cause.startswith(f"it was removed in Kubernetes 1.{removal.minor}; ")
            assert "; use " in cause or removal.kinds == "ClusterCIDR"
        with pytest.raises(StatusError, match="the server could not find the requested resource"):
            await cluster.client().list("networking.k8s.io/v1beta1/ingresses")


async def test_the_cause_depends_on_the_served_version():
    async with LocalBackend(nodes=0, version="1.34") as cluster:
        cause = await find_cause(cluster, "storage.k8s.io/v1beta1", "VolumeAttributesClass")
        assert cause == OTHER_VERSION + "storage.k8s.io/v1"
        cause = await find_cause(cluster, "admissionregistration.k8s.io/v1", "MutatingAdmissionPolicy")
        assert cause == "this server (Kubernetes 1.34) does not serve it; it is disabled, or needs a newer release"
