"""The cases about feature gates have the outcomes that were recorded from kube-apiserver 1.34.3. See record.py."""

from __future__ import annotations

import pytest

from apiserver.config import ApiServerConfig
from apiserver.server import ApiServer
from kvcluster import AsyncCluster
from tests.apiserver.features.record import ENABLED, load, run_cases
from tests.apiserver.servers import running
from tests.helpers.repetitions import integration_after_rows


@pytest.mark.parametrize(("recording", "gates"), integration_after_rows(1, [("default", ()), ("enabled", ENABLED)]))
async def test_gates_have_the_effects_that_they_have_in_kubernetes(recording: str, gates: list[str]):
    config = ApiServerConfig(version="1.34", feature_gates=tuple(f"{name}=true" for name in gates))
    async with AsyncCluster(members=1) as store, running(ApiServer(config, store.client())) as server:
        outcomes = await run_cases(server.in_process_transport())
    assert outcomes == load("responses.yaml")[recording]
