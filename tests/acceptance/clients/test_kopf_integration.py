"""An operator made with kopf, which runs in its own process: it watches a custom resource and uses finalizers."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from tests.acceptance.clients.conftest import SHIRT, shirt
from tests.helpers.waiting import WAIT_S

OPERATOR = Path(__file__).parent / "operator_shirts.py"


@pytest.fixture
def operator(kube, kubeconfig, tmp_path) -> Iterator[None]:
    kube.apply(SHIRT)
    command = [sys.executable, "-m", "kopf", "run", "--standalone", "-n", "default", str(OPERATOR)]
    environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "KUBECONFIG": kubeconfig}
    log = tmp_path / "kopf.log"
    with log.open("wb") as output, subprocess.Popen(command, env=environment, stdout=output, stderr=output) as process:
        yield
        process.kill()
    print(log.read_text())  # pytest shows it if the test fails


def test_an_operator_handles_create_update_and_delete(kube, operator):
    wait = partial(kube.wait, timeout_s=WAIT_S)
    kube.apply(shirt("a", color="red"))
    wait("configmap/a-label", lambda found: found["data"] == {"color": "red"})
    handled = wait("shirt/a", lambda found: found.get("status", {}).get("worn") == 1)
    assert handled["metadata"]["finalizers"]
    kube.apply(shirt("a", color="red", size="L"))
    wait("configmap/a-label", lambda found: found["data"].get("size") == "L")
    kube.delete("shirt/a", timeout_s=WAIT_S)
    wait("configmap/a-label", "deleted")  # by the garbage collector, because kopf.adopt made the shirt its owner
