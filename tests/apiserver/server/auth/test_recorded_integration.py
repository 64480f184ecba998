"""Replays what kube-apiserver did with issuers and webhooks: each recording in testdata/. stage.py has their format."""

import json
import logging
from contextlib import nullcontext
from pathlib import Path

import pytest

from tests.apiserver.server.auth.stage import Stage


def list_servers():
    """Yields each server with its cases. The cases without a server start their own."""
    for path in sorted((Path(__file__).parent / "testdata").glob("*.json")):
        recording = json.loads(path.read_text())
        for name in dict.fromkeys(case.get("server") for case in recording["cases"]):
            cases = [case for case in recording["cases"] if case.get("server") == name]
            yield pytest.param(name and recording["servers"][name], cases, id=f"{path.stem}-{name or 'starts'}")


def agrees(step, seen):
    if "mentions" not in step:
        return seen == step.get("expect")
    has_phrases = "text" in seen and all(phrase in seen["text"] for phrase in step["mentions"])
    return has_phrases and seen | {"text": ""} == step["expect"] | {"text": ""}


@pytest.mark.parametrize(("server", "cases"), [*list_servers()])
async def test_the_server_does_what_kube_apiserver_did(server, cases, tmp_path, caplog):
    caplog.set_level(logging.DEBUG, logger="apiserver")
    differences, tokens = [], ["from-the-server"]
    async with (
        Stage(tmp_path, [case["name"] for case in cases]) as stage,
        stage.serving(server) if server else nullcontext(),
    ):
        for case in cases:
            stage.begin(case["name"])
            for number, step in enumerate(case["steps"], 1):
                seen = await stage.run(step)
                if not agrees(step, seen):
                    differences.append(
                        f"{case['name']}, step {number}:\n  expected {step['expect']}\n  got      {seen}"
                    )
            tokens += [stage.variables["USER"], stage.variables["ADMIN"], *stage.signed.values()]
    assert not differences, "\n".join(differences)
    assert not [token for token in tokens if token in caplog.text]
