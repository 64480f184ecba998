"""Fault injection from the command line: `apiserver kill`, `pause` and `start`."""

from __future__ import annotations

import asyncio
from pathlib import Path

import kvcluster
from apiserver.client import Client, HttpTransport, load_kubeconfig
from tests.apiserver.cli.processes import invoke, run, start, strip_waiting_notice

DIALOGUE = """
$ kill scheduler node-0
killed scheduler
killed node-0
$ kill scheduler
apiserver: scheduler is not running
$ start scheduler node-0
started scheduler
started node-0
$ pause controllers
paused controllers
$ start controllers
started controllers
$ kill node-7
apiserver: 'node-7' is not a simulated node; available nodes: node-0
$ kill node-0/gpu-3
killed node-0/gpu-3
$ start node-0/gpu-3
started node-0/gpu-3
$ kill node-0/gpu-8
apiserver: node-0 has no device 'gpu-8'; there are: gpu-0, gpu-1, gpu-2, gpu-3, gpu-4, gpu-5, gpu-6, gpu-7
$ kill node-0/
apiserver: node-0 has no device ''; there are: gpu-0, gpu-1, gpu-2, gpu-3, gpu-4, gpu-5, gpu-6, gpu-7
$ kill m0
killed m0
$ start m0
started m0
"""


def test_components_of_the_local_cluster_are_stopped_and_recovered(tmp_path: Path):
    assert "names one; start one with: apiserver up --detach" in invoke(tmp_path, "kill", "scheduler").stderr
    run(tmp_path, "up", "--detach", "--nodes", "1", "--devices", "h100")
    try:
        outputs = [(line, invoke(tmp_path, *line.split()).output) for line in commands(DIALOGUE)]
        assert "".join(f"$ {line}\n{strip_waiting_notice(output)}" for line, output in outputs) == DIALOGUE.lstrip()
    finally:
        invoke(tmp_path, "down")


async def test_components_of_an_external_cluster_cannot_be_stopped(tmp_path: Path):
    async with kvcluster.AsyncCluster() as store:
        server = await start(
            tmp_path, "serve", "--port=0", "--etcd-servers", await store.listen(), "--admin-kubeconfig=admin"
        )
        try:
            assert server.stdout is not None
            assert (await server.stdout.readline()).startswith(b"serving on ")
            async with Client(HttpTransport.from_kubeconfig(load_kubeconfig(tmp_path / "admin"))) as client:
                while (shown := await client.raw("/kvcluster/members"))["down"]:
                    pass  # the store runs in this process, and does not respond during a garbage collection
            assert [(member["name"], member["role"]) for member in shown["members"]] == [("m0", "leader")]
            assert not shown["canChange"]
            _, _, err = await asyncio.to_thread(run, tmp_path, "kill", "m0", "--kubeconfig=admin")
            assert strip_waiting_notice(err) == (
                "apiserver: m0: `apiserver kill` needs a cluster that `apiserver up` started\n"
            )
        finally:
            server.terminate()
            await server.wait()


def commands(dialogue: str) -> list[str]:
    return [line.removeprefix("$ ") for line in dialogue.splitlines() if line.startswith("$ ")]
