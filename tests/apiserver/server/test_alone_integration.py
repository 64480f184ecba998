"""The API server needs none of its clients: it runs from a copy of the code without their directories."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

APISERVER = Path(__file__).parents[3] / "apiserver"
CLIENTS = [
    "client",
    "cli",
    "cluster",
    "controllers",
    "envtest",
    "nodes",
    "pytest_plugin.py",
    "scheduler",
    "testing",
]
APPLICATIONS = ["dashboard", "explore", "load", "manifest_check", "real_nodes"]

SCRIPT = """
import asyncio, json, urllib.request
from apiserver.config import ApiServerConfig
from apiserver.server import ApiServer
from kvcluster import AsyncCluster

async def main():
    async with AsyncCluster(members=1) as store:
        server = ApiServer(ApiServerConfig(port=0), store.client())
        await server.start()
        body = json.dumps({"metadata": {"name": "a"}, "data": {"k": "v"}}).encode()
        url = f"{server.url}/api/v1/namespaces/default/configmaps"
        request = urllib.request.Request(url, body, {"Content-Type": "application/json"})
        await asyncio.to_thread(urllib.request.urlopen, request)
        stored = await asyncio.to_thread(urllib.request.urlopen, f"{url}/a")
        print(json.load(stored)["data"])
        await server.stop()

asyncio.run(main())
"""


def test_the_server_stores_and_returns_an_object_without_the_code_of_its_clients(tmp_path: Path):
    ignored = shutil.ignore_patterns(*APPLICATIONS, "*.pyc.*")  # other processes write bytecode under a temporary name
    shutil.copytree(APISERVER, tmp_path / "apiserver", ignore=ignored)
    for name in CLIENTS:
        path = tmp_path / "apiserver" / name
        path.unlink() if path.is_file() else shutil.rmtree(path)
    (tmp_path / "script.py").write_text(SCRIPT)
    environment = {"PYTHONPATH": str(APISERVER.parent)}  # after the directory of the script
    run = subprocess.run(
        [sys.executable, tmp_path / "script.py"], env=environment, capture_output=True, text=True, check=False
    )
    assert run.stdout == "{'k': 'v'}\n", run.stderr
