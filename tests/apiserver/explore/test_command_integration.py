"""`apiserver explore`: scenarios in YAML, the flags, signals and exit codes, the roles and bad input."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
import signal
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
import yaml

from apiserver import LocalCluster
from apiserver.client import ResourceName
from apiserver.errors import StatusError
from apiserver.explore.rbac import build_roles
from apiserver.explore.steps import read_scenario
from apiserver.features import RELEASES
from tests.apiserver.cli.processes import ROOT, start
from tests.apiserver.explore.commands import run_explore
from tests.helpers.builders import config_map, deployment

MIRROR = [sys.executable, "-S", str(ROOT / "tests/apiserver/testing/mirror_operator.py")]
STEPS = """
- apply: {apiVersion: v1, kind: ConfigMap, metadata: {name: blog, labels: {mirror: "yes"}}}
- wait: secret/blog-a
"""


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1) as cluster:
        yield cluster


@pytest.fixture
def kube(running: LocalCluster) -> LocalCluster:
    running.reset()
    return running


def write_steps(directory: Path, text: str) -> Path:
    (directory / "steps.yaml").write_text(text)
    return directory / "steps.yaml"


def run(directory: Path, *arguments: str, steps: str = STEPS) -> tuple[int, str, str]:
    """Returns the exit code, stdout and stderr of the command."""
    write_steps(directory, steps)
    result = run_explore(directory, "--steps", "steps.yaml", *arguments)
    return result.exit_code, result.stdout, result.stderr


CHECKED_STEPS = f"""
- wait: configmap/settings
- wait: node/node-1
  until: {{status: {{nodeInfo: {{kubeletVersion: v{RELEASES["1.34"]}}}}}}}
