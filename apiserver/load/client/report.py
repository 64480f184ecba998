"""The report of a client's load test on a terminal."""

from __future__ import annotations

import math
import textwrap
from collections.abc import Sequence

from apiserver.load.client.claims import LoadStatement
from apiserver.load.client.machine import REACTIONS
from apiserver.load.client.results import (
    OUR_SIDE,
    UNCAUSED_WRITES,
    WHAT_WAS_MEASURED,
    has_queue,
    is_handling_measured,
    is_sync_ours,
)
from kvcluster.bench import MAX_GROWTH, METRICS, Result, describe_environment, format_number, is_latency, metrics_of

SECTIONS = {
    "The start, from the client's first request for the objects": (
        "sync_ms", "idle_ms", "cpu_us_per_object", "kb_per_object",
    ),
    "The changes": (
        "p50_ms", "p99_ms", "max_ms", "busy_after_ms", "catch_up_ms", "relists", "resumes", "terminated",
        "cpu_us_per_change", "peak_rss_mb", "requests_per_change", "creates", "deletes", "unselected",
        "open_watches_max", "open_watches_growth",
    ),
    "The client's work queues": (
        "queue_depth_max", "handled",
    ),
    "The client's writes": (
        "reaction_p50_ms", "reaction_p99_ms", "reaction_max_ms", "unanswered", "merged", "conflicts", "rejected_writes",
        "untied_writes", "orphans",
    ),
}  # fmt: skip
TITLES = {
    "sync_ms": "time to read them all, and to watch",
    "p50_ms": "lag until an event is read, p50",
    "p99_ms": "lag until an event is read, p99",
    "max_ms": "lag until an event is read, highest",
    "catch_up_ms": "catch-up time after an incident",
}
"""The titles that differ from those for a server."""
OMITTED_IF_ZERO = ("creates", "deletes", "unselected")
REMEDIES = {
    OUR_SIDE: " The client may sustain more. Lower --rate, or use an idle host.",
    UNCAUSED_WRITES: " idle_ms counts until the last of these writes. If they are reactions, describe them with --reaction.",
}
WIDTH = 110
MAX_WATCH_COUNTS = 8
"""So many numbers of open watches fit into a line. The JSON has all of them."""
MIN_LEAK_STEPS = 3
"""Watches leak if their number rises in so many steps. Informers that start with the first change take one or two."""


def format_client_report(result: Result) -> str:
    """Formats the result of `run_client_load`, with a trailing newline. Each metric is shown with its name for gates."""
    plan, metrics = result.plan, metrics_of(result)
    lines = [
        f"{plan.objects:,} {plan.resource} of {plan.val_size:,} bytes, "
        f"{format_number(plan.rate)} changes per second for {plan.duration_s:g} s"
    ]
    has_writes = REACTIONS in result.series or any(metrics.get(name) for name in SECTIONS["The client's writes"])
    for title, names in SECTIONS.items():
        if ("conflicts" in names and not has_writes) or not any(name in metrics for name in names):
            continue
        lines += ["", f"{title}:"]
        for name in names:
            if name in OMITTED_IF_ZERO and not metrics.get(name):
                continue
            if name in metrics and (result.operations or not is_latency(name)):
                value = f"{format_number(metrics[name])} {METRICS[name].unit}"
                lines.append(f"  {TITLES.get(name, METRICS[name].title):<44}{value:<14}{name}")

    ours = (
        f"The fake cluster used {result.generator.cpu_share:.0%} of a core, "
        f"{metrics['our_cpu_us_per_change']:,.0f} µs for each change."
    )
    lines += ["", *_wrap([*_describe_open_watches(result), *result.notes, ours, *describe_environment(result)])]
    lines += ["", *_wrap(_conclude(result))]
    lines += [f"Outcome: {result.outcome}", *(f"  {claim}" for claim in result.claims)]
    return "\n".join(lines) + "\n"


def describe_method() -> str:
    """Returns the lines that say what the latencies of a client's load test mean."""
    return "\n".join(_wrap([WHAT_WAS_MEASURED]))


def _wrap(paragraphs: Sequence[str]) -> list[str]:
    return [line for paragraph in paragraphs for line in textwrap.wrap(paragraph, WIDTH, break_on_hyphens=False)]


def _describe_open_watches(result: Result) -> list[str]:
    points = result.open_watches
    if len(points) <= 1:
        return [f"Open watches: {count:,.0f} all the time." for _, count in points]
    stride = math.ceil(len(points) / (MAX_WATCH_COUNTS - 1))
    shown = [*points[:-1:stride], points[-1]]
    return ["Open watches: " + ", ".join(f"{count:,.0f} at {time_s:.1f} s" for time_s, count in shown) + "."]


def _describe_watch_leak(result: Result) -> list[str]:
    counts = [count for _, count in result.open_watches]
    steps = {count for count in counts if counts[0] < count <= counts[-1]}
    if len(steps) < MIN_LEAK_STEPS:
        return []
    finding = (
        f"The client's open watches grew with the changes, from {counts[0]:,.0f} to {counts[-1]:,.0f}: it may leak them. "
        "--fail-if 'open_watches_growth > 0' forbids that."
    )
    return [finding]


def _conclude(result: Result) -> list[str]:
    """Returns the sentences that say whether the client has kept up."""
    metrics = result.metrics
    sentences = _describe_watch_leak(result)
    if "sync_ms" not in metrics:
        sentences.append("The client never asked for all objects, so it has no time to sync and no cost per object.")
    elif is_sync_ours(result):
        sentences.append(
            f"The time to sync is an upper limit: the fake cluster computed for {metrics['our_sync_cpu_ms']:,.0f} ms of it."
        )
    if metrics.get("merged"):
        sentences.append("Some objects changed again before the client had reacted. More --objects avoid that.")

    if result.interrupted:
        sentences.append(f"INTERRUPTED: {result.interrupted}")
    for message, count in result.error_messages.items():
        sentences.append(f"FAILED for {count:,} of {metrics['changes']:,.0f} changes: {message}.")
    for doubt in result.doubts:
        remedy = REMEDIES.get(doubt, "")
        sentences.append(f"Doubtful timings: {doubt}.{remedy}")
    has_lost_work = any(claim.wrong and claim.unit == LoadStatement.REACTS.unit for claim in result.stated_claims)
    if result.interrupted or result.errors or result.stated_doubts or has_lost_work:
        return sentences
    if not result.operations:
        return [*sentences, "INCONCLUSIVE: the selectors of the client's watches match none of the changed objects."]

    if has_queue(result):
        busy_s = metrics["busy_after_ms"] / 1e3
        sentences.append(f"The client fell behind: it worked for {busy_s:,.1f} s after it had read the last event.")
    elif result.latency_growth > MAX_GROWTH:
        sentences.append(f"The client fell behind: its delay grew by {result.latency_growth * 1e3:,.0f} ms per second.")
    elif is_handling_measured(result):
        sentences.append(f"The client read all {result.operations:,} changes, and no backlog was seen.")
    elif REACTIONS in result.series:
        sentences.append(
            f"The client read all {result.operations:,} changes, but {metrics['unanswered']:,.0f} changed objects have no "
            "reaction, so their handling was not measured."
        )
    elif metrics.get("untied_writes"):
        sentences.append(
            f"The client read all {result.operations:,} changes, but their handling was not measured: it wrote the changed "
            "objects, but no write counted as a reaction. Check that --reaction names something that these writes contain."
        )
    else:
        sentences.append(
            f"The client read all {result.operations:,} changes, but their handling was not measured: there are no metrics "
            "of a work queue (--metrics-url), and no reactions (--reaction)."
        )
    return sentences
