"""A simulated node responds as a real kubelet did (record.py): statuses, events, logs and exec."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import pytest

from apiserver import LocalCluster
from tests.apiserver.nodes.differences import assert_same
from tests.apiserver.nodes.scenarios.fields import FIELD_SCENARIOS
from tests.apiserver.nodes.scenarios.player import Player, Target
from tests.apiserver.nodes.scenarios.scenarios import EXCLUSIVE_SCENARIOS, RECORDING, SCENARIOS
from tests.helpers.repetitions import integration_after

UNKNOWN_COMMANDS = {
    "commands": ["nosuch"],
    "service-links": ["echo $DB_SERVICE_PORT"],
    "no-service-links": ["echo $DB_SERVICE_PORT"],
    "hostname": ["hostname -f"],
    "host-network": ["hostname", "echo $HOSTNAME"],
    "host-aliases": ["tail -n 2 /etc/hosts"],
    "dns-config": ["/etc/resolv.conf"],
    "user": ["id -g"],
    "mounts": ["/tmp/color"],
}
"""The ends of the commands whose output a simulated node does not know. It rejects them, and invents no result."""
DIFFERENT = {
    "read-only-root": "a write to an unknown file succeeds, and that is recorded as an assumption",
    "unknown-runtime-handler": "which handlers a node's runtime has is unknown, so it has them all",
    "too-many-nameservers": "a simulated pod has no resolver, so there is no event about its limits",
}
"""The scenarios in which a simulated node does something else. docs/limits.md and simulated-pods.md name them."""
ERROR_OF_RUNC = (
    "rpc error: code = Unknown desc = failed to create containerd task: failed to create shim task: OCI runtime create failed: "
    "runc create failed: unable to start container process: error during container init: "
    "write /proc/sys/net/ipv4/tcp_syncookies: invalid argument"
)

ALL_SCENARIOS = SCENARIOS | FIELD_SCENARIOS | EXCLUSIVE_SCENARIOS
RECORDED: dict[str, dict[str, Any]] = json.loads(RECORDING.read_text())["scenarios"]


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


def replay(target: Target, name: str) -> None:
    player = Player(target, name)
    try:
        ALL_SCENARIOS[name](player)
    finally:
        player.clean_up()
    expected = dict(RECORDED[name])
    for command in UNKNOWN_COMMANDS.get(name, ()):
        (label,) = [label for label in expected if ": exec?" in label and label.endswith(f" {command}")]
        del expected[label]
        assert player.observations.pop(label).startswith("400 a simulated pod cannot run this command")
    assert_same({name: expected}, {name: player.observations})


@pytest.mark.parametrize("name", integration_after(6, [name for name in ALL_SCENARIOS if name not in DIFFERENT]))
def test_a_simulated_node_responds_as_recorded(target: Target, name: str):
    replay(target, name)


@pytest.mark.integration
@pytest.mark.parametrize("name", DIFFERENT)
def test_a_listed_difference_still_exists(target: Target, name: str):
    with pytest.raises((AssertionError, TimeoutError), match=r"kubelet: |waited in vain"):
        replay(target, name)
