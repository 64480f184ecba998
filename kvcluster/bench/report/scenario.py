"""Describes the violations, the scenarios and the compacted watchers of a watch test, for the text and HTML reports."""

from __future__ import annotations

from kvcluster.bench.measurements import ScenarioResult, WatchResult
from kvcluster.support.wording import pluralize


def describe_violations(watch: WatchResult | None) -> list[str]:
    """Returns sentences that count the violations, and one that shows the first of them. Empty if there are none."""
    if watch is None or not watch.violations:
        return []
    counts = {
        "lost": watch.lost,
        "duplicate": watch.duplicates,
        "out of order": watch.out_of_order,
        "wrong": watch.wrong,
        "undelivered": watch.undelivered,
    }
    summary = ", ".join(f"{count:,} {kind}" for kind, count in counts.items() if count)
    sentences = []
    if summary:
        sentences.append(f"The events break the guarantees of a watch: {summary}.")
    if watch.wrong_lists:
        sentences.append(f"{watch.wrong_lists:,} of {pluralize(watch.lists, 'list')} differed from what was written.")
    if first := watch.first_violation:
        facts = {"watcher": first.watcher, "key": first.key, "revision": first.revision}
        place = "".join(f", {name} {value}" for name, value in facts.items() if value)
        detail = f": {first.detail}" if first.detail else ""
        sentences.append(f"First violation: {first.kind}{place}{detail}.")
    return sentences


def describe_scenario(scenario: ScenarioResult) -> str:
    """Returns one line with the number of affected watchers and the time of each step."""
    steps = ", ".join(f"{step.name} at {step.s:.2f} s" for step in scenario.steps) or "did not start"
    return f"Scenario for {pluralize(scenario.watchers, 'watcher')}: {steps}"


def watch_warnings(watch: WatchResult) -> list[str]:
    """Returns the warnings that are needed to interpret the metrics of a watch benchmark."""
    warnings = list(watch.notes)
    if watch.unchecked:
        warnings.append(f"Not all events were checked: {watch.unchecked}.")
    if watch.relists:
        warnings.append(
            f"{pluralize(watch.compacted, 'watcher')} had to list again, and skipped "
            f"{pluralize(watch.compacted_events, 'event')}. Such events are not counted as lost."
        )
    elif watch.compacted:
        warnings.append(
            f"Compaction cancelled {pluralize(watch.compacted, 'watcher')}, which missed "
            f"{pluralize(watch.compacted_events, 'event')}. Such events are not counted as lost."
        )
    if scenario := watch.scenario:
        if scenario.failover_ms is not None:
            warnings.append("A member failed during the run. Its clients reconnected.")
        if scenario.not_caught_up:
            warnings.append(f"{pluralize(scenario.not_caught_up, 'watcher')} had not caught up when the run ended.")
        elif watch.compacted and not watch.relists:
            warnings.append("No catch-up time is measured for a watcher that was cancelled before it caught up.")
        if scenario.generator_saturated:
            warnings.append("The generator was saturated during the catch-up: the server may be faster than this.")
    return warnings
