"""A connection has the same fate for `can_connect`, in a simulated pod, under the rule `run`, and on real nodes."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.apiserver.real_nodes.connections.table import ENFORCERS, FATES, expect
from tests.apiserver.real_nodes.markers import needs_nftables

ROOT = Path(__file__).parents[4]
UNSHARE = ["unshare", "--net", *([] if os.geteuid() == 0 else ["--map-root-user"])]


@pytest.mark.parametrize(
    "enforcer", [pytest.param(each, marks=needs_nftables if each == "real" else ()) for each in ENFORCERS]
)
def test_each_entrance_in_each_state(enforcer):
    if shutil.which("unshare") is None or subprocess.run([*UNSHARE, "true"], capture_output=True).returncode:
        pytest.skip("the host forbids user namespaces")
    command = [*UNSHARE, sys.executable, "-m", "tests.apiserver.real_nodes.connections.walk", enforcer]
    observed = json.loads(subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout)
    for state in FATES:
        assert observed[state] == expect(enforcer, state), state
