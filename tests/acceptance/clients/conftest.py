"""Fixtures for the client library tests: a cluster with TLS and RBAC, a restartable API server, and objects.

The tests of each library cover the same features, in the style of the library: objects and patches, server-side apply
with a conflict, watches, watches after a restart (status 410), custom resources, and logs.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import yaml

from apiserver import LocalCluster
from apiserver.client import Client
from apiserver.cluster.kubeconfig import write_kubeconfig
from apiserver.config import ApiServerConfig
from apiserver.server import ApiServer
from kvcluster import AsyncCluster
from tests.acceptance.script import MANIFESTS
from tests.helpers import builders
from tests.helpers.ports import free_ports

SHIRT = yaml.safe_load((MANIFESTS / "shirt.yaml").read_text())
"""A CRD."""


def app_pod(name: str) -> dict:
    return builders.pod(name, metadata={"labels": {"app": name}}, containers=[builders.container("main", "busybox")])


def app_deployment(name: str, replicas: int) -> dict:
    return builders.deployment(name, replicas=replicas, template_spec=app_pod(name)["spec"])


def shirt(name: str, **spec: object) -> dict:
    metadata = {"name": name, "namespace": "default"}
    return {"apiVersion": "stable.example.com/v1", "kind": "Shirt", "metadata": metadata, "spec": spec}


@pytest.fixture(scope="session")
def kube_arguments() -> dict:
    """The fixture `kube` has TLS and RBAC here, as real clusters do. Clients use the certificate in its kubeconfig."""
    return {"authorization": "RBAC"}


@pytest.fixture
def kubeconfig(kube: LocalCluster) -> str:
    return str(kube.kubeconfig_path)


class RestartableServer:
    """An API server that forgets its watch history when it restarts, so that older versions get status 410."""

    def __init__(self, store: AsyncCluster, directory: Path) -> None:
        self._store = store
        [self._port] = free_ports(1)
        self.url = f"http://127.0.0.1:{self._port}"
        self.kubeconfig = str(directory / "kubeconfig")
        write_kubeconfig(directory / "kubeconfig", self.url)

    async def start(self) -> None:
        self._server = ApiServer(ApiServerConfig(port=self._port), self._store.client())
        await self._server.start()

    async def stop(self) -> None:
        await self._server.stop()

    async def restart(self) -> None:
        await self.stop()
        await self.start()

    async def create(self, obj: dict) -> None:
        await Client(self._server.in_process_transport()).create("configmaps", obj)


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[RestartableServer]:
    async with AsyncCluster(members=1) as store:
        running = RestartableServer(store, tmp_path)
        await running.start()
        yield running
        await running.stop()
