"""pyright, which many editors run, sees other types of objects than mypy (decision 0062). typing_mistakes.py covers mypy."""

from __future__ import annotations

import importlib.resources
import json
import subprocess
import sys
from pathlib import Path

from tests.helpers.processes import require_node

ROOT = Path(__file__).resolve().parents[2]

USER_CODE = """\
from typing import Any, assert_type

from apiserver.client import Client, InformerFactory
from apiserver.controllers import Controller, ObjectController
from apiserver.objects import api
from apiserver.scheduler import NodeInfo, PodInfo

class Rotator(ObjectController[api.Secret]):
    async def reconcile_object(self, key: str, secret: api.Secret) -> None:
        assert_type(secret["metadata"]["name"], str)

class Sweeper(Controller):
    async def reconcile(self, name: str) -> None: ...

def name_of(obj: api.PartialObjectMetadata) -> str:
    return obj["metadata"]["name"]

def read_in_a_plugin(pod: PodInfo, node: NodeInfo) -> dict[str, Any]:
    assert_type(pod.pod["metadata"]["name"], str)
    assert_type(pod.pod["metadata"]["namespace"], str)
    assert_type(pod.pod["metadata"]["uid"], str)
    assert_type(pod.pod["spec"]["containers"][0]["name"], str)
    assert_type(pod.spec["containers"][0]["resources"].get("requests"), dict[str, str] | None)
    assert_type(node.node["status"], api.NodeStatus)
    name_of(pod.pod)
    name_of(node.node)

    pod.pod["stauts"]  # reportGeneralTypeIssues
    pod.pod["metadata"]["nmae"]  # reportGeneralTypeIssues
    pod.spec["volumes"]  # reportTypedDictNotRequiredAccess
    return dict(pod.pod)

async def read_with_a_client(client: Client, informers: InformerFactory) -> None:
    await client.create(api.PODS, {"metadata": {"generateName": "web-"}})
    pod = await client.get(api.PODS, "web")
    assert_type(pod["metadata"]["name"], str)
    deployments, _ = await client.list_all(api.DEPLOYMENTS)
    assert_type(deployments[0]["spec"]["template"]["spec"]["containers"], list[api.Container])
    assert_type(informers.informer(api.CONFIG_MAPS).list()[0]["metadata"]["resourceVersion"], str)

    pod["stauts"]  # reportGeneralTypeIssues
"""
"""A line with a comment must violate the rule that the comment names, and all other lines must be accepted."""


def test_stored_objects_can_be_indexed_and_an_override_can_rename_its_arguments(tmp_path: Path):
    (tmp_path / "user.py").write_text(USER_CODE)
    (tmp_path / "pyrightconfig.json").write_text(
        json.dumps({"typeCheckingMode": "standard", "extraPaths": [str(ROOT)]})
    )
    # The package's own command would run it with the older Node.js that comes with the package.
    script = importlib.resources.files("basedpyright") / "index.js"
    command = [require_node(), str(script), "--outputjson", "--pythonpath", sys.executable]
    done = subprocess.run(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True)

    lines = USER_CODE.splitlines()
    errors = []
    for diagnostic in json.loads(done.stdout)["generalDiagnostics"]:
        if diagnostic["severity"] == "error":
            errors.append((lines[diagnostic["range"]["start"]["line"]], diagnostic.get("rule")))
    assert errors == [(line, line.partition("# ")[2]) for line in lines if "# " in line]
