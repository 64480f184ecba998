"""Draws the plots of a result with matplotlib, for PNG files and the HTML page.

The plots over time share their axis: throughput, latency, the latency of each series, and what the servers reported at /metrics.
The last plot is latency by percentile, with HdrHistogram's axis: 90 %, 99 %, 99.9 % at equal distances.
"""

# ruff: noqa: PLC0415 - matplotlib is optional

from __future__ import annotations

import io
import math
from collections.abc import Callable, Sequence
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import Any

from kvcluster.bench.doubts import find_doubts
from kvcluster.bench.histogram import Histogram
from kvcluster.bench.measurements import TimelineRow
from kvcluster.bench.report.notes import describe_environment
from kvcluster.bench.report.tables import titled_series
from kvcluster.bench.result import Result
from kvcluster.errors import ConfigError

BLUE = "#2f6fb4"
ORANGE = "#d9822b"
RED = "#b4372f"
GRAY = "#8a8f98"
COLORS = (BLUE, ORANGE, "#3a9155", "#8659b5", RED, "#2a9aa5")
PERCENTILES = (0, 50, 75, 90, 95, 99, 99.5, 99.9, 99.95, 99.99, 99.999)
TICKS = (0, 90, 99, 99.9, 99.99, 99.999)
SERVER_PLOTS = {
    "cpu_cores": "server CPU, cores",
    "rss_mb": "server memory, resident, MB",
    "slow_watchers": "slow watchers, as the server counts them",
    "terminated_watchers": "terminated watchers, as the server counts them, in total",
}
"""The fields of ServerSample, and the titles of their plots."""

Plot = Callable[[Any, Result], None]


class PlotsMissingError(ConfigError):
    """matplotlib is not installed."""


def load_pyplot() -> Any:
    """Imports and returns matplotlib.pyplot. Raises PlotsMissingError."""
    try:
        import matplotlib
    except ImportError as error:
        raise PlotsMissingError("plots need matplotlib: pip install matplotlib") from error
    matplotlib.use("Agg")
    from matplotlib import pyplot

    pyplot.rcParams.update(
        {"font.size": 9, "axes.spines.top": False, "axes.spines.right": False, "svg.fonttype": "none"}
    )
    return pyplot


def require_matplotlib() -> None:
    """Raises PlotsMissingError if matplotlib is not installed."""
    load_pyplot()


def _format_thousands(axes: Any) -> None:
    from matplotlib.ticker import FuncFormatter

    axes.yaxis.set_major_formatter(FuncFormatter(lambda value, _: f"{value:,.0f}" if value >= 10 else f"{value:g}"))


def _timeline(result: Result) -> list[TimelineRow]:
    """Returns the rows of the timeline that are plotted."""
    rows, watch = result.timeline, result.watch
    if watch is not None and watch.scenario is not None and not watch.violations and not result.interrupted:
        # A put that a leader change has dropped times out after the load has ended. That is not a drop in throughput.
        end_s = max(watch.delivering_s, result.plan.duration_s)
        return [row for row in rows if row.s + row.span_s / 2 < end_s] or rows
    return rows


def _midpoints(timeline: list[TimelineRow]) -> list[float]:
    return [row.s + row.span_s / 2 for row in timeline]


def _rates(timeline: list[TimelineRow], name: str) -> list[float]:
    """Returns the column `name` as rates per second."""
    return [row[name] / max(row.span_s, 0.001) for row in timeline]


def _draw_time_axis(axes: Any, result: Result) -> None:
    """Gives all plots over time the same axis, with a labeled line at each step of a scenario."""
    end_s = max(row.s + row.span_s for row in _timeline(result))
    axes.set_xlim(0, max(end_s, 0.001))
    axes.set_xlabel("seconds")
    if result.watch is None or result.watch.scenario is None:
        return
    for number, step in enumerate(result.watch.scenario.steps):
        axes.axvline(step.s, color=GRAY, linewidth=1, linestyle=":")
        position = (step.s, 0.04 + 0.08 * (number % 4))  # staggered, because steps are close
        axes.annotate(f" {step.name}", position, xycoords=("data", "axes fraction"), fontsize=8)


