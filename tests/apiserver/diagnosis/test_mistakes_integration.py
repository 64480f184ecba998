"""Each ordinary mistake gets the same one-line reason from `try`, `why`, `kube.wait` and the dashboard."""

from __future__ import annotations

import asyncio
import re
from contextlib import aclosing
from pathlib import Path

import pytest
from click.testing import CliRunner

from apiserver import LocalCluster
from apiserver.cli.app import app
from apiserver.cli.manifest_check import SERVER
from apiserver.client import find_kubectl, load_manifests
from apiserver.dashboard.events import stream_events
from apiserver.manifest_check.check import check_manifests
from apiserver.manifest_check.files import Finding, Manifest, read_manifests
from apiserver.testing.access import backend_of, thread_of
from apiserver.testing.local_backend import LocalBackend
from kvcluster.virtual_time.virtual_clock import VirtualClock
from tests.helpers.builders import deployment
from tests.helpers.waiting import WAIT_S

DATA = Path(__file__).parent / "testdata"
EXAMPLES = Path(__file__).parents[3] / "examples"
FILES = (DATA / "mistakes.yaml", DATA / "dangling.yaml")
EXPECTED = [line for file in FILES for line in re.findall(r"^# ((?:\w+: )?\w+/\S+.*: .*)$", file.read_text(), re.M)]
START_S = 1_800_000_100
"""100 s after a run of the CronJobs. At the system time, a run may coincide with the setup and prolong it by seconds.

The check would then end while a pod retries its pull, and shows ErrImagePull instead of ImagePullBackOff.
"""
DETAILS = {
    "deployment/crash": ("CrashLoopBackOff", "exit code 7", 2),
    "deployment/misspelled": ("ImagePullBackOff", 'image "web:no-such-version" not found', 1),
    "deployment/extra -n small": ("FailedCreate", "exceeded quota: team", 0),
    "pod/no-volume": ("FailedMount", 'configmap "optoins" not found', 1),
    "deployment/idle": ("dangling reference", 'runtime class "gvisor" not found', 0),
    "cache/owner": ("ImagePullBackOff", 'image "cache:404" not found', 1),
    "namespace/old": ("Terminating", "secret/token has the finalizers example.com/revoke", 0),
}
"""The reason, the detail and the number of pods in some of the dashboard's rows."""


async def prepare(cluster: LocalBackend, manifests: list[Manifest]) -> None:
    """Creates what manifests cannot express: a taint, earlier revisions, deletions and an owner reference."""
    objects, by_name = cluster.objects, {each.name: each.object for each in manifests}
    await objects.patch("node/node-1", {"spec": {"taints": [{"key": "reserved", "effect": "NoSchedule"}]}})
    await objects.apply([deployment(name, labels={"app": name}) for name in ("paused", "upgraded")])
    names = ("customresourcedefinition/caches.example.com", "configmap/kept", "namespace/old", "secret/token -n old")
    *_, owner = await objects.apply([by_name[name] for name in (*names, "cache/owner")])
    await objects.apply(by_name["pod/of-cache"])
    reference = {"apiVersion": owner["apiVersion"], "kind": "Cache", "name": "owner", "uid": owner["metadata"]["uid"]}
    await objects.patch("pod/of-cache", {"metadata": {"ownerReferences": [reference]}})
    await cluster.client().delete("configmaps", "kept", "default")
    await cluster.client().delete("namespaces", "old")
    await cluster.clock.advance(5)


async def prepare_and_check(cluster: LocalBackend, manifests: list[Manifest]) -> list[Finding]:
    """Runs both in one call. Between two calls, the clock would skip short waits for as long as the host lets it."""
    await prepare(cluster, manifests)
    return await check_manifests(cluster, manifests)


def format_finding(finding: Finding) -> str:
    label = "" if finding.problem == "not ready" else f"{finding.problem}: "
    return f"{label}{finding.manifest.name}: {finding.message}"


def matches(expected: str, line: str) -> bool:
    return re.fullmatch(".*".join(map(re.escape, expected.split("…"))), line) is not None


async def read_dashboard(cluster: LocalBackend) -> list[dict]:
    """Returns the dashboard's rows, as soon as it has read the custom resources."""
    async with asyncio.timeout(WAIT_S), aclosing(stream_events(cluster.client())) as messages:
        async for message in messages:
            rows = message.get("problems", {}).get("rows", [])
            if any(each["name"].startswith("cache/") for row in rows for each in row["objects"]):
                return rows
    raise AssertionError("the stream has ended")


def test_each_mistake_has_the_same_reason_everywhere(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("apiserver.dashboard.problems.MAX_ROWS", 2 * len(EXPECTED))
    monkeypatch.setattr("apiserver.manifest_check.needs.MAX_ADDED_NODES", 0)  # so that `why` sees the pending pods
    manifests = [Manifest(file.name, obj) for file in FILES for obj in load_manifests(file)]
    with LocalCluster(nodes=2, time=VirtualClock("manual", START_S), seed=1, server=SERVER) as kube:
        findings = thread_of(kube).run(prepare_and_check, backend_of(kube), manifests)
        # `try` only warns about what its own nodes lack.
        needy = {finding.manifest.name for finding in findings if finding.message.startswith("it needs ")}
        findings = [finding for finding in findings if finding.manifest.name not in needy]
        lines = kube.why().splitlines()
        rows = thread_of(kube).run(read_dashboard, backend_of(kube))
        for finding in findings:
            reference, _, namespace = finding.manifest.name.partition(" -n ")
            with pytest.raises(TimeoutError, match=re.escape(finding.message)):
                kube.wait(reference, lambda _: False, namespace=namespace or "default", timeout_s=0)
    assert len(EXPECTED) >= 30
    assert [each for each in EXPECTED if not any(matches(each, line) for line in lines)] == []
    assert [line for line in lines if not any(matches(each, line) for each in EXPECTED)] == []
    assert sorted(map(format_finding, findings)) == sorted(
        line for line in lines if line.partition(": ")[0] not in needy
    )
    assert len(needy) == 7
    assert sorted(each["text"] for row in rows for each in row["objects"]) == sorted(lines)
    shown = {each["name"]: (row["reason"], row["detail"], len(row["pods"])) for row in rows for each in row["objects"]}
    assert {name: shown[name] for name in DETAILS} == DETAILS


def test_try_finds_mistakes_that_no_status_shows():
    file = DATA / "silent.yaml"
    expected = re.findall(r"^# ((?:not ready|warning): .*)$", file.read_text(), re.M)
    result = CliRunner().invoke(app, ["try", str(file), "--nodes=1", "--service=default/guard=https://127.0.0.1:1"])
    *lines, _ = re.sub(rf" \({re.escape(str(file))}:\d+\)\n    ", ": ", result.output).splitlines()
    assert len(lines) == len(expected), lines
    assert [each for each in expected if not any(matches(each, line) for line in lines)] == []


@pytest.mark.skipif(not find_kubectl(), reason="kubectl builds the kustomization")
def test_the_examples_get_no_false_warning():
    manifests = read_manifests([EXAMPLES]).manifests  # some YAML files configure other tools, and are not manifests
    with LocalCluster(nodes=1, time="manual", devices="h100", server=SERVER) as kube:
        findings = thread_of(kube).run(check_manifests, backend_of(kube), manifests)
    assert len(manifests) >= 30
    [warning] = [format_finding(finding) for finding in findings if finding.problem == "warning"]
    assert 'secret "webhook-server-cert" not found' in warning  # rightly: the example operator needs cert-manager
