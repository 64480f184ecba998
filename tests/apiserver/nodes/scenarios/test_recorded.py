"""A simulated node responds as a real kubelet did (record.py): logs, exec, the ends of a pod, rejections, and pressure."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import pytest

from apiserver import LocalCluster
from tests.apiserver.nodes.scenarios.player import Player, Target
from tests.apiserver.nodes.scenarios.scenarios import EXCLUSIVE_SCENARIOS, RECORDING, SCENARIOS
from tests.helpers.repetitions import integration_after

# docs/simulated-pods.md names these two differences.
WORDS_OF_CONTAINERD = (
    r"failed to (create containerd task|exec in container).*?failed: (unable to start container process: )?(?=exec:|args)"
    r'|: unknown(?=")'
)
"""What containerd and runc write around the reason why a program cannot start."""
UNKNOWN_PROGRAM = "running: exec?stdout=true&stderr=true nosuch"
"""A simulated node does not know the programs of an image, so it rejects the request and invents no result."""
ERROR_OF_RUNC = (
    "rpc error: code = Unknown desc = failed to create containerd task: failed to create shim task: OCI runtime create failed: "
    "runc create failed: unable to start container process: error during container init: "
    "write /proc/sys/net/ipv4/tcp_syncookies: invalid argument"
)

RECORDED: dict[str, dict[str, Any]] = json.loads(re.sub(WORDS_OF_CONTAINERD, "", RECORDING.read_text()))["scenarios"]


@contextmanager
def stress(kube: LocalCluster, name: str) -> Iterator[None]:
    """Does with faults and rules what stress.sh does to a real node."""
    rules = {
        "eviction": kube.pods().evict,
        "pull": kube.pods(container="main").hold,
        "mount": partial(kube.pods().hold, "FailedMount", "hostPath type check failed: /absent is not a directory"),
        "sandbox": partial(kube.pods().hold, "FailedCreatePodSandBox", ERROR_OF_RUNC),
    }
    if name in rules:
        with rules[name]():
            yield
    else:
        kube.node("node-0").pressure("ephemeral-storage" if name == "disk" else name)
        try:
            yield
        finally:
            kube.node("node-0").recover()


@pytest.fixture(scope="module")
def target() -> Iterator[Target]:
    # A scenario runs an unknown program, whose rejection is a documented difference from the recording.
    with LocalCluster(nodes=1, time="manual", delays="realistic", version="1.34", strict_simulation=False) as kube:
        (node,) = kube.list("nodes")
        target = Target(kube.url, node["metadata"]["name"], kube.advance, stress=partial(stress, kube))
        Player(target, "setup").patch_node({"status": {"allocatable": {"pods": "8"}}}, "/status")  # quickly filled
        yield target


@pytest.mark.parametrize("name", integration_after(6, SCENARIOS | EXCLUSIVE_SCENARIOS))
def test_a_simulated_node_responds_as_recorded(target: Target, name: str):
    player = Player(target, name)
    try:
        (SCENARIOS | EXCLUSIVE_SCENARIOS)[name](player)
    finally:
        player.clean_up()
    expected = dict(RECORDED[name])
    if expected.pop(UNKNOWN_PROGRAM, None):
        assert player.observations.pop(UNKNOWN_PROGRAM).startswith("400 a simulated pod cannot run this command")
    assert player.observations == expected