def plot_throughput(axes: Any, result: Result) -> None:
    timeline = _timeline(result)
    seconds, rates, error_rates = _midpoints(timeline), _rates(timeline, "ops"), _rates(timeline, "errors")
    axes.plot(seconds, rates, color=BLUE, marker="o", markersize=3, label=result.unit)
    if any(row.errors for row in timeline):
        axes.plot(seconds, error_rates, color=RED, marker="x", markersize=4, label="errors")
        axes.legend(frameon=False)
    axes.axhline(result.throughput, color=GRAY, linewidth=1, linestyle="--")
    axes.set_title(f"{result.unit} per second; dashed: {result.throughput:,.0f}/s over all", loc="left")
    axes.set_ylim(0, 1.15 * max(result.throughput, *rates, *error_rates))
    _format_thousands(axes)


def plot_latency(axes: Any, result: Result) -> None:
    timeline = _timeline(result)
    seconds = _midpoints(timeline)
    for name, color in (("p50_ms", BLUE), ("p99_ms", ORANGE), ("max_ms", RED)):
        values = [max(row[name], 1e-3) if row.max_ms else math.nan for row in timeline]
        axes.plot(seconds, values, color=color, marker="o", markersize=3, label=name.removesuffix("_ms"))
    axes.set_title("latency per second, ms", loc="left")
    axes.set_yscale("log")
    format_log_axis(axes.yaxis)
    axes.legend(frameon=False, ncols=3, loc="lower right", bbox_to_anchor=(1.0, 0.99), borderaxespad=0)


def plot_series(axes: Any, result: Result) -> None:
    for (title, series), color in zip(titled_series(result).items(), cycle(COLORS)):
        values = [max(row.p99_ms, 1e-3) if row.max_ms else math.nan for row in series.timeline]
        axes.plot(_midpoints(series.timeline), values, color=color, marker="o", markersize=3, label=title)
    axes.set_title("p99 latency per second, ms", loc="left")
    axes.set_yscale("log")
    format_log_axis(axes.yaxis)
    axes.legend(frameon=False, fontsize=8)


def plot_server_metric(name: str, axes: Any, result: Result) -> None:
    highest = 0.0
    for server, color in zip(result.server_metrics, cycle(COLORS)):
        samples = [sample for sample in server.samples if sample[name] is not None]
        values = [sample[name] for sample in samples]
        highest = max([highest, *values])
        axes.plot(
            [sample.s for sample in samples], values, color=color, marker="o", markersize=3, label=server.endpoint
        )
    axes.set_title(SERVER_PLOTS[name], loc="left")
    axes.set_ylim(0, 1.15 * highest or 1)
    _format_thousands(axes)
    if len(result.server_metrics) > 1:
        axes.legend(frameon=False, fontsize=8)


def plot_percentiles(axes: Any, result: Result) -> None:
    histogram = Histogram.decode(result.histogram)
    total = histogram.count
    percents = [percent for percent in PERCENTILES if total * (100 - percent) >= 100 or percent == 0]
    positions = [100 / (100 - percent) for percent in percents]
    values = [max(histogram.percentile_us(percent) / 1e3, 1e-3) for percent in percents]
    axes.plot(positions, values, color=BLUE, marker="o", markersize=3)
    axes.set_xscale("log")
    ticks = [percent for percent in TICKS if percent <= percents[-1]]
    axes.set_xticks([100 / (100 - percent) for percent in ticks], [f"{percent:g} %" for percent in ticks])
    axes.minorticks_off()
    axes.set_yscale("log")
    format_log_axis(axes.yaxis)
    axes.set_title("latency by percentile, ms", loc="left")
    axes.set_xlabel("percentile")


