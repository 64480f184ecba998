"""Simulating the scheduler without a cluster, in Python and with `apiserver scheduler simulate`."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from click.testing import CliRunner

from apiserver.cli.app import app
from apiserver.scheduler import PodInfo, Simulation, simulate
from tests.helpers import builders


def node_manifest(name: str, cpu: str) -> dict[str, Any]:
    return builders.node(name, status={"allocatable": {"cpu": cpu, "memory": "8Gi", "pods": "9"}})


def pod_manifest(name: str, cpu: str = "1", **spec: Any) -> dict[str, Any]:
    return builders.pod(name, namespace=None, **{"containers": builders.requesting(cpu=cpu), **spec})


def test_each_placement_has_a_reason():
    nodes = [node_manifest("small", "2"), node_manifest("large", "8")]
    pods = [
        pod_manifest("a"),
        pod_manifest("b", "4"),
        pod_manifest("c", nodeName="small"),
        pod_manifest("d", schedulingGates=[{"name": "later"}]),
    ]
    placements = {each.pod: (each.node, each.why) for each in simulate(nodes, pods)}
    assert placements["default/a"][0] == "large"
    assert placements["default/a"][1].startswith("better than small: NodeResourcesFit +")
    assert placements["default/b"] == ("large", "the only node that fits; NodeResourcesFit rejected small")
    assert placements["default/d"] == ("", "blocked by scheduling gates")
    assert "default/c" not in placements, "a pod that has a node was placed again"


def test_a_limit_without_a_request_is_also_the_request():
    gpus = {"containers": [{"name": "c", "resources": {"limits": {"nvidia.com/gpu": 2}}}]}
    (placement,) = simulate([node_manifest("small", "2")], [pod_manifest("train", **gpus)])
    assert placement.node == "" and "1 Insufficient nvidia.com/gpu" in placement.why


def test_victims_are_placed_again():
    simulation = Simulation(
        [node_manifest("one", "2"), node_manifest("m", "1")],
        [pod_manifest("low", nodeName="one"), pod_manifest("high", "2", priority=5)],
    )
    found = [(each.pod, each.node, each.why) for each in simulation.run()]
    assert found == [
        ("default/high", "one", "preempted default/low"),
        ("default/low", "m", "the only node that fits; NodeResourcesFit rejected one"),
    ]


def test_again_also_places_pods_that_have_a_node():
    full = [pod_manifest(name, nodeName="one") for name in ("a", "b")]
    assert simulate([node_manifest("one", "4"), node_manifest("m", "4")], full) == []
    simulation = Simulation([node_manifest("one", "4"), node_manifest("m", "4")], full, reschedule=True)
    assert {each.node for each in simulation.run()} == {"one", "m"}


@pytest.fixture
def dump(tmp_path: Path) -> str:
    """Returns the path of a file with the output of `kubectl get nodes,pods -o yaml`."""
    file = tmp_path / "dump.yaml"
    file.write_text(
        yaml.safe_dump(
            {"kind": "List", "items": [node_manifest("one", "2"), pod_manifest("a"), pod_manifest("b", "3")]}
        )
    )
    return str(file)


def test_the_command_places_bound_pods_only_with_reschedule(tmp_path: Path):
    file = tmp_path / "dump.yaml"
    file.write_text(yaml.safe_dump_all([node_manifest("one", "2"), pod_manifest("a", nodeName="one")]))
    for flags in ([], ["--reschedule"]):
        result = CliRunner().invoke(app, ["scheduler", "simulate", "--nodes", str(file), *flags])
        assert ("default/a" in result.output) == bool(flags)


@pytest.mark.parametrize(
    ("before", "after", "message"),
    [
        (["--scheduler-config", "config.yaml"], [], "--scheduler-config has no effect before simulate"),
        ([], ["--scheduler-config="], "must not be empty"),
    ],
)
def test_the_command_ignores_no_flag(dump: str, before: list[str], after: list[str], message: str):
    result = CliRunner().invoke(app, ["scheduler", *before, "simulate", "--nodes", dump, *after])
    assert result.exit_code == 2 and message in result.output


PLUGIN = """
class Flat:
    name = "Flat"

    def score(self, state, pod, node):
        return 0
