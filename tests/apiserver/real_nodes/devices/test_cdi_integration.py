"""CDI specs: the container edits for a device, and the errors for unresolvable devices."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from apiserver.nodes.runtime import DeviceNode, Mount
from apiserver.real_nodes.devices.cdi import CdiError, find_edits

GPUS = """
cdiVersion: 0.6.0
kind: example.com/gpu
containerEdits: {env: [LIBRARY=/gpu]}
devices:
- name: gpu-0
  containerEdits:
    env: [GPU=0]
    additionalGids: [44]
    deviceNodes: [{path: /dev/gpu0, hostPath: /dev/null, permissions: r}]
- name: gpu-1
  containerEdits:
    mounts: [{hostPath: /opt/gpu, containerPath: /gpu, options: [ro, bind]}]
"""


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    (tmp_path / "gpus.yaml").write_text(GPUS)
    return tmp_path


def test_a_device_brings_its_own_edits_and_those_of_its_file(directory: Path):
    edits = find_edits(directory, ["example.com/gpu=gpu-0", "example.com/gpu=gpu-1", "example.com/gpu=gpu-0"])
    assert edits.env == [("LIBRARY", "/gpu"), ("GPU", "0")]
    assert edits.devices == [DeviceNode("/dev/null", "/dev/gpu0", "r")]
    assert edits.groups == [44]
    assert edits.mounts == [Mount("/opt/gpu", "/gpu", read_only=True)]


def test_invalid_files_do_not_affect_others(directory: Path):
    for name, text in {"a.json": "{", "b.yaml": "kind: 5", "c.json": "[]", "d.txt": "", "e.yaml": "a\n---\nb"}.items():
        (directory / name).write_text(text)
    os.mkfifo(directory / "pipe.json")
    assert find_edits(directory, ["example.com/gpu=gpu-0"]).devices


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        ({}, "other.json: kind is missing or has the wrong type"),
        ({"kind": "nic"}, "kind 'nic' is invalid"),
        ({"kind": "example.com/nic", "devices": []}, "cdiVersion is missing"),
        ({"kind": "example.com/nic", "containerEdits": {"env": ["A"]}}, "the variable 'A' has no value"),
        ({"kind": "example.com/nic", "containerEdits": {"deviceNodes": [{"path": "/a", "hostPath": 5}]}}, "hostPath"),
    ],
)
def test_the_error_for_an_unknown_device_names_invalid_files(directory: Path, spec, why):
    (directory / "other.json").write_text(json.dumps(spec))
    with pytest.raises(CdiError, match="unresolvable CDI devices example.com/nic=0") as error:
        find_edits(directory, ["example.com/nic=0"])
    assert why in str(error.value)


def test_the_error_for_an_unknown_device_has_a_limited_length(directory: Path):
    for number in range(1000):
        (directory / f"{number}.json").write_text("{")
    with pytest.raises(CdiError) as error:
        find_edits(directory, ["example.com/nic=0"])
    assert len(str(error.value)) < 5000


def test_a_device_in_two_files_is_rejected(directory: Path):
    (directory / "more.yaml").write_text(GPUS)
    with pytest.raises(CdiError, match=r"it is described in gpus.yaml and more.yaml"):
        find_edits(directory, ["example.com/gpu=gpu-0"])


def test_a_device_that_needs_more_than_a_node_can_do_is_rejected(directory: Path):
    (directory / "gpus.yaml").write_text(
        GPUS.replace("env: [GPU=0]", "netDevices: [{hostInterfaceName: eth1, name: rdma}]")
    )
    with pytest.raises(CdiError, match="this node does not support netDevices of CDI devices"):
        find_edits(directory, ["example.com/gpu=gpu-0"])
