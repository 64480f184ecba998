"""`apiserver up` in scripts and CI: JSON output, background clusters, shutdown, and additional nodes."""

from __future__ import annotations

import asyncio
import json
import re
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest
import yaml

import kvcluster
from apiserver import ObjectCommands
from apiserver.cli.addresses import Addresses
from apiserver.client import Client, HttpTransport, load_kubeconfig
from apiserver.objects.kinds.core.pod_row import pod_status
from kvcluster.client import TlsConfig
from tests.apiserver.cli.processes import ROOT, start
from tests.waiting import WAIT_S


async def run(directory: Path, *arguments: str) -> tuple[int | None, str, str]:
    """Runs a command and returns its exit code, output and errors."""
    process = await start(directory, *arguments)
    out, err = await process.communicate()
    return process.returncode, out.decode(), err.decode()


@asynccontextmanager
async def up(directory: Path, *arguments: str) -> AsyncIterator[tuple[asyncio.subprocess.Process, dict[str, Any]]]:
    """Runs `apiserver up --json` and yields the process and its decoded output."""
    process = await start(directory, "up", "--json", *arguments)
    assert process.stdout is not None and process.stderr is not None
    try:
        line = await process.stdout.readline()
        assert line, (await process.stderr.read()).decode()
        yield process, json.loads(line)
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


def has_files(found: dict[str, Any]) -> bool:
    """Whether the temporary directory of a cluster exists."""
    return Path(found["kubeconfig"]).parent.exists()


def call(url: str, body: bytes | None = None) -> Any:
    with urlopen(Request(url, body, {"Content-Type": "application/json"}), timeout=WAIT_S) as response:
        return json.load(response)


def ready_nodes(kubeconfig: str) -> list[str]:
    url = yaml.safe_load(Path(kubeconfig).read_text())["clusters"][0]["cluster"]["server"]
    return [
        node["metadata"]["name"] for node in call(f"{url}/api/v1/nodes")["items"]
        if {"type": "Ready", "status": "True"}.items() <= node["status"]["conditions"][-1].items()
    ]  # fmt: skip


@pytest.mark.integration
async def test_up_prints_json_when_the_nodes_are_ready(tmp_path: Path):
    ready_file = tmp_path / "ready.json"
    ready_file.write_text(Addresses("http://killed", [], TlsConfig(), "", 1, "", "").to_json())
    flags = ("--nodes", "2", "--time", "manual", "--seed", "7", "--ready-file", str(ready_file))
    async with up(tmp_path, *flags) as (process, found):
        assert found["pid"] == process.pid
        assert [url.partition(":")[0] for url in found["store_urls"]] == ["unix"]
        _, _, err = await run(tmp_path, "up", "--json", "--nodes", "0", "--ready-file", str(ready_file))
        assert "a cluster that is running uses it" in err
        assert json.loads(ready_file.read_text()) == found
        assert await asyncio.to_thread(ready_nodes, found["kubeconfig"]) == ["node-0", "node-1"]
        process.send_signal(signal.SIGTERM)
        out, err = await process.communicate()
        assert (process.returncode, out, err) == (0, b"", b"")
    assert not has_files(found)
    assert not ready_file.exists()


MERGED = "{current-context: kvcluster, clusters: [{name: kvcluster}, {name: production}], users: [{}], contexts: [{}]}"


@pytest.mark.integration
@pytest.mark.parametrize(("flag", "content"), [("--ready-file", "kind: Deployment"), ("--kubeconfig", MERGED)])
async def test_up_does_not_replace_a_file_of_the_user(tmp_path: Path, flag: str, content: str):
    (tmp_path / "mine").write_text(content)
    code, _, err = await run(tmp_path, "up", "--json", "--nodes", "0", flag, str(tmp_path / "mine"))
    assert code != 0 and "choose a different file" in err
    assert (tmp_path / "mine").read_text() == content


@pytest.mark.integration
async def test_a_reset_restores_the_objects_that_up_has_applied(tmp_path: Path):
    async with up(tmp_path, "--nodes", "1", "--test-api", "--apply", str(ROOT / "examples/web.yaml")) as (_, found):
        for method, body in (("delete", b'{"reference": "deployment/web"}'), ("reset", b"{}")):
            await asyncio.to_thread(call, f"{found['test_url']}/{method}", body)
        deployments = await asyncio.to_thread(call, f"{found['url']}/apis/apps/v1/deployments")
        assert [each["metadata"]["name"] for each in deployments["items"]] == ["web"]


@pytest.mark.integration
async def test_the_cluster_exits_when_its_standard_input_is_closed(tmp_path: Path):
    async with up(tmp_path, "--nodes", "0", "--exit-with-stdin") as (process, found):
        assert process.stdin is not None
        assert has_files(found)
        process.stdin.close()
        assert await process.wait() == 0
    assert not has_files(found)


async def run_nodes(directory: Path, kubeconfig: str, *flags: str) -> str:
    """Runs `apiserver nodes` until there are three ready nodes, and returns what it has printed."""
    process = await start(directory, "nodes", "--kubeconfig", kubeconfig, *flags)
    assert process.stdout is not None
    line = await process.stdout.readline()
    while len(await asyncio.to_thread(ready_nodes, kubeconfig)) < 3:
        pass
    process.terminate()
    assert await process.wait() == 0
    return line.decode()