"""


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A working directory that is not on `sys.path`, as for the installed command. `python -m` would put it there."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [entry for entry in sys.path if entry not in ("", ".")])
    yield tmp_path
    for name in [name for name in sys.modules if name.startswith("my_")]:
        del sys.modules[name]


@pytest.mark.parametrize("module", ["my_plugin", "my_package.plugin"])
@pytest.mark.parametrize("flag", ["--scheduler-plugin", "--scheduler-config"])
def test_the_command_finds_a_plugin_in_the_working_directory(project: Path, dump: str, module: str, flag: str):
    source = project / f"{module.replace('.', '/')}.py"
    source.parent.mkdir(exist_ok=True)
    source.write_text(PLUGIN)
    config = {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "profiles": [{"plugins": {"multiPoint": {"enabled": [{"name": f"{module}:Flat"}]}}}],
    }
    (project / "config.yaml").write_text(yaml.safe_dump(config))
    value = f"{module}:Flat" if flag == "--scheduler-plugin" else "config.yaml"
    result = CliRunner().invoke(app, ["scheduler", "simulate", "--nodes", dump, flag, value])
    assert "default/a" in result.output


def test_the_command_reports_a_plugin_that_cannot_start(project: Path, dump: str):
    (project / "my_plugin.py").write_text(
        f"{PLUGIN}\n    def start(self, handle):\n        raise OSError('no database')\n"
    )
    result = CliRunner().invoke(app, ["scheduler", "simulate", "--nodes", dump, "--scheduler-plugin", "my_plugin:Flat"])
    assert result.exit_code == 2 and "plugin Flat: OSError: no database" in result.output


def test_an_installed_plugin_does_not_import_from_the_working_directory(project: Path, dump: str):
    installed = project / "site-packages"
    installed.mkdir()
    (installed / "my_plugin.py").write_text(f"import my_dependency\n{PLUGIN}")
    (project / "my_dependency.py").touch()
    sys.path.append(str(installed))
    result = CliRunner().invoke(app, ["scheduler", "simulate", "--nodes", dump, "--scheduler-plugin", "my_plugin:Flat"])
    assert result.exit_code == 2 and "No module named 'my_dependency'" in result.output


def test_the_command_prints_placements_and_the_usage_of_nodes(dump: str):
    result = CliRunner().invoke(app, ["scheduler", "simulate", "--nodes", dump, "--scores"], env={"COLUMNS": "200"})
    assert result.exit_code == 1, "the exit code does not show that b fits nowhere"
    lines = [" ".join(line.split()) for line in result.output.splitlines()]
    assert "default/a one the only node that fits" in lines
    assert any(line.startswith("default/b none 0/1 nodes are available: 1 Insufficient cpu.") for line in lines)
    assert "one ██████████·········· 50% ···················· 0% 1/9" in lines
    assert any(line.startswith("NodeResourcesFit ") for line in lines)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[", "f: line 2: not YAML"),
        ("\n---\nmetadata: {name: n}", "f: line 3: the kind, name and namespace of an object must be strings"),
        ("just text", "f: line 1: this is not a file of Kubernetes objects"),
        ("{metadata: }", "f: line 1: this is not a file of Kubernetes objects"),
        ("{kind: Pod, metadata: {name: p}}", "there is no node in"),
        (
            "{metadata: {name: one}, status: {allocatable: {cpu: lots}}}",
            "node/one is not valid: ValueError: quantities must match",
        ),
    ],
)
def test_the_command_explains_invalid_files(tmp_path: Path, text: str, message: str):
    (tmp_path / "f").write_text(text)
    result = CliRunner().invoke(app, ["scheduler", "simulate", "--nodes", str(tmp_path / "f")])
    assert result.exit_code == 2
    assert message in result.stderr


def test_volumes_are_considered_only_if_claims_are_given():
    volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": "gone"}}]
    nodes, pods = [node_manifest("one", "2")], [pod_manifest("a", volumes=volumes)]
    claim = {"kind": "PersistentVolumeClaim", "metadata": {"name": "other", "namespace": "default"}, "spec": {}}
    assert simulate(nodes, pods)[0].node == "one"
    (placement,) = Simulation(nodes, pods, others=[claim]).run()
    assert placement.why.startswith('0/1 nodes are available: persistentvolumeclaim "gone" not found.')


DEVICES = """
{kind: DeviceClass, apiVersion: resource.k8s.io/v1, metadata: {name: gpu}, spec: {}}
---
kind: ResourceClaimTemplate
apiVersion: resource.k8s.io/v1
metadata: {name: two}
spec: {spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu, count: 2}}]}}}
---
kind: ResourceSlice
apiVersion: resource.k8s.io/v1
metadata: {name: of-n}
spec:
  {driver: d, nodeName: one, pool: {name: one, generation: 1, resourceSliceCount: 1}, devices: [{name: a}, {name: b}, {name: c}]}
"""


def test_it_shows_who_gets_which_device_and_why_another_pod_gets_none():
    wanted = {"resourceClaims": [{"name": "gpus", "resourceClaimTemplateName": "two"}]}
    others = list(yaml.safe_load_all(DEVICES))
    first, second = Simulation(
        [node_manifest("one", "9"), node_manifest("m", "9")],
        [pod_manifest("p", **wanted), pod_manifest("q", **wanted)],
        others=others,
    ).run()
    assert (first.node, first.devices) == ("one", ("one/a", "one/b"))
    assert second.node == ""
    assert "\none: claim default/q-gpus, request gpu: 2 devices needed, 1 of 3 fit; 2 in use" in second.why


def test_pods_placed_again_may_get_other_devices():
    uses = {"resourceClaims": [{"name": "gpus", "resourceClaimName": "two"}], "nodeName": "one"}
    results = [{"driver": "d", "pool": "one", "device": name, "request": "gpu"} for name in ("b", "c")]
    *others, template = sorted(yaml.safe_load_all(DEVICES), key=lambda each: each["kind"] == "ResourceClaimTemplate")
    claim = {**template["spec"], "kind": "ResourceClaim", "apiVersion": "resource.k8s.io/v1"}
    claim |= {
        "metadata": {"name": "two", "namespace": "default", "uid": "1"},
        "status": {"allocation": {"devices": {"results": results}}},
    }
    (placement,) = Simulation(
        [node_manifest("one", "9")], [pod_manifest("p", **uses)], others=[*others, claim], reschedule=True
    ).run()
    assert placement.devices == ("one/a", "one/b")


def test_a_manifest_may_have_an_unquoted_deletion_timestamp():
    """YAML makes it a datetime, which the compiled build must not reject."""
    assert PodInfo(yaml.safe_load("metadata: {name: web, deletionTimestamp: 2026-01-01T00:00:00Z}")).is_terminating
