"""The benchmarks of test clusters and of custom resources still run, and measure every row of their tables."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from apiserver.config import ApiServerConfig
from apiserver.server import ApiServer
from benchmarks.custom_resources import measure_server
from benchmarks.servers import Server
from kvcluster import AsyncCluster

pytestmark = pytest.mark.integration

ROOT = Path(__file__).parents[3]

MEASURE = """
from benchmarks import testing

found = {"import": [], "etcd": []}
testing.measure(found)
assert found.keys() == testing.ROWS.keys()
"""


def test_every_row_is_measured():
    run = subprocess.run([sys.executable, "-c", MEASURE], cwd=ROOT, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stderr


async def test_all_requests_for_custom_resources_succeed():
    async with AsyncCluster(members=1) as store:
        api = ApiServer(ApiServerConfig(port=0), store.client())
        await api.start()
        try:
            found = await measure_server(Server("ours", (urlsplit(api.url).netloc,), ()), objects=8, pause_s=0)
        finally:
            await api.stop()
    assert list(found) == ["install", "create", "get", "status patch", "apply", "unchanged apply"]
