"""Draws the plot of a sweep: latency over load, with a curve for each server, the SLO, and each knee."""

from __future__ import annotations

import textwrap
from itertools import cycle
from pathlib import Path
from typing import Any

from kvcluster.bench.advice import describe_remedies
from kvcluster.bench.metrics import LATENCIES, FailCondition, metrics_of, parse_condition
from kvcluster.bench.report.plots import (
    COLORS,
    GRAY,
    add_captions,
    format_log_axis,
    load_pyplot,
    save_png,
    to_svg,
)
from kvcluster.bench.report.sweep import (
    SweepReport,
    describe_curve_doubts,
    describe_sweep_host,
    describe_workload,
    format_knee,
    format_load,
    load_unit,
)
from kvcluster.bench.sweep import Curve

TITLE_COLUMNS = 80
"""About this many characters of the title fit above the axes."""
MARKERS: dict[str, dict[str, Any]] = {
    "sustained": {"marker": "o", "markersize": 5},
    "failed": {"marker": "x", "markersize": 7, "markeredgewidth": 1.6},
    "inconclusive": {"marker": "^", "markersize": 7, "markerfacecolor": "none"},
}
LABELS = {"sustained": "sustained", "failed": "not sustained", "inconclusive": "inconclusive"}


def draw_knee_png(report: SweepReport, path: Path) -> None:
    """Draws the plot into a PNG file. Raises PlotsMissingError, OSError."""
    save_png(_draw(report), path)


def draw_knee_svg(report: SweepReport) -> str:
    """Returns the plot as an <svg> element. Raises PlotsMissingError."""
    return to_svg(_draw(report))


def _draw(report: SweepReport) -> Any:
    figure, axes = load_pyplot().subplots(figsize=(8, 5.2))
    limit = _find_latency_limit(report)
    metric = limit.metric if limit else "p99_ms"
    for (name, curve), color in zip(report.curves, cycle(COLORS)):
        _plot_curve(axes, curve, metric, color, f"{name}: {format_knee(report, curve)}")
    if limit:
        axes.axhline(limit.number, color=GRAY, linewidth=1, linestyle="--", label=f"SLO: {limit}")
    verdicts = {step.verdict for _, curve in report.curves for step in curve.steps}
    for verdict, style in MARKERS.items():
        if verdict in verdicts:
            axes.plot([], [], color=GRAY, linestyle="none", label=LABELS[verdict], **style)
    axes.set(xscale="log", yscale="log", ylabel=f"{metric.removesuffix('_ms')} latency, ms")
    axes.set_xlabel(f"offered load, {load_unit(report)}")
    format_log_axis(axes.xaxis)
    format_log_axis(axes.yaxis)
    axes.set_title(textwrap.fill(describe_workload(report), TITLE_COLUMNS), loc="left", fontsize=11)
    axes.legend(frameon=False, loc="upper center", bbox_to_anchor=(0.5, -0.13), ncols=2)
    warnings = []
    for name, curve in report.curves:
        if curve.interrupted:
            warnings.append(f"{name}: The sweep was interrupted: {curve.interrupted}.")
        remedies = describe_remedies([curve.limit.result]) if curve.limit else []
        warnings += [f"{name}: {warning}" for warning in [*describe_curve_doubts(curve), *remedies]]
    add_captions(figure, "; ".join(describe_sweep_host(report)), warnings)
    return figure


def _find_latency_limit(report: SweepReport) -> FailCondition | None:
    """Returns the first condition of the SLO that limits a latency."""
    latencies = [f"{name}_ms" for name in LATENCIES]
    return next((condition for condition in map(parse_condition, report.slo) if condition.metric in latencies), None)


def _plot_curve(axes: Any, curve: Curve, metric: str, color: str, label: str) -> None:
    """Draws the steps that have a latency. The line leaves out the inconclusive ones."""
    points = sorted(
        (step.load, metrics_of(step.result)[metric], step.verdict) for step in curve.steps if step.result.operations
    )
    line = {load: latency for load, latency, verdict in points if verdict != "inconclusive"}
    axes.plot(list(line), list(line.values()), color=color, linewidth=1.5, label=label)
    for load, latency, verdict in points:
        axes.plot(load, latency, color=color, linestyle="none", **MARKERS[verdict])
    if (knee := curve.knee) is not None:
        axes.plot(knee, line[knee], color=color, marker="o", markersize=13, markerfacecolor="none")
        note = f"knee {'≥ ' if curve.is_lower_bound else ''}{format_load(knee)}"
        axes.annotate(note, (knee, line[knee]), (9, -13), textcoords="offset points", color=color, fontweight="bold")
    axes.margins(0.12)
