"""Turns results into tables and plots, and writes them into benchmarks/README.md and the project's README.md."""

from __future__ import annotations

import math
import re
import statistics
from collections.abc import Sequence
from pathlib import Path

from benchmarks.case import Case, Row
from benchmarks.ratios import compute_ratios, format_line, format_median
from benchmarks.runner import BEFORE, NOW, PEER, Result, Samples
from benchmarks.summary import Comparison, build_headlines, build_summary, list_comparisons
from kvcluster.bench.report.plots import load_pyplot, save_png

SIDES = (NOW, PEER, BEFORE)
"""The sides in the order of their columns."""
PLOTS_PER_LINE = 3


def publish(case: Case, result: Result, cases: Sequence[Case], root: Path) -> None:
    """Saves the result and the picture of one of `cases` in the checkout `root`, and updates both pages."""
    path = _result_path(case, root)
    result.write(path)
    if case.curves:
        draw_curves(case, result, path.with_suffix(".png"))
    (root / "benchmarks/README.md").write_text(build_page(cases, root))
    (root / "README.md").write_text(build_front_page(cases, root))


def build_page(cases: Sequence[Case], root: Path) -> str:
    """Returns benchmarks/README.md in the checkout `root`, with the tables of the results that are saved there."""
    page = (root / "benchmarks/README.md").read_text()
    for case in cases:
        path = _result_path(case, root)
        if not path.exists():
            page = _replace_section(page, case.name, "This case has not been measured yet.")
            continue
        result = Result.read(path)
        if case.curves:
            body = f"![{case.question}](results/{case.name}.png)"
        else:
            body = build_table(case, result)
        page = _replace_section(page, case.name, f"{describe_run(result)}\n\n{body}")

    return _replace_section(page, "speed", build_summary(_read_comparisons(cases, root)))


def build_front_page(cases: Sequence[Case], root: Path) -> str:
    """Returns the README.md of the checkout `root`, with the headline figures of the results that are saved there."""
    page = (root / "README.md").read_text()
    return _replace_section(page, "speed", build_headlines(_read_comparisons(cases, root)))


def describe_run(result: Result) -> str:
    """Returns the line above a table, which says what was measured, when and where."""
    compared = f"kvcluster {result.versions[NOW]}"
    if PEER in result.versions:
        compared += f", beside {result.versions[PEER]}"
    if BEFORE in result.versions:
        compared += f"; *before* is {result.versions[BEFORE]}"
    return f"{compared}. {result.date}, {result.host}."


def build_table(case: Case, result: Result) -> str:
    """Builds the table of a case. Each point of a curve is a row; a row that the result lacks is left out."""
    rows = list(case.rows)
    for curve in case.curves:
        rows += [Row(curve.figure(size), curve.figure(size), curve.unit) for size in curve.sizes]
    rows = [row for row in rows if row.figure in result.figures]
    has_cpu = any(row.cpu_figure for row in rows)

    sides = [side for side in SIDES if side in result.versions]
    others = sides[1:]
    names = {NOW: "kvcluster", PEER: result.versions.get(PEER, "").partition(" ")[0], BEFORE: "before"}
    header = ["measurement", "kvcluster"]
    for side in others:
        header += [names[side], "ratio"]
    if has_cpu:
        header.append(f"server CPU, µs: {' / '.join(names[side] for side in sides)}")
        if BEFORE in sides:
            header.append("CPU: before / kvcluster")

    lines = [format_line(header), "|---" * len(header) + "|"]
    for row in rows:
        samples = result.figures[row.figure]
        cells = [row.title, format_median(samples[NOW], row.unit)]
        for side in others:
            if side in samples:
                cells += [format_median(samples[side], row.unit), _format_ratios(samples, side, row.unit)]
            else:  # the peer cannot do this
                cells += ["", ""]
        if row.cpu_figure:
            cpu_us = result.figures[row.cpu_figure]
            cells.append(" / ".join(format_median(cpu_us[side]) for side in sides))
            if BEFORE in sides:
                cells.append(_format_ratios(cpu_us, BEFORE, "µs"))
        cells += [""] * (len(header) - len(cells))
        lines.append(format_line(cells))
    return "\n".join(lines)


def draw_curves(case: Case, result: Result, path: Path) -> None:
    """Draws a plot for each curve of a case, with a line for each side, into a PNG file. Raises PlotsMissingError."""
    labels = {**result.versions, NOW: "kvcluster"}
    lines = math.ceil(len(case.curves) / PLOTS_PER_LINE)
    picture = load_pyplot().figure(figsize=(3.6 * PLOTS_PER_LINE, 2.9 * lines), layout="constrained")
    for number, curve in enumerate(case.curves, start=1):
        sizes = [size for size in curve.sizes if curve.figure(size) in result.figures]
        if not sizes:
            continue
        axes = picture.add_subplot(lines, PLOTS_PER_LINE, number)
        for side in SIDES:
            if side in result.versions:
                costs = [statistics.median(result.figures[curve.figure(size)][side]) for size in sizes]
                axes.plot(sizes, costs, marker="o", label=labels[side])
        axes.set(title=curve.title, xlabel=curve.axis, ylabel=curve.unit, xscale="log")
        axes.set_xticks(sizes, labels=[f"{size:,}" for size in sizes])
        axes.minorticks_off()
        axes.set_ylim(0, axes.get_ylim()[1] * 1.05)
        axes.grid(alpha=0.3)
    picture.legend(*picture.axes[0].get_legend_handles_labels(), loc="outside upper center", ncols=len(SIDES))
    save_png(picture, path)


def _result_path(case: Case, root: Path) -> Path:
    return root / f"benchmarks/results/{case.name}.json"


def _read_comparisons(cases: Sequence[Case], root: Path) -> list[Comparison]:
    page = (root / "benchmarks/README.md").read_text()
    comparisons = []
    for case in cases:
        path = _result_path(case, root)
        if path.exists():
            comparisons += list_comparisons(case, Result.read(path), _find_anchor(page, case.name))
    return comparisons


def _find_anchor(page: str, name: str) -> str:
    """Returns the anchor that GitHub gives to the last heading before the table of a case."""
    above = page.partition(f"<!-- {name}: begin -->")[0]
    headings = re.findall(r"^#+ (.+)", above, re.MULTILINE)
    return re.sub(r"[^\w -]", "", headings[-1].lower()).replace(" ", "-")


def _replace_section(page: str, name: str, content: str) -> str:
    begin, end = f"<!-- {name}: begin -->", f"<!-- {name}: end -->"
    if begin not in page or end not in page:
        raise ValueError(f"a page lacks the lines {begin} and {end}")
    return f"{page.partition(begin)[0]}{begin}\n{content}\n{end}{page.partition(end)[2]}"


def _format_ratios(samples: Samples, other: str, unit: str) -> str:
    """Returns the median of the ratios to the side `other`, followed by the ratio of each pair."""
    median, ratios = compute_ratios(samples, other, unit)
    if len(ratios) == 1:
        return f"**{median:.2f}**"
    return f"**{median:.2f}** ({', '.join(f'{ratio:.2f}' for ratio in ratios)})"
