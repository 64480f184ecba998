"""DeviceTaintRule (resource.k8s.io/v1): validation, table rows and the time of the taint."""

from __future__ import annotations

from apiserver.objects.meta import deep_copy
from tests.apiserver.objects.kinds.cases import ago, find, rows, validation

test_validation = validation("""
DeviceTaintRule
spec.deviceSelector = {"driver": "-", "pool": "", "device": "a.b"}
> spec.deviceSelector.driver: Invalid value: "-": a lowercase RFC 1123 subdomain must consist of…
> spec.deviceSelector.pool: Required value
> spec.deviceSelector.device: Invalid value: "a.b": must not contain dots

DeviceTaintRule
spec.taint = {"key": "a b", "effect": "PreferNoSchedule"}
> spec.taint.key: Invalid value: "a b": name part must consist of alphanumeric characters…
> spec.taint.effect: Unsupported value: "PreferNoSchedule": supported values: "NoExecute", "NoSchedule", "None"

DeviceTaintRule
unset spec
> spec.taint.key: Invalid value: "": name part must be non-empty
> spec.taint.key: Invalid value: "": name part must consist of alphanumeric characters…
> spec.taint.effect: Required value
""")

test_rows = rows(
    "resource.k8s.io/v1 devicetaintrules",
    (
        {"spec": {"taint": {"key": "example.com/broken", "effect": "None"}}},
        ["x", "example.com/broken", "", "None", "", "5m"],
    ),
    (
        {"spec": {"taint": {"key": "k", "value": "v", "effect": "NoExecute", "timeAdded": ago(60)}}},
        ["x", "k", "v", "NoExecute", "60s", "5m"],
    ),
)


def test_a_taint_has_the_time_of_the_last_change_of_its_effect():
    rules = find("resource.k8s.io/v1 devicetaintrules")
    assert rules.set_timestamps is not None
    rule = {"metadata": {"name": "x"}, "spec": {"taint": {"key": "k", "effect": "None"}}}
    rules.set_timestamps(rule, None, "2026-01-02T03:04:05Z")
    changed = deep_copy(rule)
    changed["spec"]["taint"]["key"] = "other"
    rules.set_timestamps(changed, rule, "2026-01-02T03:04:06Z")
    assert changed["spec"]["taint"]["timeAdded"] == "2026-01-02T03:04:05Z"
    changed["spec"]["taint"]["effect"] = "NoExecute"
    rules.set_timestamps(changed, rule, "2026-01-02T03:04:06Z")
    assert changed["spec"]["taint"]["timeAdded"] == "2026-01-02T03:04:06Z"
