"""Requests across the versions of a kind get the responses that were recorded from kube-apiserver 1.34.3. See player.py."""

from __future__ import annotations

from pathlib import Path

import pytest

from apiserver.config import ApiServerConfig
from apiserver.features import DEFAULT_VERSION, KubernetesVersion
from apiserver.server import ApiServer
from kvcluster import AsyncCluster
from kvcluster.support.timing.timers import LoopClock
from tests.apiserver.server.versions.player import Player
from tests.apiserver.server.versions.webhook import running_webhook
from tests.apiserver.servers import running
from tests.helpers.repetitions import integration_after

TRANSCRIPTS = {file.stem: file.read_text() for file in sorted((Path(__file__).parent / "testdata").glob("*.txt"))}


class FixedDate(LoopClock):
    """In a later second, an apply of ignored fields would change the time in managedFields, and so the resourceVersion."""

    def now_s(self) -> float:
        return 1_800_000_000.0


@pytest.mark.parametrize("version", ["1.34", DEFAULT_VERSION])
@pytest.mark.parametrize("name", integration_after(1, TRANSCRIPTS))
async def test_responses_are_those_of_kubernetes(name: str, version: KubernetesVersion):
    recorded = TRANSCRIPTS[name]
    async with (
        AsyncCluster(members=1) as store,
        running(ApiServer(ApiServerConfig(version=version), store.client(), clock=FixedDate())) as server,
        running_webhook() as webhook,
    ):
        player = Player(server.in_process_transport(), webhook, name.replace("_", "-"))
        assert await player.play(recorded) == recorded
