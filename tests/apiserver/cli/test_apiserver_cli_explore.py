"""`apiserver explore`: scenarios in YAML, the formats of the result, the roles, the progress bar and bad input."""

from __future__ import annotations

import asyncio
import io
import json
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from xml.etree import ElementTree

import pytest
import yaml

from apiserver import LocalCluster
from apiserver.cli.explore.formats import FORMATS
from apiserver.client import ResourceName
from apiserver.errors import StatusError
from apiserver.explore.progress import show_progress
from apiserver.explore.rbac import build_roles
from apiserver.explore.results import Exploration, PlannedFault, Point, Run, Step
from apiserver.explore.steps import read_scenario
from apiserver.features import RELEASES
from tests.apiserver.cli.processes import ROOT, start
from tests.builders import config_map, deployment

MIRROR = [sys.executable, "-S", str(ROOT / "tests/apiserver/explore/mirror_operator.py")]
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


async def run(directory: Path, *arguments: str) -> tuple[int | None, str, str]:
    """Returns the exit code, stdout and stderr of the command."""
    write_steps(directory, STEPS)
    process = await start(directory, "explore", "--steps", "steps.yaml", *arguments)
    out, error = await process.communicate()
    return process.returncode, out.decode(), error.decode()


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


@pytest.mark.process
async def test_a_replay_with_every_flag(tmp_path: Path):
    """The operator would retry within the default patience. Until then two Secrets are missing, and one is masked."""
    write_steps(tmp_path, CHECKED_STEPS)
    (tmp_path / "settings.json").write_text(json.dumps(config_map("settings")))
    cluster = ("--setup=settings.json", "--nodes=2", "--controllers=*,-root-ca-certificate-publisher-controller")
    replay = ("--only=500:create:secrets:blog-b:1", "--patience=0.5", "--mask=secret/blog-b", "--jobs=2")
    operator = ("sh", "-c", 'cp "$COPY" kubeconfig.$$; exec "$@"', "sh", *MIRROR)
    process = await start(
        tmp_path, "explore", "--steps=steps.yaml", *cluster, *replay, "--env=COPY={kubeconfig}", "--rbac=role.yaml",
        "--kubernetes-version=1.34", "--output=json", "--", *operator, "slow-retry=60", "port={port}", "suffixes=abc",
    )  # fmt: skip
    out, error = await process.communicate()
    assert (process.returncode, error) == (1, b"")
    [alarm] = json.loads(out)["alarms"]
    assert (alarm["runs"], alarm["differences"]) == (["500:create:secrets:blog-b:1"], ["secret/blog-c is missing"])
    servers = read_servers(tmp_path)
    assert len(servers) >= 2, "the two jobs do not have a cluster each"
    assert yaml.safe_load((tmp_path / "role.yaml").read_text())["rules"] == [
        {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["watch"]},
        {"apiGroups": [""], "resources": ["secrets"], "verbs": ["create", "get"]},
    ]


@pytest.mark.slow
async def test_a_bug_is_found_and_its_fix_is_replayed(tmp_path: Path):
    flags = ("--faults", "kill", "--patience", "15")
    code, out, error = await run(tmp_path, *flags, "--rbac", "role.yaml", "--", *MIRROR, "all-or-nothing")
    assert (code, error) == (1, "")
    assert "secret/blog-b is missing" in out
    assert yaml.safe_load((tmp_path / "role.yaml").read_text())["rules"] == [
        {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["watch"]},
        {"apiGroups": [""], "resources": ["secrets"], "verbs": ["create", "get"]},
    ]
    (replay,) = re.findall(r"Replay: (.*)", out)
    code, out, _ = await run(tmp_path, *flags, *replay.split(), "-o", "json", "--", *MIRROR)
    assert (code, [each["verdict"] for each in json.loads(out)["runs"]]) == (0, ["passed"])