@pytest.mark.integration
async def test_further_nodes_join_a_running_cluster(tmp_path: Path):
    async with up(tmp_path, "--nodes", "1") as (_, found):
        for _ in range(2):  # a second run continues with the nodes of the first
            assert await run_nodes(tmp_path, found["kubeconfig"], "--count", "2") == "running node-1 to node-2\n"
            assert len(await asyncio.to_thread(ready_nodes, found["kubeconfig"])) == 3
        # As `up --data-dir` does on a new host, where it cannot see that the kubelets have exited.
        assert await run_nodes(tmp_path, found["kubeconfig"], "--first", "0", "--count", "1") == "running node-0\n"


@pytest.mark.integration
async def test_nodes_that_join_have_metrics_or_say_why_not(tmp_path: Path):
    async with (
        up(tmp_path, "--nodes", "0") as (_, found),
        Client(HttpTransport.from_kubeconfig(load_kubeconfig(found["kubeconfig"]))) as client,
    ):
        assert (await client.raw("/apis/metrics.k8s.io"))["preferredVersion"]
    async with kvcluster.AsyncCluster() as store:
        flags = ("--port=0", "--etcd-servers", await store.listen(), "--admin-kubeconfig=admin")
        server = await start(tmp_path, "serve", *flags)
        assert server.stdout is not None
        await server.stdout.readline()
        nodes = await start(tmp_path, "nodes", "--kubeconfig=admin")
        assert nodes.stdout is not None
        printed = [(await nodes.stdout.readline()).decode() for _ in range(2)]
        assert printed[1].startswith("kubectl top and HPAs do not see these nodes")
        for process in (nodes, server):
            process.terminate()
            await process.wait()


@pytest.mark.integration
async def test_processes_that_start_together_run_different_nodes(tmp_path: Path):
    async with up(tmp_path, "--nodes", "1") as (_, found):
        flags = ("nodes", "--kubeconfig", found["kubeconfig"], "--count", "2")
        processes = [await start(tmp_path, *flags) for _ in range(2)]
        lines = [await process.stdout.readline() for process in processes if process.stdout is not None]
        for process in processes:
            process.terminate()
            assert await process.wait() == 0
    assert sorted(lines) == [f"running node-{first} to node-{first + 1}\n".encode() for first in (1, 3)]


def modes_of_files_with(text: str, directory: Path) -> dict[str, int]:
    files = [path for path in directory.rglob("*") if path.is_file() and text in path.read_text()]
    return {path.name: path.stat().st_mode & 0o777 for path in files}


CRASHING = """
apiVersion: v1
kind: Pod
metadata: {name: crashing}
spec: {containers: [{name: main, image: "web:1", command: [sh, -c, exit 1]}]}
"""


async def test_a_cluster_can_run_in_the_background(tmp_path: Path):
    code, out, err = await run(tmp_path, "up", "--detach", "--json", "--nodes", "1", "--test-api")
    assert code == 0, err
    try:
        found = json.loads(out)
        secret = found["test_url"].rpartition("/")[2]  # the URL grants control of the cluster
        assert modes_of_files_with(secret, tmp_path) == {"ready.json": 0o600}
        assert json.loads((await run(tmp_path, "status", "--json"))[1]) == {"ready": True, **found}
        async with Client(HttpTransport.from_kubeconfig(load_kubeconfig(found["kubeconfig"]))) as client:
            objects = ObjectCommands(client)
            await objects.apply(CRASHING)
            await objects.wait("pod/crashing", lambda pod: pod_status(pod) == "CrashLoopBackOff")
        code, out, _ = await run(tmp_path, "status")
        assert code == 0 and "node-0" in out and f"export KUBECONFIG={found['kubeconfig']}" in out
        assert re.search(r"default +crashing +CrashLoopBackOff ", out), (
            "kubectl shows this, although the phase is Running"
        )
        code, _, err = await run(tmp_path, "up", "--detach")
        assert code == 1 and "stop it with: apiserver down" in err
    finally:
        assert (await run(tmp_path, "down"))[0] == 0
    code, _, err = await run(tmp_path, "status")
    assert code == 1 and "no cluster is running" in err and "apiserver up --detach" in err


@pytest.mark.integration
async def test_up_shows_what_does_not_work_in_a_cluster_in_the_background(tmp_path: Path, monkeypatch):
    """Here, the `unshare` binary is missing."""
    monkeypatch.setenv("PATH", str(tmp_path))
    code, out, err = await run(tmp_path, "up", "--detach", "--json", "--nodes", "1", "--runtime", "process")
    assert (await run(tmp_path, "down"))[0] == 0
    assert code == 0 and "kubeconfig" in json.loads(out)
    assert "Pods run as plain processes" in err


@pytest.mark.integration
async def test_up_reports_why_a_cluster_in_the_background_did_not_start(tmp_path: Path):
    code, out, err = await run(tmp_path, "up", "--detach", "--members", "2")
    assert (code, out) == (2, "")
    assert "--members 2: the store must have 1 or 3 members" in err
