"""A containerd that is started by the cluster."""

from __future__ import annotations

import pytest

from tests.apiserver.nodes.runtimes.conftest import find_user


@pytest.fixture
def variant(user):
    return "cri", user


@pytest.fixture
def user():
    return find_user("ordinary user")


@pytest.mark.process
async def test_containers_survive_a_crash_of_containerd(user, containerds, pods_of_variant):
    pods = pods_of_variant
    await pods.open()
    container = await pods.start("sh", "-c", "echo ready; exec sleep 1000")
    await pods.ready(container)
    await containerds(user).kill()
    while await pods.runtime.problems():
        pass  # the restarted containerd still reads its state
    assert [(each.id, each.state) for each in await pods.runtime.list_containers()] == [(container, "running")]
    attached = await pods.runtime.exec(container, ["cat", "/proc/1/comm"])
    assert await attached.stdout.read() == b"sleep\n"
    await pods.runtime.stop_container(container, grace_s=0)
    assert (await pods.end(container)).exit_code == 137  # so the runtime receives events again