- {{wait: configmap/kube-root-ca.crt, until: deleted}}
{STEPS}"""
"""Steps that finish only with a ConfigMap from --setup, two nodes of 1.34, and without the controller that publishes the CA."""


def read_servers(directory: Path) -> set[str]:
    """Returns the servers of the kubeconfigs that the operators have copied, each into a file of its own."""
    return {json.loads(file.read_text())["clusters"][0]["cluster"]["server"] for file in directory.glob("kubeconfig.*")}


async def test_a_replay_with_every_flag(tmp_path: Path):
    """The operator would retry within the default patience. Until then two Secrets are missing, and one is masked."""
    write_steps(tmp_path, CHECKED_STEPS)
    (tmp_path / "settings.json").write_text(json.dumps(config_map("settings")))
    cluster = ("--setup=settings.json", "--nodes=2", "--controllers=*,-root-ca-certificate-publisher-controller")
    replay = ("--only=500:create:secrets:blog-b:1", "--patience=0.5", "--mask=secret/blog-b", "--jobs=2")
    operator = ("sh", "-c", 'cp "$COPY" kubeconfig.$$; exec "$@"', "sh", *MIRROR)
    process = await start(
        tmp_path, "explore", "--steps=steps.yaml", *cluster, *replay, "--env=COPY={kubeconfig}", "--rbac=role.yaml",
        "--kubernetes-version=1.34", "--artifacts=kept", "--strict", "--budget=1h", "--shard=1/1", "--skip=kill:*",
        "--output=json", "--", *operator, "slow-retry=60", "port={port}", "suffixes=abc",
    )  # fmt: skip
    out, error = await process.communicate()
    assert process.returncode == 1
    assert re.search(r"1/1 +wrong state +500:create:secrets:blog-b:1 +secret/blog-c is missing", error.decode())
    [alarm] = json.loads(out)["alarms"]
    assert (alarm["runs"], alarm["symptoms"]) == (["500:create:secrets:blog-b:1"], ["secret/blog-c is missing"])
    kept = tmp_path / "kept/exploration-1"
    assert "blog-b" in (kept / "500_create_secrets_blog-b_1/run-1/requests.jsonl").read_text()
    assert list(kept.glob("reference-3/state-*.json"))
    servers = read_servers(tmp_path)
    assert len(servers) >= 2, "the two jobs do not have a cluster each"
    assert yaml.safe_load((tmp_path / "role.yaml").read_text())["rules"] == [
        {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["watch"]},
        {"apiGroups": [""], "resources": ["secrets"], "verbs": ["create", "get"]},
    ]


@pytest.mark.recorded
def test_a_bug_is_found_and_its_fix_is_replayed(tmp_path: Path):
    flags = ("--faults", "kill", "--patience", "2")
    code, out, _ = run(tmp_path, *flags, "--rbac", "role.yaml", "--", *MIRROR, "all-or-nothing")
    assert code == 1
    assert "secret/blog-b is missing" in out
    assert yaml.safe_load((tmp_path / "role.yaml").read_text())["rules"] == [
        {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["watch"]},
        {"apiGroups": [""], "resources": ["secrets"], "verbs": ["create", "get"]},
    ]
    (replay,) = re.findall(r"Replay: (.*)", out)
    code, out, _ = run(tmp_path, *flags, *shlex.split(replay), "-o", "json", "--", *MIRROR)
    assert (code, [each["verdict"] for each in json.loads(out)["runs"]]) == (0, ["passed"])


@pytest.mark.recorded
def test_an_accepted_alarm_does_not_fail_but_an_unused_entry_fails_a_strict_exploration(tmp_path: Path):
    (tmp_path / "accepted.yaml").write_text(
        "- {faults: kill*, symptoms: secret/blog-b is missing, reason: It is known.}"
    )
    flags = ("--faults=kill", "--patience=2", "--accepted=accepted.yaml", "--strict", "--", *MIRROR)
    code, out, _ = run(tmp_path, *flags, "all-or-nothing")
    assert code == 0 and "Accepted: It is known." in out
    code, out, _ = run(tmp_path, *flags)
    assert code == 1 and "accepted.yaml: entry 1 matches no run" in out


@pytest.mark.recorded
def test_the_list_has_the_ids_and_injects_nothing(tmp_path: Path):
    code, out, _ = run(tmp_path, "--list", "--only=kill:*", "--skip=*blog-b*", "--", *MIRROR, "all-or-nothing")
    assert code == 0
    assert out.startswith("kill:create:secrets:blog-a:1  killed after: create secrets/blog-a\n\nLeft out:")


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
async def test_a_signal_ends_with_a_report_of_what_is_known(tmp_path: Path, number: signal.Signals):
    """One run passes, and the other waits for a retry that comes after the test."""
    write_steps(tmp_path, STEPS)
    flags = ("--only=kill:create:secrets:blog-a:1", "--only=500:create:secrets:blog-b:1", "--patience=900")
    flags += ("--nodes=0", "--controllers=")
    process = await start(
        tmp_path, "explore", "--steps=steps.yaml", *flags, "--rbac=role.yaml", "--", *MIRROR, "slow-retry=900"
    )
    assert process.stderr is not None
    async for line in process.stderr:
        if b"kill:create:secrets:blog-a:1" in line:
            process.send_signal(number)
            # `timeout` repeats its SIGTERM. After SIGINT, SIGTERM could be handled first, because pending signals have no order.
            if number == signal.SIGTERM:
                process.terminate()
            break
    out = (await process.communicate())[0].decode()
    assert process.returncode == (-number if number == signal.SIGINT else 128 + number)
    assert re.search(r"create secrets/blog-b: 500|status 500 for: create secrets/blog-b", out), (
        "left out, or unconfirmed"
    )
    assert re.search(r"^INTERRUPTED: .*: 1 passed", out, re.M)
    assert not (tmp_path / "role.yaml").exists()


def test_an_operator_that_exits_is_shown_with_the_reason_above_its_stack_trace(tmp_path: Path):
    code, out, error = run(tmp_path, "--", "sh", "-c", "echo no such setting; seq 29; exit 1")
    assert (code, out) == (2, "")
    assert "the operator exited with code 1" in error and "no such setting" in error


@pytest.mark.recorded
def test_a_failed_reference_is_shown_with_the_requests_and_the_log(tmp_path: Path):
    steps = f"{STEPS}- {{wait: secret/blog-c, timeout_s: 1}}"
    operator = ("sh", "-c", 'echo c is not configured; exec "$@"', "sh", *MIRROR)
    code, _, error = run(tmp_path, "--patience=2", "--", *operator, steps=steps)
    assert code == 2 and "c is not configured" in error
    assert re.search(r"create +secrets +default/blog-b +201", error)


def test_an_unknown_kind_of_fault_is_rejected_also_if_the_flag_is_repeated(tmp_path: Path):
    code, out, error = run(tmp_path, "--faults", "kill,flood", "--faults", "500", "--", "true")
    assert (code, out) == (2, "") and "faults 'flood': expected one or more of" in error


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--setup nowhere -- true", "nowhere"),
        ("--mask site/ -- true", "the mask 'site/' is invalid"),
        ("--env A -- true", "--env: expected NAME=VALUE"),
        ("--rbac nowhere/role.yaml -- true", "expected a file in an existing directory"),
        ("--rbac /proc/role.yaml -- true", "--rbac /proc/role.yaml: "),
        ("--controllers nothing -- true", "nothing"),
        ("--budget 5 -- true", '--budget: "5" is not a duration'),
        ("--shard 0/4 -- true", "--shard 0/4: expected"),
        ("--accepted nowhere.yaml -- true", "nowhere.yaml: No such file"),
        ("--artifacts steps.yaml -- true", "artifacts steps.yaml: "),
        ("--list --output junit -- true", "--list injects no fault"),
    ],
)
def test_bad_input_gets_one_line(tmp_path: Path, arguments: str, message: str):
    code, out, error = run(tmp_path, *arguments.split())
    assert (code, out, error.count("\n")) == (2, "", 1)
    assert message in error


def test_steps_call_the_methods_of_the_cluster(kube: LocalCluster, tmp_path: Path):
    (tmp_path / "web.json").write_text(json.dumps(deployment("web", namespace=None)))
    steps = """
    - create: {apiVersion: v1, kind: Namespace, metadata: {name: shop}}
    - {apply: web.json, namespace: shop}
    - {scale: deployment/web, replicas: 2, namespace: shop}
    - {wait: pods, label_selector: "", count: 2, until: Ready, namespace: shop}
    - {patch: deployment/web, with: {metadata: {labels: {a: b}}}, namespace: shop}
    - wait: deployment/web
      namespace: shop
      until: {metadata: {labels: {a: b, c: null}}, status: {conditions: [{type: Available, status: "True"}]}}
    - {set_status: namespace/shop, with: {conditions: [{type: Checked, status: "True"}]}}
    - {wait: namespace/shop, until: Checked}
    - {delete: deployment/web, wait: false, namespace: shop}
    - {wait: namespace/shop, until: {status: {phase: Gone}}, timeout_s: 0.01}
    """
    with pytest.raises(TimeoutError, match='namespace/shop is not in the state {"status": {"phase": "Gone"}}'):
        read_scenario(write_steps(tmp_path, steps))(kube)
    assert kube.list("deployments") == []


def test_steps_select_objects_by_labels_and_fail_pods(kube: LocalCluster, tmp_path: Path):
    steps = """
    - apply:
        apiVersion: batch/v1
        kind: Job
        metadata: {name: report}
        spec:
          parallelism: 2
          template: {spec: {restartPolicy: Never, containers: [{name: main, image: busybox, command: [sleep, "900"]}]}}
    - {fail: pods, label_selector: job-name=report, count: 2, exit_code: 7}
    - {wait: pods, label_selector: job-name=report, until: Failed}
    - {patch: pods, label_selector: job-name=report, with: {metadata: {labels: {old: "yes"}}}}
    """
    read_scenario(write_steps(tmp_path, steps))(kube)
    failed = kube.list("pods", label_selector="old")
    assert [pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"] for pod in failed] == [7, 7]
    with pytest.raises(TimeoutError):
        read_scenario(write_steps(tmp_path, "- {delete: pods, label_selector: a=typo, timeout_s: 0.01}"))(kube)


@pytest.mark.parametrize(
    ("steps", "message"),
    [
        ("", "expected a list of steps"),
        ("- [", "while parsing"),
        ("- sleep: 3", "step 1: expected a map with one of the keys apply, create"),
        ("- wait: a/b\n- {wait: a/b, for: Ready}", 'step 2: wait has no key "for": expected until, '),
        ("- delete: blog", "delete: expected TYPE/NAME"),
        ("- wait: blog", "wait: expected TYPE/NAME"),
        ("- {delete: pod/a, label_selector: a=b}", "delete: expected with label_selector a resource without a name"),
        ("- {delete: pod/a, count: 2}", 'count needs the key "label_selector"'),
        ("- {delete: pods, label_selector: 'a=('}", "step 1: label_selector: .*unable to parse"),
        ("- {delete: pods, label_selector: ''}", "step 1: label_selector .. is blank"),
        ("- wait: pods\n  label_selector: !canary", "line 2: a string that starts with .!. needs quotes"),
        ("- {fail: pods, label_selector: a=b, count: 0}", "count: expected at least 1"),
        ("- fail: job/a", "fail: expected pod/NAME"),
        ("- {fail: pod/a, exit_code: 0}", "exit_code: expected a number from 1 to 255"),
        ("- scale: a/b", 'scale needs the key "replicas"'),
        ("- {wait: a/b, timeout_s: 3s}", "timeout_s: expected a positive number"),
        ("- apply: nowhere.yaml", "step 1: .*nowhere.yaml"),
        ("- apply: {a: b}", "step 1: .*kind"),
    ],
)
def test_invalid_steps_are_rejected(tmp_path: Path, steps: str, message: str):
    with pytest.raises(ValueError, match=message):
        read_scenario(write_steps(tmp_path, steps))


def test_roles_cover_each_request_in_the_smallest_scope(kube: LocalCluster):
    async def operate() -> None:
        async with kube.client(user_agent="operator") as client:
            await client.apply("configmaps", config_map(), field_manager="operator")
            await client.list_all("pods")
            for resource in ("pods", "secrets", "services"):
                await client.list_all(resource, "default")
            await client.get("namespaces", "default")
            with suppress(StatusError):
                await client.patch(ResourceName("apps", "v1", "deployments"), "web", {}, "shop", subresource="status")

    asyncio.run(operate())
    roles = build_roles(kube.requests.filter(user_agent="operator"))
    found = {
        (role["kind"], role["metadata"].get("namespace")): [[*rule.values()] for rule in role["rules"]]
        for role in roles
    }
    assert found == {
        ("ClusterRole", None): [[[""], ["namespaces"], ["get"]], [[""], ["pods"], ["list"]]],
        ("Role", "default"): [[[""], ["configmaps"], ["create", "patch"]], [[""], ["secrets", "services"], ["list"]]],
        ("Role", "shop"): [[["apps"], ["deployments/status"], ["patch"]]],
    }
