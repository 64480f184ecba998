"""Taints of a device: its own, and those of the DeviceTaintRules that select it."""

from __future__ import annotations

import pytest

from apiserver.objects.semantics.devices import device_taints
from apiserver.objects.semantics.nodes import tolerates

BROKEN = {"key": "gpu.example.com/broken", "effect": "NoExecute", "timeAdded": "2026-01-01T00:00:00Z"}
BUSY = {"key": "gpu.example.com/busy", "value": "yes", "effect": "NoSchedule", "timeAdded": "2026-01-01T00:00:00Z"}
DEVICE = {"name": "gpu-0", "taints": [BROKEN]}
SLICE = {"spec": {"driver": "gpu.example.com", "pool": {"name": "node-0"}, "devices": [DEVICE]}}


def rule(selector):
    return {"spec": {"deviceSelector": selector, "taint": BUSY}}


@pytest.mark.parametrize(
    "selector, is_selected",
    [
        ({}, True),
        ({"driver": "gpu.example.com"}, True),
        ({"driver": "gpu.example.com", "pool": "node-0", "device": "gpu-0"}, True),
        ({"driver": "net.example.com"}, False),
        ({"pool": "node-1"}, False),
        ({"device": "gpu-1"}, False),
        (None, False),
    ],
)
def test_a_rule_adds_its_taint_to_the_devices_that_it_selects(selector, is_selected):
    assert device_taints(SLICE, DEVICE, [rule(selector)]) == ([BROKEN, BUSY] if is_selected else [BROKEN])


def test_taints_of_devices_are_tolerated_like_those_of_nodes():
    taints = device_taints(SLICE, DEVICE, [rule({})])
    assert [tolerates([{"operator": "Exists", "effect": "NoSchedule"}], taint) for taint in taints] == [False, True]
