"""The scheduler, the controllers and the nodes work in a version that lacks some of the kinds and fields that they know."""

from __future__ import annotations

import json
import logging
from pathlib import Path

import pytest

from apiserver import LocalCluster
from apiserver.cli.clients import connect
from apiserver.features import RELEASES, KubernetesVersion
from apiserver.server.http import Pipeline, Request, Response
from tests import builders
from tests.apiserver.cli.processes import ROOT, start


@pytest.fixture
def complaints(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """The requests that had an unknown field, or were for a resource that is not served."""
    found: set[str] = set()
    handle = Pipeline.handle

    async def record(pipeline: Pipeline, request: Request) -> Response:
        response = await handle(pipeline, request)
        found.update(f"{request.path}: {warning}" for warning in request.warnings if "unknown field" in warning)
        if response.status == 500 or (response.status == 404 and not request.info.name):
            found.add(f"{request.path}: {response.status}")
        return response

    monkeypatch.setattr(Pipeline, "handle", record)
    return found


@pytest.mark.parametrize(
    "version", ["1.34", *(pytest.param(each, marks=pytest.mark.integration) for each in ("1.35", "1.36"))]
)
def test_components_use_only_what_the_version_has(
    version: KubernetesVersion, complaints: set[str], caplog: pytest.LogCaptureFixture
):
    with LocalCluster(version=version, nodes=1, devices="h100", time="manual") as kube:
        kube.apply(ROOT / "tests/apiserver/cluster/workloads.yaml")
        kube.advance(20)
        # Handles and timers run in the caller's task.
        kube.add_node("added")
        with kube.pods().crash_loop():
            kube.advance(20)
        kube.node("node-0").fail()
        kube.node("node-0").recover()
        kube.advance(60)
        assert {node["status"]["nodeInfo"]["kubeletVersion"] for node in kube.list("nodes")} == {
            f"v{RELEASES[version]}"
        }
    assert complaints == set()
    assert [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING] == []


@pytest.mark.integration
async def test_the_version_reaches_the_nodes_in_another_process(tmp_path: Path):
    process = await start(
        tmp_path, "up", "--kubernetes-version=1.35", "--data-dir=data", "--nodes=1", "--json", "--exit-with-stdin"
    )
    try:
        assert process.stdout is not None
        async with connect(json.loads(await process.stdout.readline())["kubeconfig"]) as client:
            assert (await client.raw("/version"))["minor"] == "35"
            assert (await client.get("nodes", "node-0"))["status"]["nodeInfo"]["kubeletVersion"] == "v1.35.0"
    finally:
        await process.communicate(b"")


async def served_minor(directory: Path, *flags: str) -> str:
    """Starts and stops a cluster with a data directory. Returns its minor version."""
    process = await start(directory, "up", "--data-dir=data", "--nodes=0", "--json", "--exit-with-stdin", *flags)
    try:
        assert process.stdout is not None
        async with connect(json.loads(await process.stdout.readline())["kubeconfig"]) as client:
            return (await client.raw("/version"))["minor"]
    finally:
        await process.communicate(b"")


@pytest.mark.integration
async def test_a_data_directory_keeps_its_version_until_it_is_upgraded(tmp_path: Path):
    assert await served_minor(tmp_path, "--kubernetes-version=1.35") == "35"
    assert await served_minor(tmp_path) == "35"
    assert await served_minor(tmp_path, "--kubernetes-version=1.37") == "37"
    process = await start(tmp_path, "up", "--data-dir=data", "--kubernetes-version=1.35")
    _, errors = await process.communicate()
    assert (process.returncode, b"data has the data of Kubernetes 1.37" in errors) == (2, True)


@pytest.mark.integration
async def test_try_checks_manifests_against_the_version(tmp_path: Path):
    pod = {"apiVersion": "v1", "kind": "Pod", **builders.pod(schedulingGroup={"podGroupName": "g"})}
    (tmp_path / "pod.json").write_text(json.dumps(pod))
    process = await start(tmp_path, "try", "--kubernetes-version=1.34", "pod.json")
    out, _ = await process.communicate()
    assert (process.returncode, b"spec.schedulingGroup" in out) == (1, True)
