"""Conditions in a status."""

from __future__ import annotations

from apiserver.objects.meta import is_condition_true, set_condition

EARLY, LATE = "2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z"


def test_the_time_of_a_condition_changes_with_its_status():
    status = {"conditions": [{"type": "Other", "status": "True"}]}
    cached = status["conditions"]
    assert set_condition(status, {"type": "Ready", "status": "False", "reason": "Starting"}, EARLY, "lastUpdateTime")
    assert not set_condition(status, {"type": "Ready", "status": "False", "reason": "Starting"}, LATE, "lastUpdateTime")
    assert status["conditions"][1]["lastUpdateTime"] == EARLY
    assert set_condition(status, {"type": "Ready", "status": "False", "reason": "Pulling"}, LATE, "lastUpdateTime")
    ready = {"type": "Ready", "status": "False", "reason": "Pulling"}
    assert status["conditions"][1] == {**ready, "lastUpdateTime": LATE, "lastTransitionTime": EARLY}
    assert set_condition(status, {"type": "Ready", "status": "True"}, LATE)
    assert status["conditions"][1] == {"type": "Ready", "status": "True", "lastTransitionTime": LATE}
    assert cached == [{"type": "Other", "status": "True"}]


def test_a_boolean_status_of_a_custom_resource_is_not_true():
    """The compiled build checks types at run time, and must not raise TypeError here."""
    assert not is_condition_true({"status": {"conditions": [{"type": "Ready", "status": True}]}}, "Ready")
