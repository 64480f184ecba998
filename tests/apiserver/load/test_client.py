"""`apiserver load`: what it reports about clients whose behavior is known (site_client.py)."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import yaml

from apiserver import ClientLoad, assert_sustained, run_client_load, sweep_client_load
from apiserver.load.client import format_client_report
from apiserver.load.client.copies import Copies, Turn
from apiserver.load.client.results import OUR_SIDE, SKIPPED, UNREAD
from apiserver.load.client.samples import ANNOTATION
from apiserver.load.client.settings import parse_change
from apiserver.load.client.watches import WatchFollower
from apiserver.testing.local_backend import LocalBackend
from kvcluster.bench import CpuQuota, LoadError, PlanError, Sweep
from kvcluster.bench.report import read_runs
from tests.apiserver.load.recordings import CLIENT, CRD, EXAMPLES, SITE, SUBJECTS, build_load
from tests.apiserver.testing.installations import installation
from tests.apiserver.testing.operator_pods import namespaces as namespaces

needs_linux = pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells what another process has read")

SITES = "example.com/v1/sites"
INSTALLATION = """
{apiVersion: v1, kind: ServiceAccount, metadata: {name: operator, namespace: default}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: operator}
rules: [{apiGroups: [example.com], resources: [sites, sites/status], verbs: [list, watch, patch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: operator}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: operator}
subjects: [{kind: ServiceAccount, name: operator, namespace: default}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: operator, namespace: default}
spec:
  selector: {matchLabels: {app: operator}}
  template:
    metadata: {labels: {app: operator}}
    spec: {serviceAccountName: operator, containers: [{name: manager, image: operator}]}
"""


# ---- the objects ----


@pytest.mark.parametrize("change", ["", "spec.servers=1,2"])
async def test_a_change_keeps_what_the_client_writes_at_the_same_time(change: str) -> None:
    async with LocalBackend(nodes=0, controllers=None, scheduler=None, apply=[CRD]) as cluster:
        copies = Copies(cluster, SITE, 3, parse_change(build_load("reads", change=change)))
        await copies.admit()
        await copies.create()
        client = cluster.client()
        for number in range(10):
            patch = {"status": {f"field{number}": number}}
            write = asyncio.create_task(client.patch(SITES, "blog-000001", patch, "default", subresource="status"))
            for _ in range(number):  # the change comes at each stage of the client's write
                await asyncio.sleep(0)
            await copies.change([Turn(1)])
            await write
        await client.delete(SITES, "blog-000002", "default")
        await copies.change([Turn(2)])
        sites, _ = await client.list_all(SITES)

    assert len({site["metadata"]["uid"] for site in sites}) == 3
    assert sites[1]["status"] == {f"field{number}": number for number in range(10)}
    assert sites[1]["metadata"]["generation"] == 11
    assert sites[1]["spec"].get("servers") == (2 if change else None)


async def test_the_copies_of_a_pod_have_its_defaults_and_its_status() -> None:
    sample = yaml.safe_load((EXAMPLES / "load/clients/pod.yaml").read_text())
    sample["metadata"] |= {"namespace": "shop", "uid": "from-a-real-cluster", "resourceVersion": "7"}
    async with LocalBackend(nodes=0, controllers=None, scheduler=None) as cluster:
        copies = Copies(cluster, sample, 2, None)
        await copies.admit()
        await copies.create()
        before = await cluster.client().get("pods", "checkout-000001", "shop")
        for _ in range(10):
            [written] = await copies.change([Turn(1)])
        after = await cluster.client().get("pods", "checkout-000001", "shop")

        assert copies.are_selected("", "", {"fieldSelector": "spec.nodeName=node-17"})
        assert not copies.are_selected("default", "", {})
        assert not copies.are_selected("shop", "", {"fieldSelector": "metadata.name=checkout-000000"})

    assert (before["spec"]["dnsPolicy"], before["status"]["phase"]) == ("ClusterFirst", "Running")
    before["metadata"]["annotations"][ANNOTATION] = "10"
    before["metadata"]["resourceVersion"] = str(written.revision)
    assert after == before


@pytest.mark.parametrize("finalizers", [[], ["example.com/cleanup"]])
async def test_churn_replaces_copies_with_new_ones_and_respects_finalizers(finalizers: list[str]) -> None:
    async with LocalBackend(nodes=0, controllers=None, scheduler=None, apply=[CRD]) as cluster:
        copies = Copies(cluster, {**SITE, "metadata": {"name": "blog", "finalizers": finalizers}}, 4, None, churn=0.5)
        await copies.admit()
        await copies.create()
        verbs = [written.change.verb for _ in range(2) for written in await copies.change(copies.take_turns(4))]
        sites, _ = await cluster.client().list_all(SITES)

    assert verbs == ["update", "create", "update", "delete"] * 2
    names = [site["metadata"]["name"][-1] for site in sites if "deletionTimestamp" not in site["metadata"]]
    assert names == ["0", "1", "3", "5"]
    assert len(sites) == (6 if finalizers else 4)


async def test_a_list_before_the_sample_is_admitted_is_served() -> None:
    async with LocalBackend(nodes=0, controllers=None, scheduler=None, apply=[CRD]) as cluster:
        everyone: Any = SimpleNamespace(processes="*")
        cluster.fault_injector.inspector = WatchFollower(everyone, Copies(cluster, SITE, 3, None), lambda: None)
        assert (await cluster.client().list(SITES))["items"] == []


@pytest.mark.pure
async def test_the_store_keeps_a_bounded_history(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("apiserver.load.client.copies.RING_CHANGES", 5)
    async with LocalBackend(nodes=0, controllers=None, scheduler=None, apply=[CRD]) as cluster:
        copies = Copies(cluster, SITE, 30, None)
        await copies.admit()
        await copies.create()
        revisions = [written.revision for written in await copies.change(copies.take_turns(30))]
        await cluster.api_server.registry.catch_up()
        await copies.compact()
        assert await copies.cache.store.is_compacted(revisions[0])
        assert not await copies.cache.store.is_compacted(revisions[-10])


# ---- bad input ----


@pytest.mark.parametrize(
    ("settings", "sentence"),
    [
        ({"sample": {**SITE, "spec": {}}}, "the API server rejects the sample: .*spec.image: Required value"),
        ({"setup": ()}, "the sample is a Site of example.com/v1, which the cluster does not serve; add its CRD"),
        ({"sample": [SITE, SITE]}, "the sample must be one object, but it has 2"),
        ({"sample": {**SITE, "metadata": "blog"}}, "metadata and annotations must be mappings"),
        ({"sample": {**SITE, "metadata": {"annotations": ["a=b"]}}}, "metadata and annotations must be mappings"),
        ({"sample": {"apiVersion": "v1", "kind": "Pod", "spec": ["web"]}}, "spec must be a mapping"),
        ({"change": "spec.servers=1,0"}, "the API server rejects the change of spec.servers to 0: "),
        ({"change": "spec.server=1,2"}, 'to 1: strict decoding error: unknown field "spec.server"'),
        ({"change": "spec.servers=1"}, "must be a field and different values"),
        ({"incidents": ["compact"]}, "must be drop, expire or restart"),
        ({"churn": 20}, "the churn must be a share from 0 to 1"),
        ({"reaction": "condition="}, "must be like status.lastSync"),
        ({"metrics_url": "https://example.com/metrics"}, "must be like http://127.0.0.1:8080/metrics"),
        ({"incidents": ["drop@9"]}, "is outside the run"),
        (
            {
                "sample": {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}},
                "setup": [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a-000001"}}],
            },
            "the setup has the ConfigMap a-000001 already",
        ),
        ({"rate": 0}, "the rate must be above 0"),
    ],
)
async def test_bad_input_gets_one_sentence(settings: dict[str, Any], sentence: str) -> None:
    with pytest.raises(PlanError, match=sentence) as raised:
        await run_client_load(build_load("reads", **settings))
    assert "\n" not in str(raised.value)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("command", "timeout_s", "sentence"),
    [
        (["sleep", "3600"], 0.1, r"^the client did not watch sites within \d+ s: it sent no request"),
        (["sh", "-c", "echo no config; exit 3"], 60, "^the client exited with code 3; its last output is: no config$"),
        ([sys.executable, CLIENT, "polls"], 12, "it has only listed them$"),
    ],
)
async def test_a_client_that_never_watches_gets_one_sentence(
    command: list[str], timeout_s: float, sentence: str
) -> None:
    with pytest.raises(LoadError, match=sentence):
        await run_client_load(replace(build_load("reads"), command=command, timeout_s=timeout_s))


@pytest.mark.integration
async def test_a_client_in_a_pod_that_needs_a_kubeconfig_is_told_the_way_out(namespaces: None, tmp_path: Path) -> None:
    (manifests := tmp_path / "operator.yaml").write_text(yaml.safe_dump_all(installation()))
    command = ["sh", "-c", 'test -s "$KUBECONFIG" && exit 3']
    load = replace(build_load("reads", setup=[CRD, manifests]), command=command)
    with pytest.raises(LoadError, match=r"(?s)exited with code 1.*`--env KUBECONFIG=\{kubeconfig\}`"):
        await run_client_load(load)
    with pytest.raises(LoadError, match="exited with code 3"):
        await run_client_load(replace(load, env={"KUBECONFIG": "{kubeconfig}"}))


async def test_a_stop_while_the_copies_are_stored_starts_no_client() -> None:
    stop = asyncio.Event()
    phases: list[str] = []

    def on_progress(sentence: str) -> None:
        phases.append(sentence.split()[0])
        stop.set()

    with pytest.raises(LoadError, match="stopped by the user"):
        await run_client_load(build_load("reads"), on_progress=on_progress, stop=stop)
    assert phases == ["Storing"]


# ---- clients ----


@pytest.mark.integration
@needs_linux
def test_an_operator_in_its_pod_reacts_and_survives_both_incidents(tmp_path: Path) -> None:
    (tmp_path / "setup.yaml").write_text(f"{json.dumps(CRD)}\n---{INSTALLATION}")
    (tmp_path / "site.yaml").write_text(json.dumps(SITE))
    flags = "--setup setup.yaml --sample site.yaml --objects 20 --rate 20 --duration 1 --json result.json"
    incidents = ["--incident", "drop@0.1", "--incident", "expire@0.6"]
    command = [sys.executable, "-m", "apiserver", "load", *flags.split(), *incidents, "--fail-if", "errors > 0"]
    client = [sys.executable, CLIENT, "writes"]
    done = subprocess.run([*command, "--", *client], cwd=tmp_path, capture_output=True, text=True, check=False)

    [result] = read_runs(tmp_path / "result.json")
    assert set(result.stated_doubts) <= {OUR_SIDE}  # as on a busy host
    assert done.returncode == 0, done.stderr
    content = json.loads((tmp_path / "result.json").read_text())
    assert content["outcome"] == "passed"
    assert content["claims"][-1]["statement"] == "errors > 0 is false"
    assert "read an event from its socket" in done.stdout
    assert (result.operations, result.errors, result.series["reactions"].operations) == (20, 0, 20)
    assert (result.metrics["relists"], result.metrics["unanswered"]) == (1, 0)
    assert result.metrics["resumes"] >= 1
    assert result.metrics["requests_per_change"] > 1
    assert {"sync_ms", "catch_up_ms", "kb_per_object", "cpu_us_per_change"} <= set(result.metrics)


@pytest.mark.integration
@needs_linux
async def test_events_that_only_the_socket_has_accepted_are_not_read() -> None:
    result = await run_client_load(build_load("stuck", timeout_s=4))
    assert (result.operations, result.error_messages) == (0, {UNREAD: 20})
    assert "FAILED for 20 of 20 changes" in format_client_report(result)
    with pytest.raises(AssertionError, match=UNREAD):
        assert_sustained(result)


@pytest.mark.integration
@needs_linux
async def test_the_metrics_of_a_work_queue_are_read_again_after_a_restart() -> None:
    load = replace(SUBJECTS["waits-with-metrics"], rate=10, duration_s=1, incidents=["restart@0"])
    result = await run_client_load(load)
    assert (result.operations, result.errors, result.metrics["relists"]) == (10, 0, 1)
    assert result.metrics["terminated"] == 0
    assert not [note for note in result.notes if "could not be read" in note]


@pytest.mark.integration
async def test_a_restart_that_fails_is_an_error(tmp_path: Path) -> None:
    launcher = tmp_path / "launcher"
    launcher.write_text('#!/bin/sh\nrm "$0"\nexec "$@"\n')  # it can only be started once
    launcher.chmod(0o700)
    load = build_load("reads", incidents=["restart@0"])
    with pytest.raises(LoadError, match="the restart failed: .*there is no executable .*launcher"):
        await run_client_load(replace(load, command=[launcher, *load.command]))


@pytest.mark.integration
async def test_a_change_outside_the_selector_of_the_client_is_not_missed() -> None:
    result = await run_client_load(SUBJECTS["marks"])
    assert (result.operations, result.errors, result.metrics["unselected"]) == (0, 0, result.metrics["changes"])


@pytest.mark.integration
async def test_a_client_that_does_not_list_after_a_410_has_skipped_changes() -> None:
    result = await run_client_load(build_load("skips", incidents=["expire@0.1"]))
    assert list(result.error_messages) == [SKIPPED]
    assert result.operations + result.errors == result.metrics["changes"]


@pytest.mark.integration
async def test_a_client_that_exits_interrupts_the_run(tmp_path: Path) -> None:
    result = await run_client_load(build_load("exits", duration_s=60, log=tmp_path / "log"))
    assert result.interrupted == "the client exited with code 1; its last output is: the first event is too much"
    assert (tmp_path / "log").read_text() == "the first event is too much\n"


@pytest.mark.integration
async def test_the_report_names_a_cpu_quota_that_throttled_the_run(monkeypatch: pytest.MonkeyPatch) -> None:
    quota = CpuQuota(cores=0.5, throttled_periods=3)
    monkeypatch.setattr("kvcluster.bench.host.cpu_quota.QuotaMeter.read", lambda meter: [quota])
    report = format_client_report(await run_client_load(build_load("reads", duration_s=0.1)))
    assert "CPU quota: 0.5 cores" in report and "a CPU quota throttled the run" in report


@pytest.mark.integration
async def test_a_sweep_that_reaches_the_limit_of_the_fake_cluster_is_inconclusive() -> None:
    load = build_load("reads", objects=200, rate=1_000_000_000, duration_s=0.1)
    curve = await sweep_client_load(load, Sweep(max_steps=2))
    assert [(step.verdict, step.reasons[0]) for step in curve.steps] == [("inconclusive", OUR_SIDE)] * 2
    assert curve.knee is None


@pytest.mark.integration
async def test_the_webhooks_of_the_client_admit_the_sample() -> None:
    operator = EXAMPLES / "website_operator"
    load = ClientLoad(
        command=[sys.executable, operator / "manager.py"], setup=operator / "config/default",
        sample=operator / "config/samples/website.yaml", objects=3, rate=3, duration_s=1,
    )  # fmt: skip
    result = await run_client_load(load)
    assert (result.operations, result.errors, result.metrics["unanswered"]) == (3, 0, 0)
