"""`apiserver try` creates the objects of a chart in Helm's order."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from apiserver.cli.app import app
from apiserver.client import Object
from tests.apiserver.diagnosis.test_verdicts import CRD, cache
from tests.helpers.builders import config_map, container, deployment, job, service

READS_SETTINGS = {"envFrom": [{"configMapRef": {"name": "settings"}}]}
SETTINGS = config_map("settings")
ACCOUNT = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "web"}}
KEPT = {**SETTINGS, "metadata": {"name": "settings", "annotations": {"helm.sh/resource-policy": "keep"}}}
SUCCEEDED = {"delete_policy": "hook-succeeded"}


def hook(obj: Object, phases: str = "pre-install", **options: str) -> Object:
    annotations = {f"helm.sh/hook-{name.replace('_', '-')}": value for name, value in options.items()}
    return {**obj, "metadata": {**obj["metadata"], "annotations": {"helm.sh/hook": phases, **annotations}}}


def migration(name: str = "migrate", command: str = "true") -> Object:
    built = job(name)
    built["spec"]["template"]["spec"]["containers"] = [container(command=command.split(), **READS_SETTINGS)]
    return built


def web() -> Object:
    built = deployment()
    built["spec"]["template"]["spec"]["containers"] = [container(**READS_SETTINGS)]
    return built


def check(directory: Path, files: dict[str, list[Object]]) -> tuple[int, str]:
    for name, objects in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text("\n---\n".join(map(json.dumps, objects)))
    result = CliRunner().invoke(app, ["try", "--strict", str(directory)], env={"GITHUB_STEP_SUMMARY": None})
    return result.exit_code, result.output


CHARTS = {
    "an ordinary object comes after a pre-install hook": ([SETTINGS, hook(migration())], "job/migrate"),
    "a lower weight comes first": ([hook(migration()), hook(SETTINGS, weight="-1")], ""),
    "weights are numbers": ([hook(migration(), weight="9"), hook(SETTINGS, weight="10")], "job/migrate"),
    "a later name comes later": ([hook(SETTINGS), hook(migration())], "job/migrate"),
    "an earlier name comes first": ([hook(migration("update")), hook(SETTINGS)], ""),
    "a post-install hook finds the chart": ([hook(migration(), "post-install"), SETTINGS], ""),
    "a hook of an upgrade finds the chart": ([hook(migration(), "pre-upgrade,pre-delete"), SETTINGS], ""),
    "a hook of an upgrade is checked": ([hook(migration(), "pre-upgrade")], "job/migrate"),
    "a hook of an upgrade is not installed": ([hook(SETTINGS, "pre-upgrade"), web()], "deployment/web"),
    "a post-delete hook comes after the deletion": (
        [hook(migration(), "pre-delete,post-delete"), SETTINGS],
        "job/migrate",
    ),
    "a post-delete hook finds what is kept": ([hook(migration(), "post-delete"), KEPT], ""),
    "a hook is deleted after an upgrade's phase": (
        [hook(SETTINGS, "pre-upgrade", **SUCCEEDED), hook(migration(), "post-upgrade")],
        "job/migrate",
    ),
    "an upgrade brings back what its hook has replaced": (
        [SETTINGS, hook(SETTINGS, "pre-upgrade", **SUCCEEDED), hook(migration(), "post-upgrade")],
        "",
    ),
    "a hook stays": ([hook(SETTINGS), web()], ""),
    "a hook is deleted after its success": ([hook(SETTINGS, **SUCCEEDED), web()], "deployment/web"),
    "a deleted hook is no duplicate": ([hook(ACCOUNT, "pre-install,pre-upgrade", **SUCCEEDED), ACCOUNT], ""),
    "a hook lasts as long as its phase": ([hook(SETTINGS, **SUCCEEDED), hook(migration("update"), **SUCCEEDED)], ""),
    "a hook may take minutes": ([hook(SETTINGS), hook(migration("update", "sleep 400"))], ""),
    "a hook replaces that of an earlier phase": (
        [SETTINGS, hook(migration(), "post-install"), hook(migration(command="echo"), "post-upgrade")],
        "",
    ),
}


@pytest.mark.parametrize(("objects", "not_ready"), CHARTS.values(), ids=CHARTS)
def test_the_order_of_a_chart(tmp_path: Path, objects: list[Object], not_ready: str):
    code, output = check(tmp_path, {"chart.yaml": objects})
    assert code == (1 if not_ready else 0), output
    assert output.startswith(f"not ready: {not_ready} ") == bool(not_ready), output


@pytest.mark.parametrize(("file", "code"), [("existing.yaml", 0), ("shop/charts/db/templates/settings.yaml", 1)])
def test_a_hook_finds_only_the_objects_of_files_outside_its_chart(tmp_path: Path, file: str, code: int):
    assert check(tmp_path, {file: [SETTINGS], "shop/templates/job.yaml": [hook(migration())]})[0] == code


WAIT = "until pg_isready -h db; do sleep 1; done"
DATABASE = service("db", {"port": 5432}, selector={"app": "web"})


def script(text: str, kind: str = "Job") -> Object:
    built = job("wait")
    spec = built["spec"]["template"]["spec"]
    variables = [{"name": "DB", "value": "db.default.svc"}]
    spec["containers"] = [container(command=["sh", "-c", text], env=variables)]
    return built if kind == "Job" else {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "wait"}, "spec": spec}


@pytest.mark.parametrize(
    ("waiting", "phase"),
    [
        (script(WAIT), "pre-install"),
        (script(WAIT), "post-delete"),
        (script(WAIT, "Pod"), "pre-install"),
        (script("until nc -z $DB 5432; do sleep 2; done; ./migrate"), "pre-install"),
    ],
)
def test_a_hook_waits_in_vain_for_a_service_of_its_chart(tmp_path: Path, waiting: Object, phase: str):
    code, output = check(tmp_path, {"chart.yaml": [DATABASE, deployment(), hook(waiting, phase)]})
    assert code == 1 and output.startswith("not ready: "), output
    assert f"it waits for service/db, which does not exist in the phase {phase}" in output, output


@pytest.mark.parametrize(
    ("text", "phase", "is_unknown"),
    [
        ("sleep 5000", "pre-install", True),
        ("pg_isready -h db; sleep 5000", "pre-install", True),
        ("for i in 1 2 3; do pg_isready -h db && break; sleep 900; done", "pre-install", True),
        ("until pg_isready -h other; do sleep 1; done", "pre-install", True),
        (WAIT, "post-install", False),
    ],
)
def test_other_waits_of_a_hook_are_no_mistakes(tmp_path: Path, text: str, phase: str, is_unknown: bool):
    _, output = check(tmp_path, {"chart.yaml": [DATABASE, deployment(), hook(script(text), phase)]})
    assert "not ready:" not in output and output.startswith("unknown: job/wait ") == is_unknown, output


def test_a_hook_finds_the_namespace_of_its_chart(tmp_path: Path):
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}
    assert check(tmp_path, {"chart.yaml": [hook(config_map("settings", namespace="shop")), namespace]})[0] == 0


@pytest.mark.parametrize(("options", "start"), [({}, "rejected: job/run- "), (SUCCEEDED, "warning: job/run- ")])
def test_a_hook_needs_a_name(tmp_path: Path, options: dict[str, str], start: str):
    unnamed = {**job("run"), "metadata": {"generateName": "run-"}}
    _, output = check(tmp_path, {"chart.yaml": [hook(unnamed, **options)]})
    assert output.startswith(start) and "needs metadata.name" in output, output


NAMESPACE = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}


@pytest.mark.parametrize(
    ("directory", "needed", "obj", "warns"),
    [
        ("templates", CRD, cache(), True),
        ("crds", CRD, cache(), False),
        ("templates", CRD, hook(cache(), "post-install"), False),
        ("templates", NAMESPACE, hook(config_map(namespace="shop")), True),
        ("templates", NAMESPACE, hook(config_map(namespace="shop"), "post-install"), False),
    ],
)
def test_helm_creates_what_is_in_templates_too_late(tmp_path: Path, directory, needed, obj, warns):
    sources = {f"shop/{directory}/needed.yaml": needed, "shop/templates/object.yaml": obj}
    text = "".join(f"---\n# Source: {source}\n{json.dumps(each)}\n" for source, each in sources.items())
    (tmp_path / "chart.yaml").write_text(text)
    assert ("is in templates/" in check(tmp_path, {})[1]) == warns
