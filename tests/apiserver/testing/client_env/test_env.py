"""Inside `kube.env()`, no client reaches the developer's own cluster; afterward, everything is as before."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from apiserver import LocalCluster
from apiserver.cluster.kubeconfig import build_kubeconfig
from tests.helpers.builders import config_map

BLOCKED = "blocked a connection"
ReadOwner = Callable[[], str]
"""Reads the ConfigMap "owner" through one client, to find out which cluster that client reaches."""


@pytest.fixture(scope="module")
def clusters() -> Iterator[tuple[LocalCluster, LocalCluster]]:
    with (
        LocalCluster(nodes=0, apply=[config_map("owner", name_of_owner="developer")]) as own,
        LocalCluster(nodes=0, tls=True, apply=[config_map("owner", name_of_owner="test")]) as tested,
    ):
        yield own, tested


@pytest.fixture
def kube(clusters: tuple[LocalCluster, LocalCluster], monkeypatch: pytest.MonkeyPatch) -> LocalCluster:
    """The cluster under test. KUBECONFIG names the other one, which stands for the developer's."""
    own, tested = clusters
    monkeypatch.setenv("KUBECONFIG", str(own.kubeconfig_path))
    return tested


def run(result: Any) -> Any:
    return asyncio.run(result) if asyncio.iscoroutine(result) else result


def list_messages(error: BaseException | None) -> str:
    if error is None:
        return ""
    members = getattr(error, "exceptions", ())
    return str(error) + list_messages(error.__cause__ or error.__context__) + "".join(map(list_messages, members))


def assert_blocked(read: ReadOwner) -> None:
    with pytest.raises(Exception) as raised:  # noqa: B017 - each library wraps the error in its own way
        read()
    assert BLOCKED in list_messages(raised.value)


@pytest.mark.integration
@pytest.mark.parametrize("package", ["kubernetes", "kubernetes.aio", "kubernetes_asyncio"])
def test_the_defaults_of_a_generated_client_are_redirected(
    kube: LocalCluster, package: str, monkeypatch: pytest.MonkeyPatch
):
    client, config = (pytest.importorskip(f"{package}.{name}") for name in ("client", "config"))
    monkeypatch.setattr(client.Configuration, "_default", None)

    async def read_async(configuration: object) -> Any:
        async with client.ApiClient(configuration) as api:
            return await client.CoreV1Api(api).read_namespaced_config_map("owner", "default")

    def read(configuration: object = None) -> str:
        if package != "kubernetes":
            return run(read_async(configuration)).data["name_of_owner"]
        api = client.CoreV1Api(configuration and client.ApiClient(configuration))
        return api.read_namespaced_config_map("owner", "default").data["name_of_owner"]

    run(config.load_kube_config(os.environ["KUBECONFIG"]))
    earlier = client.Configuration.get_default_copy()
    if package == "kubernetes" and hasattr(client.ApiClient, "set_default"):
        monkeypatch.setattr(client.ApiClient, "_default", client.ApiClient())
    with kube.env():
        assert read() == "test"
        assert_blocked(lambda: read(earlier))
        run(config.load_kube_config())
        assert read() == "test"
    assert (read(), read(earlier)) == ("developer", "developer")


@pytest.mark.integration
@pytest.mark.parametrize("package", ["kubernetes", "kubernetes.aio", "kubernetes_asyncio"])
def test_the_block_starts_no_event_loop(kube: LocalCluster, package: str, monkeypatch: pytest.MonkeyPatch):
    """Under gevent, a second loop cannot run."""
    client = pytest.importorskip(f"{package}.client")
    with monkeypatch.context() as patches:
        patches.setattr(asyncio.BaseEventLoop, "__init__", lambda _: pytest.fail("an event loop was created"))
        with kube.env():
            assert client.Configuration.get_default_copy().host == kube.url


def connect_kr8s() -> ReadOwner:
    import kr8s

    api = kr8s.api()
    return lambda: next(iter(api.get("configmaps", "owner"))).data["name_of_owner"]


def connect_lightkube() -> ReadOwner:
    from lightkube import Client
    from lightkube.resources.core_v1 import ConfigMap

    client = Client()
    return lambda: client.get(ConfigMap, "owner").data["name_of_owner"]


def connect_pykube() -> ReadOwner:
    import pykube

    api = pykube.HTTPClient(pykube.KubeConfig.from_env())
    return lambda: pykube.ConfigMap.objects(api).get(name="owner").obj["data"]["name_of_owner"]


