"""The classes of a cluster: how they are related, what they import, and what their `repr` shows."""

from __future__ import annotations

import subprocess
import sys
from typing import Any

import pytest

from apiserver import AsyncKubeCluster, AsyncLocalCluster, KubeCluster, LocalCluster
from tests.helpers.waiting import WAIT_S

WITHOUT_PODS = """
import sys
from apiserver import LocalCluster

with LocalCluster() as kube:
    kube.apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}}")
    repr(kube)
print(*sys.modules)
"""


def test_aio_is_an_instance_of_the_asynchronous_class_and_no_cluster_whose_methods_block():
    kube = LocalCluster()
    assert isinstance(kube, KubeCluster) and not isinstance(kube, AsyncKubeCluster)
    assert type(kube.aio) is AsyncLocalCluster and isinstance(kube.aio, AsyncKubeCluster)
    assert not isinstance(kube.aio, KubeCluster)
    assert issubclass(LocalCluster, KubeCluster)


@pytest.mark.parametrize("base", [KubeCluster, AsyncKubeCluster])
def test_the_base_classes_of_clusters_are_abstract(base: type):
    with pytest.raises(TypeError, match="abstract class"):
        base()


def test_a_misspelled_method_is_an_attribute_error():
    with pytest.raises(AttributeError, match="'LocalCluster' object has no attribute 'aply'"):
        LocalCluster().aply  # noqa: B018


@pytest.mark.integration
def test_a_test_with_a_config_map_imports_neither_the_simulation_nor_the_operators_pod():
    output = subprocess.check_output([sys.executable, "-c", WITHOUT_PODS], text=True, timeout=WAIT_S)
    modules = set(output.split())
    assert "apiserver.testing.local" in modules
    assert not modules & {
        "apiserver.nodes.simulated.fleet",
        "apiserver.testing.operator",
        "apiserver.explore",
        "aiohttp",
    }


def test_the_repr_of_a_cluster_shows_its_state_and_no_credentials():
    kube = LocalCluster(nodes=2, time="manual", version="1.36", tls=True)
    arguments = "version=1.36, nodes=2, time=manual"
    assert repr(kube) == f"<LocalCluster: not started, {arguments}>"
    with kube:
        assert repr(kube) == f"<LocalCluster: running at {kube.url}, {arguments}>"
        assert repr(kube.aio) == f"<AsyncLocalCluster: running at {kube.url}, {arguments}>"
    assert repr(kube) == f"<LocalCluster: stopped, {arguments}>"


@pytest.mark.integration
async def test_the_repr_of_an_asynchronous_cluster_shows_its_state():
    async with AsyncLocalCluster(nodes=0, version="1.36") as cluster:
        assert repr(cluster) == f"<AsyncLocalCluster: running at {cluster.url}, version=1.36, nodes=0, time=real>"


@pytest.mark.parametrize("cluster_type", [LocalCluster, AsyncLocalCluster])
def test_a_cluster_whose_constructor_has_failed_has_a_repr(cluster_type: Any):
    assert repr(object.__new__(cluster_type)) == f"<{cluster_type.__name__}: not initialized>"


async def test_the_repr_of_the_request_log_counts_the_requests_also_after_the_stop():
    async with LocalCluster(nodes=0) as kube, kube.client(user_agent="operator") as client:
        requests = kube.requests
        assert repr(requests) == "<Requests: no requests>"
        await client.raw("/version")
        assert repr(requests) == "<Requests: 1 request; print() shows it>"
        await client.raw("/version")
    assert repr(requests) == "<Requests: 2 requests; print() shows the last ones>"
