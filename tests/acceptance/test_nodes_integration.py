"""The real kubectl runs scripts/nodes/*.txt, whose pods are host processes: logs, exec, cp, attach, debug."""

from __future__ import annotations

import pytest

from apiserver.testing.local_backend import LocalBackend
from tests.acceptance.conftest import Kubectl
from tests.acceptance.player import play_all
from tests.acceptance.script import load_scenarios


@pytest.mark.timeout(900)
async def test_kubectl_works_with_running_containers(tmp_path):
    async with LocalBackend(nodes=1, runtime="process") as cluster:
        kubectl = Kubectl(tmp_path, cluster.url, credentials=cluster.credentials)
        await play_all(kubectl, load_scenarios("nodes"))