@pytest.mark.integration
@pytest.mark.filterwarnings("ignore:Kubernetes version")
@pytest.mark.parametrize("connect", [connect_kr8s, connect_lightkube, connect_pykube])
def test_other_libraries_reach_only_the_cluster_under_test(kube: LocalCluster, connect: Callable[[], ReadOwner]):
    earlier = connect()
    with kube.env():
        inside = connect()
        assert inside() == "test"
        assert_blocked(earlier)
    assert (connect()(), earlier(), inside()) == ("developer", "developer", "test")


@pytest.mark.integration
def test_a_library_that_is_imported_inside_the_block_keeps_nothing_of_it(kube: LocalCluster):
    script = """
import os
from apiserver import LocalCluster

for _ in range(2):
    with LocalCluster(nodes=0) as kube, kube.env():
        if "client" not in globals():  # as the import of the code under test
            from kubernetes import client, config
            config.load_kube_config()
        url = kube.url
        assert client.Configuration.get_default_copy().host == url
    assert client.Configuration.get_default_copy().host != url
    assert config.kube_config.KUBE_CONFIG_DEFAULT_LOCATION == os.environ["KUBECONFIG"]
"""
    subprocess.run([sys.executable, "-c", script], check=True)


def test_all_servers_of_the_user_are_blocked(kube: LocalCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    (tmp_path / ".kube").mkdir()
    files = {".kube/config": "https://Production.invalid", "first": "https://localhost:1", "second": "https://[::2]:2"}
    for name, server in files.items():
        (tmp_path / name).write_text(json.dumps(build_kubeconfig(server)))
    (tmp_path / "broken").write_text("{")
    names = [str(tmp_path / name) for name in ("first", "absent", "broken", "second")]
    monkeypatch.setenv("KUBECONFIG", os.pathsep.join([*names, str(kube.kubeconfig_path)]))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.3")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", "3")
    before = dict(os.environ), dict(vars(socket.socket)), socket.getaddrinfo

    with pytest.raises(KeyError), kube.env():
        for address in (("production.invalid", 443), ("127.0.0.1", 1), ("0::2", 2), ("127.0.0.3", 3)):
            with pytest.raises(RuntimeError, match=BLOCKED):
                socket.create_connection(address)
        with pytest.raises(RuntimeError, match=BLOCKED):
            asyncio.run(asyncio.open_connection("127.0.0.1", 1))
        with pytest.raises(RuntimeError, match=BLOCKED):
            socket.socket().connect_ex(("localhost", 1))
        connect_to(kube)
        raise KeyError
    assert (dict(os.environ), dict(vars(socket.socket)), socket.getaddrinfo) == before


def connect_to(kube: LocalCluster) -> None:
    socket.create_connection(("127.0.0.1", int(kube.url.rpartition(":")[2]))).close()


def test_the_cluster_of_an_outer_block_is_under_test_too(kube: LocalCluster, clusters: tuple[LocalCluster, ...]):
    with LocalCluster(nodes=0) as second, kube.env():
        with second.env():
            connect_to(kube)
            connect_to(second)
        with pytest.raises(RuntimeError, match=BLOCKED):
            connect_to(clusters[0])
    connect_to(clusters[0])


def test_blocks_that_overlap_restore_the_developers_cluster_only_when_both_have_ended(
    kube: LocalCluster, clusters: tuple[LocalCluster, LocalCluster]
):
    own = clusters[0]
    with ExitStack() as first_task, ExitStack() as second_task:
        first_task.enter_context(kube.env())
        second_task.enter_context(kube.env())
        first_task.close()
        assert os.environ["KUBECONFIG"] == str(kube.kubeconfig_path)
        with pytest.raises(RuntimeError, match=BLOCKED):
            connect_to(own)
    assert os.environ["KUBECONFIG"] == str(own.kubeconfig_path)
    connect_to(own)


def test_no_variable_leads_terraform_ansible_or_helm_to_another_cluster(
    kube: LocalCluster, monkeypatch: pytest.MonkeyPatch
):
    for name in ("KUBE_CONFIG_PATH", "K8S_AUTH_KUBECONFIG", "HELM_KUBEAPISERVER", "KUBE_HOST"):
        monkeypatch.setenv(name, "production")
    with kube.env() as path:
        assert os.environ["KUBE_CONFIG_PATH"] == os.environ["K8S_AUTH_KUBECONFIG"] == str(path)
        assert "HELM_KUBEAPISERVER" not in os.environ and "KUBE_HOST" not in os.environ
    assert os.environ["KUBE_CONFIG_PATH"] == os.environ["HELM_KUBEAPISERVER"] == "production"
