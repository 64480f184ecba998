"""The `repr` of the store's clusters and of their request log works in every state, and shows no secrets."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvcluster import AsyncCluster, Cluster, ProcessCluster
from kvcluster.client.sync import connect


def test_a_cluster_and_its_request_log():
    etcd = Cluster(members=3, time="manual")
    assert repr(etcd) == "<Cluster: not started, members=3, time=manual>"
    with etcd, connect(etcd.url) as client:
        assert repr(etcd) == f"<Cluster: running at {etcd.url}, members=3, time=manual>"
        requests = etcd.requests
        requests.clear()
        client.put(b"password", b"secret")
    assert repr(etcd) == "<Cluster: stopped, members=3, time=manual>"
    assert repr(requests) == "<Requests: 1 request; print() shows it>"


async def test_a_cluster_without_ports():
    async with AsyncCluster() as cluster:
        assert repr(cluster) == "<AsyncCluster: running, members=1, time=real>"


@pytest.mark.integration
async def test_a_cluster_of_processes(tmp_path: Path):
    cluster = ProcessCluster(members=1, base_port=0, state_dir=tmp_path, credentials=("root", "secret"))
    not_running = f"<ProcessCluster: not running, state_dir={tmp_path}>"
    assert repr(cluster) == not_running
    async with cluster:
        assert (
            repr(cluster) == f"<ProcessCluster: started at {cluster.client_urls[0]}, members=1, state_dir={tmp_path}>"
        )
    assert repr(cluster) == not_running
