"""The extended resources that a client writes to the status of a real node."""

from __future__ import annotations

import pytest

from apiserver.nodes.registration import RENEW_INTERVAL_S
from tests.apiserver.real_nodes.kubelet.conftest import bound_pod, state_of

pytestmark = pytest.mark.usefixtures("default_version")

GPU = "example.com/gpu"


async def test_allocatable_follows_the_capacity(api, client, clock, start_kubelet, eventually):
    def read_status():
        return api.one("nodes", "n1", "")["status"]

    async def write_gpus(field: str, quantity: str) -> str | None:
        """Returns the allocatable GPUs after the next heartbeat."""
        await client.patch_status("nodes", "n1", {"status": {field: {GPU: quantity}}})
        until_s = clock.monotonic_s() + 2 * RENEW_INTERVAL_S
        await eventually(lambda: clock.monotonic_s() > until_s, step_s=0.5)
        return read_status()["allocatable"].get(GPU)

    await start_kubelet()
    assert await write_gpus("capacity", "4") == "4"
    assert await write_gpus("capacity", "8") == "8"
    assert await write_gpus("allocatable", "1") == "1"

    await client.create("pods", bound_pod("first", {"resources": {"limits": {GPU: "1"}, "requests": {GPU: "1"}}}))
    await eventually(lambda: "running" in state_of(api, "first"))
    await client.create("pods", bound_pod("second", {"resources": {"limits": {GPU: "1"}, "requests": {GPU: "1"}}}))
    await eventually(lambda: api.one("pods", "second").get("status", {}).get("reason") == f"OutOf{GPU}")