@pytest.mark.process
async def test_an_unknown_kind_of_fault_is_rejected_also_if_the_flag_is_repeated(tmp_path: Path):
    code, out, error = await run(tmp_path, "--faults", "kill,flood", "--faults", "500", "--", "true")
    assert (code, out) == (2, "") and "faults 'flood': expected one or more of" in error


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--setup nowhere -- true", "nowhere"),
        ("--mask site/ -- true", "the mask 'site/' is invalid"),
        ("--env A -- true", "--env: expected NAME=VALUE"),
        ("--rbac nowhere/role.yaml -- true", "expected a file in an existing directory"),
        ("--rbac /proc/role.yaml -- true", "--rbac /proc/role.yaml: "),
        ("--controllers nothing -- true", "nothing"),
        ("-- false", "the operator exited with code 1"),
    ],
)
async def test_bad_input_gets_one_line(tmp_path: Path, arguments: str, message: str):
    code, out, error = await run(tmp_path, *arguments.split())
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


@pytest.mark.parametrize(
    ("steps", "message"),
    [
        ("", "expected a list of steps"),
        ("- [", "while parsing"),
        ("- sleep: 3", "step 1: expected a map with one of the keys apply, create"),
        ("- wait: a/b\n- {wait: a/b, for: Ready}", 'step 2: wait has no key "for": expected until, '),
        ("- delete: blog", "delete: expected TYPE/NAME"),
        ("- wait: blog", "wait: expected TYPE/NAME"),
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


@pytest.fixture
def exploration(kube: LocalCluster) -> Exploration:
    async def operate() -> None:
        async with kube.client() as client:
            for name in "abcdef":
                await client.create("configmaps", config_map(name))

    asyncio.run(operate())
    requests, point = kube.requests.filter(verb="create"), Point("create", "configmaps", "e")
    symptom = ["configmap/e remains"]
    runs = [
        Run(PlannedFault("kill", point), "wrong end state", symptom, requests, ["done\x1b[2J"]),
        Run(PlannedFault("500", point), "recovered late"),
        Run(PlannedFault("429", point), "passed"),
        Run(PlannedFault("down", Step(2, "delete site/blog")), "wrong end state", symptom),
    ]
    return Exploration([], runs, 12.3)


def test_the_report_groups_runs_by_symptom(exploration: Exploration):
    assert re.sub(r"\d\d:\d\d:[\d.]+", "TIME", FORMATS["text"](exploration)) == (
        r"""ALARM 1 of 1: wrong end state
    configmap/e remains

    Fault:  killed after: create configmaps/e
    Replay: --only kill:create:configmaps:e:1

    Requests of the operator:
           TIME  create  configmaps  default/b  201
           TIME  create  configmaps  default/c  201
           TIME  create  configmaps  default/d  201
        >  TIME  create  configmaps  default/e  201
           TIME  create  configmaps  default/f  201

    Last lines of its log:
        done\x1b[2J

    The same symptom in 1 more run:
        down during step 2: delete site/blog  [down:step:2]

Note: recovered late. The operator reached the right state, but only after a delay, such as a retry timer.
    status 500 for: create configmaps/e  [500:create:configmaps:e:1]

4 runs with a fault in 12 s: 1 passed, 2 failed, 1 recovered late; 1 alarm"""
    )


def test_json_and_junit_have_every_run(exploration: Exploration):
    document = json.loads(FORMATS["json"](exploration))
    failed = ["kill:create:configmaps:e:1", "down:step:2"]
    assert document["alarms"] == [
        {"verdict": "wrong end state", "differences": ["configmap/e remains"], "runs": failed}
    ]
    suite = ElementTree.fromstring(FORMATS["junit"](exploration))
    assert [case.get("name") for case in suite] == [each["id"] for each in document["runs"]]
    assert [case.get("name") for case in suite if case.find("failure") is not None] == failed


@pytest.mark.parametrize("is_terminal", [True, False])
def test_only_a_terminal_gets_a_progress_bar(
    exploration: Exploration, monkeypatch: pytest.MonkeyPatch, is_terminal: bool
):
    stream = io.StringIO()
    monkeypatch.setattr(stream, "isatty", lambda: is_terminal)
    monkeypatch.setattr(sys, "stderr", stream)
    monkeypatch.setenv("TERM", "xterm")
    with show_progress() as update:
        update(exploration.runs, 9, 3)
    assert ("4 of 9 runs, 2 failed, 3 waiting for a retry" in stream.getvalue()) == is_terminal
