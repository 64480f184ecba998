"""The inputs of `apiserver try`, which are those of `kubectl apply`, and its output formats."""

from __future__ import annotations

import json
from contextlib import chdir
from pathlib import Path
from xml.etree import ElementTree

import pytest
from click.testing import CliRunner

from apiserver.cli.app import app
from tests.apiserver.cli.processes import start
from tests.helpers.processes import find_binary

LIMITS = "Not examined: what containers do (they do not run)."
READY = f"all are accepted and ready. {LIMITS}"
MAP = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: %s}\n"
LISTS = """
apiVersion: v1
kind: ConfigMapList
items: [{metadata: {name: one}}, {apiVersion: v1, kind: ConfigMap, metadata: {name: two}}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: reader, namespace: default}
rules: []
"""


def run(directory: Path, *arguments: str) -> tuple[int, str]:
    """Returns the exit code, and stdout combined with stderr. The command runs in this process."""
    with chdir(directory):
        result = CliRunner().invoke(app, ["try", *arguments], env={"GITHUB_STEP_SUMMARY": None})
    return result.exit_code, result.output


def write(directory: Path, **files: str) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (directory / f"{name}.yaml").write_text(text)


async def test_standard_input_and_several_files_are_tried_together(tmp_path: Path):
    write(tmp_path, a=MAP % "a", lists=LISTS)
    process = await start(tmp_path, "try", "-", "a.yaml", "lists.yaml")
    assert await process.communicate((MAP % "b").encode()) == (f"5 objects: {READY}\n".encode(), b"")
    assert process.returncode == 0

    process = await start(tmp_path, "try", "-")
    assert await process.communicate(b"") == (b"", b"apiserver: standard input: there are no manifests\n")
    assert process.returncode == 2


@pytest.mark.skipif(not find_binary("kubectl"), reason="kubectl is not installed")
def test_kustomizations_are_built_unless_others_include_them(tmp_path: Path):
    write(tmp_path / "base", map="kind: broken", kustomization="resources: [map.yaml]")
    write(tmp_path / "shop", kustomization="{resources: [../base], namePrefix: shop-}")
    write(tmp_path / "more", map=MAP % "c")
    code, out = run(tmp_path, ".")
    assert (code, out.splitlines()[0]) == (1, "unreadable: shop")
    write(tmp_path / "base", map=MAP % "a")
    assert run(tmp_path, ".") == (0, f"2 objects: {READY}\n")
    assert run(tmp_path, "shop") == (0, f"1 object: {READY}\n")


def test_a_file_that_cannot_be_read_does_not_hide_the_others(tmp_path: Path):
    write(tmp_path, broken="a: [", half=f"kind: Pod\n---\n{MAP % 'a'}", rejected=MAP % "A")
    write(tmp_path / "chart", Chart="name: shop", values="replicas: 3")
    code, out = run(tmp_path, ".")
    assert code == 1
    assert [line for line in out.splitlines() if line[0] != " "] == [
        "unreadable: broken.yaml",
        "unreadable: chart",
        "unreadable: half.yaml",
        "rejected: configmap/A (rejected.yaml:1)",
        f"2 objects, 4 problems. {LIMITS}",
    ]
    assert "    document 1 (line 1): needs apiVersion and kind\n" in out
    assert "    this is a Helm chart; try `helm template chart | apiserver try -`\n" in out


def test_the_result_can_be_json_or_a_junit_report(tmp_path: Path):
    write(tmp_path, all=f"{MAP % 'a'}---\n{MAP % 'A'}", broken="a: [")
    code, out = run(tmp_path, ".", "--output", "json")
    result = json.loads(out)
    assert (code, result["objects"]) == (1, 2)
    assert [(each["problem"], each["object"], each["file"], each["line"]) for each in result["findings"]] == [
        ("unreadable", "", "broken.yaml", None),
        ("rejected", "configmap/A", "all.yaml", 5),
    ]
    code, out = run(tmp_path, ".", "--output", "junit")
    suite = ElementTree.fromstring(out)
    assert (code, suite.get("tests"), suite.get("failures")) == (1, "3", "2")
    failed = {case.get("name"): [failure.get("type") for failure in case.iter("failure")] for case in suite}
    assert failed == {"configmap/a": [], "configmap/A": ["rejected"], "broken.yaml": ["unreadable"]}