def format_log_axis(axis: Any) -> None:
    """Gives a logarithmic axis plain numbers at 1, 2 and 5, and grid lines."""
    from matplotlib.ticker import FuncFormatter, LogLocator, NullFormatter

    axis.set_major_locator(LogLocator(base=10, subs=(1.0, 2.0, 5.0), numticks=12))
    axis.set_major_formatter(FuncFormatter(lambda value, _: f"{value:,.10g}"))
    axis.set_minor_formatter(NullFormatter())
    axis.grid(alpha=0.25)


def _available_plots(result: Result) -> list[Plot]:
    """Returns the plots for which the result has data."""
    if not any(row.ops for row in result.timeline):
        return []
    plots: list[Plot] = [plot_throughput, plot_latency]
    if len(result.series) > 1:
        plots.append(plot_series)
    samples = [sample for server in result.server_metrics for sample in server.samples]
    for name in SERVER_PLOTS:
        if any(sample[name] is not None for sample in samples):
            plots.append(partial(plot_server_metric, name))
    if result.histogram:
        plots.append(plot_percentiles)
    return plots


def _draw_plot(plot: Plot, axes: Any, result: Result) -> None:
    plot(axes, result)
    if plot is not plot_percentiles:
        _draw_time_axis(axes, result)


def draw_png(result: Result, path: Path) -> None:
    """Draws all plots into one PNG file, in rows of three. Raises PlotsMissingError, OSError."""
    plots = _available_plots(result)
    columns = max(min(len(plots), 3), 1)
    rows = max(math.ceil(len(plots) / columns), 1)
    figure = load_pyplot().figure(figsize=(5 * columns, 0.6 + 3 * rows))
    figure.suptitle(_headline(result), x=0.01, ha="left", fontsize=11)
    for number, plot in enumerate(plots, start=1):
        _draw_plot(plot, figure.add_subplot(rows, columns, number), result)
    if not plots:
        figure.text(0.5, 0.5, "nothing was measured", ha="center")
    doubts = [f"Doubtful: {doubt}." for doubt in find_doubts(result)]
    add_footer(figure, "; ".join(describe_environment(result)), doubts)
    save_png(figure, path)


def add_footer(figure: Any, environment: str, warnings: Sequence[str]) -> None:
    """Lays out a figure above a line for each warning, and one for the environment."""
    line_height = 0.18 / figure.get_figheight()
    figure.text(0.01, 0.01, environment, fontsize=7, color=GRAY)
    for number, warning in enumerate(reversed(warnings), start=1):
        figure.text(0.01, 0.01 + number * line_height, warning, color=RED, fontweight="bold")
    figure.tight_layout(rect=(0, (len(warnings) + 1) * line_height, 1, 1))


def save_png(figure: Any, path: Path) -> None:
    """Writes a figure to a PNG file, and closes it."""
    try:
        figure.savefig(path, dpi=110, format="png")
    finally:
        load_pyplot().close(figure)


def to_svg(figure: Any) -> str:
    """Returns a figure as an <svg> element, and closes it."""
    out = io.StringIO()
    figure.savefig(out, format="svg", transparent=True)
    load_pyplot().close(figure)
    text = out.getvalue()
    return text[text.index("<svg") :]


def draw_svgs(result: Result) -> list[str]:
    """Returns each plot as an <svg> element. Raises PlotsMissingError."""
    pyplot = load_pyplot()
    svgs = []
    for plot in _available_plots(result):
        figure, axes = pyplot.subplots(figsize=(6.4, 3.4))
        _draw_plot(plot, axes, result)
        figure.tight_layout()
        svgs.append(to_svg(figure))
    return svgs


def _headline(result: Result) -> str:
    latency = result.latency_ms
    headline = (
        f"{result.workload}: {result.throughput:,.0f} {result.unit}/s, p50 {latency.p50:g} ms, "
        f"p99 {latency.p99:g} ms, {result.errors:,} errors"
    )
    return headline + (f"  (interrupted: {result.interrupted})" if result.interrupted else "")
