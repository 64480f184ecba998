"""A filter that no request can match is an error, because an assertion or a fault with it would test nothing."""

import pytest

from apiserver import LocalCluster


@pytest.fixture(scope="module")
def kube():
    with LocalCluster(nodes=0) as cluster:
        yield cluster


@pytest.mark.parametrize(
    "fields",
    [
        {"name": "configmap/settings"},
        {"namespace": "ns/shop"},
        {"namespace": "Shop"},
        {"resource": "pods", "name": "shop:web"},
    ],
)
def test_an_impossible_filter_is_rejected(kube, fields):
    for method in (kube.requests.count, kube.fail, kube.hang):
        with pytest.raises(ValueError, match="slash|colon|lowercase"):
            method(**fields)


@pytest.mark.parametrize("resource", ["", "clusterroles", "services/proxy"])
def test_some_names_have_a_colon(kube, resource):
    assert kube.requests.count(resource=resource, name="system:*", namespace="*") == 0
