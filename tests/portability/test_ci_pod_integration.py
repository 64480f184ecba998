"""If the tests run in a pod, no client reaches that pod's own cluster. ci_pod.py imitates the pod, and has the checks."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

UNSHARE = ("unshare", "--map-root-user", "--mount", "--net")


@pytest.mark.parametrize("pod", ["privileged", "user-namespaces", "no-namespaces"])
def test_no_connection_reaches_the_cluster_of_the_pod(pod: str, tmp_path: Path):
    for library in ("kopf", "lightkube", "pykube"):
        pytest.importorskip(library)
    if shutil.which("unshare") is None or subprocess.run([*UNSHARE, "true"], capture_output=True).returncode:
        pytest.skip("the host forbids user namespaces")
    command = [*UNSHARE, sys.executable, "-m", "tests.portability.ci_pod", pod, str(tmp_path)]
    result = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True)
    assert result.returncode == 0, result.stdout + result.stderr
