"""No code behaves like a Kubernetes version that nobody has chosen, and every entry point chooses one."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.features import current_features, find_features, is_enabled, using_features
from apiserver.objects.protobuf import MEDIA_TYPE, encode_object
from apiserver.scheduler import SUCCESS, SchedulerConfig, Status, simulate
from apiserver.testing.local_backend import LocalBackend
from tests.helpers import builders
from tests.helpers.waiting import WAIT_S


def test_asking_for_a_feature_without_a_version_is_an_error():
    with pytest.raises(RuntimeError, match="no Kubernetes version is set"):
        is_enabled("HPAScaleToZero")
    with using_features(find_features("1.34")):
        assert not is_enabled("HPAScaleToZero")
    with pytest.raises(RuntimeError, match="no Kubernetes version is set"):
        current_features()


class VersionRecorder:
    """A scheduler plugin that records the version that the built-in plugins beside it see."""

    name = "VersionRecorder"

    def __init__(self) -> None:
        self.versions: set[str] = set()

    def filter(self, state: Any, pod: Any, node: Any) -> Status:
        self.versions.add(current_features().version)
        return SUCCESS


async def test_a_scheduler_keeps_its_version_in_the_thread_for_third_party_plugins():
    plugin = VersionRecorder()
    async with LocalBackend(version="1.34", scheduler=SchedulerConfig(plugins=[plugin])) as cluster:
        await cluster.objects.apply([builders.pod("web")])
        await cluster.objects.wait("pods/web", "Ready", timeout_s=WAIT_S)
    assert plugin.versions == {"1.34"}


def test_a_simulation_has_the_version_that_it_is_given():
    plugin = VersionRecorder()
    node = {"metadata": {"name": "node"}, "status": {"allocatable": {"pods": "1"}}}
    simulate([node], [builders.pod("web")], SchedulerConfig(plugins=[plugin]), version="1.35")
    assert plugin.versions == {"1.35"}


async def test_a_test_can_use_protobuf_requests_and_watches_outside_of_the_servers_tasks():
    with using_features(find_features("1.34")):
        body = encode_object("core.v1.ConfigMap", {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}})
    path, headers = "/api/v1/namespaces/default/configmaps", [("Accept", MEDIA_TYPE), ("Content-Type", MEDIA_TYPE)]
    async with LocalBackend(version="1.34", nodes=0, scheduler=None, controllers=None) as cluster:
        requests, transport = cluster.fault_injector.requests, cluster.client().transport
        await transport.request("POST", path, headers=headers, body=body)
        (create,) = requests.filter(verb="create", name="c")
        assert create.json()["metadata"]["name"] == create.written["name"] == "c"

        watch = await transport.stream("GET", path, query=[("watch", "true")], headers=headers)
        chunks = aiter(watch)
        while b"ADDED" not in await anext(chunks):
            pass
        await cluster.fault_injector.faults.watches.expire()
        assert b"Expired" in b"".join([chunk async for chunk in chunks])
