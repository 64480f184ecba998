"""The JavaScript client @kubernetes/client-node. Its tests are in client_node.test.mjs, which Node.js runs."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.acceptance.clients.conftest import SHIRT
from tests.helpers.processes import require_node
from tests.helpers.waiting import WAIT_S

TESTS = Path(__file__).parent / "client_node.test.mjs"
MODULES = Path(sys.prefix) / "node"
"""Where `make integration` installs the client."""


def run_tests(kubeconfig: str, home: Path, *flags: str) -> None:
    """Runs `node --test` with these flags."""
    node = require_node()
    if not (MODULES / "node_modules" / "@kubernetes" / "client-node").is_dir():
        pytest.skip("@kubernetes/client-node is missing; `make integration` installs it if there is npm")
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(home),
        "KUBECONFIG": kubeconfig,
        "NODE_MODULES_FROM": str(MODULES),
        "SHIRT": json.dumps(SHIRT),
    }
    command = [node, "--test", *flags, str(TESTS)]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=WAIT_S)
    assert done.returncode == 0, done.stdout + done.stderr


def test_client_node(kubeconfig, tmp_path):
    run_tests(kubeconfig, tmp_path)


@pytest.mark.kube(authorization="")
def test_client_node_without_tls(kube, tmp_path):
    """The client connects to http:// servers only if the kubeconfig allows it."""
    assert kube.url.startswith("http://")
    run_tests(str(kube.kubeconfig_path), tmp_path, "--test-name-pattern=objects and patches")
