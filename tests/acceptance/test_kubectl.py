"""kubectl deploys an application, watches its pods, and deletes its namespace.

These tests use a real etcd. test_scripts_integration.py has everything else that kubectl does, on our store.
"""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest
import yaml

from tests.helpers.waiting import WAIT_S

TIMEOUT = f"--timeout={0.95 * WAIT_S:.2f}s"
"""kubectl gives up before its test does, so that its message is shown."""
WEB = str(Path(__file__).resolve().parents[2] / "examples/web.yaml")


def parse_table(table: str) -> list[list[str]]:
    return [line.split() for line in table.splitlines() if line]


def manifest(kind: str, name: str, **fields: object) -> str:
    return yaml.safe_dump({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields})


async def deploy(kubectl) -> None:
    await kubectl("apply", "-f", WEB)
    await kubectl("rollout", "status", "deployment/web", TIMEOUT)


@pytest.mark.integration
async def test_deploying_an_application(kubectl):
    created = await kubectl("apply", "-f", WEB)
    assert created == "deployment.apps/web created\nservice/web created\n"
    output = await kubectl("rollout", "status", "deployment/web", TIMEOUT)
    assert 'deployment "web" successfully rolled out' in output
    again = await kubectl("apply", "-f", WEB)
    assert again == "deployment.apps/web unchanged\nservice/web unchanged\n"

    table = parse_table(await kubectl("get", "pods", "-o", "wide"))
    assert table[0][:5] == ["NAME", "READY", "STATUS", "RESTARTS", "AGE"]
    assert len(table) == 4
    assert all(row[1:3] == ["1/1", "Running"] for row in table[1:])
    assert {row[6] for row in table[1:]} == {"node-0", "node-1", "node-2"}, "each node should run one pod"
    assert parse_table(await kubectl("get", "deployment", "web"))[1][:4] == ["web", "3/3", "3", "3"]
    assert parse_table(await kubectl("get", "rs"))[1][1:4] == ["3", "3", "3"]

    names = await kubectl("get", "pods", "-l", "app=web", "-o", "name")
    assert len(names.splitlines()) == 3
    assert all(line.startswith("pod/web-") for line in names.splitlines())
    assert await kubectl("get", "deploy/web", "-o", "jsonpath={.spec.replicas}") == "3"
    listed = json.loads(await kubectl("get", "pods", "-o", "json"))
    assert [item["status"]["phase"] for item in listed["items"]] == ["Running"] * 3
    service = yaml.safe_load(await kubectl("get", "service", "web", "-o", "yaml"))
    assert service["spec"]["clusterIP"].startswith("10.96.")
    slices = json.loads(await kubectl("get", "endpointslices", "-l", "kubernetes.io/service-name=web", "-o", "json"))
    ready = [endpoint for item in slices["items"] for endpoint in item["endpoints"] if endpoint["conditions"]["ready"]]
    assert len(ready) == 3

    described = await kubectl("describe", "deployment", "web")
    assert "3 desired | 3 updated | 3 total | 3 available | 0 unavailable" in described
    pod = names.splitlines()[0]
    described = await kubectl("describe", pod)
    assert "Successfully assigned default/" in described
    assert "Status:           Running" in described


async def test_watching_pods(kubectl):
    await kubectl("run", "first", "--image=busybox")
    await kubectl("wait", "--for=condition=Ready", "pod/first", TIMEOUT)
    watch = await kubectl.start("get", "pods", "-w", "--output-watch-events")
    try:
        assert watch.stdout is not None
        async with asyncio.timeout(WAIT_S):
            header = await watch.stdout.readline()
            await watch.stdout.readline()  # the pod that exists already: from now on kubectl sees every change
            await deploy(kubectl)
            seen: list[str] = []
            while len({line.split()[1] for line in seen if "Running" in line}) < 3:
                seen.append((await watch.stdout.readline()).decode())
        assert header.split()[:3] == [b"EVENT", b"NAME", b"READY"]
        assert sum(line.startswith("ADDED") for line in seen) == 3
        assert any("Pending" in line for line in seen)
    finally:
        watch.kill()
        await watch.wait()


@pytest.mark.integration
async def test_deleting_a_namespace_deletes_its_objects(kubectl):
    await kubectl("create", "-f", "-", stdin=manifest("Namespace", "team"))
    await kubectl("apply", "-n", "team", "-f", WEB)
    await kubectl("rollout", "status", "-n", "team", "deployment/web", TIMEOUT)
    await kubectl("create", "-n", "team", "-f", "-", stdin=manifest("Secret", "password", stringData={"p": "s3cret"}))
    await kubectl("delete", "namespace", "team", TIMEOUT)
    gone = await kubectl.run("get", "namespace", "team")
    assert 'namespaces "team" not found' in gone.err
    kinds = "all,configmaps,secrets,endpointslices,events,serviceaccounts"
    assert await kubectl("get", kinds, "-n", "team", "-o", "name") == ""
