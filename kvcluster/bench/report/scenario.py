"""Describes the scenarios of a watch benchmark and its compacted watchers, for the text and HTML reports."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from kvcluster.bench.report.metrics import format_number


def describe_scenario(scenario: Mapping[str, Any]) -> str:
    """Returns one line with the number of affected watchers and the time of each step."""
    steps = ", ".join(f"{step['name']} at {step['s']:.2f} s" for step in scenario["steps"]) or "did not start"
    return f"Scenario for {format_number(scenario['watchers'])} watchers: {steps}"


def watch_warnings(watch: Mapping[str, Any]) -> list[str]:
    """Returns the warnings that are needed to interpret the metrics of a watch benchmark."""
    warnings = []
    if watch.get("compacted"):
        warnings.append(
            f"Compaction cancelled {format_number(watch['compacted'])} watchers. They missed "
            f"{format_number(watch['compacted_events'])} events, which are not counted as lost."
        )
    if scenario := watch.get("scenario"):
        if "failover_ms" in scenario:
            warnings.append("A member failed during the run. Its clients moved to the other endpoints.")
        if scenario["not_caught_up"]:
            warnings.append(
                f"{format_number(scenario['not_caught_up'])} watchers had not caught up when the run ended."
            )
        elif watch["compacted"]:
            warnings.append("No catch-up time is measured for a watcher that was cancelled before it caught up.")
        if scenario["generator_saturated"]:
            warnings.append("The generator was saturated during the catch-up: the server may be faster than this.")
    return warnings
