"""Results as the files of --json and --csv."""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kvcluster.bench.advice import describe_remedies
from kvcluster.bench.doubts import find_doubts
from kvcluster.bench.records import from_json, to_json
from kvcluster.bench.report.csv_rows import format_csv
from kvcluster.bench.report.sweep import SweepReport
from kvcluster.bench.result import Result
from kvcluster.bench.sweep import Curve, Step, Sweep
from kvcluster.bench.sweep.search import Verdict
from kvcluster.bench.sweep.settings import Varied
from kvcluster.errors import ConfigError
from kvcluster.support.files.user_files import read_file

COLUMNS = ("s", "span_s", "ops", "errors", "p50_ms", "p99_ms", "max_ms")


# The JSON of a sweep, without the keys that follow from the others, such as the knee. `from_json` checks these types.
@dataclass(frozen=True)
class _SavedStep:
    load: float
    verdict: Verdict
    reasons: list[str]
    achieved_rate: float
    result: dict[str, Any]


@dataclass(frozen=True)
class _SavedSearch:
    start: float
    maximum: float
    precision: float
    max_steps: int


@dataclass(frozen=True)
class _SavedCurve:
    name: str
    sweep: _SavedSearch
    steps: list[_SavedStep]
    interrupted: str | None
    has_reached_write_limit: bool = False


@dataclass(frozen=True)
class _SavedSweep:
    workload: str
    vary: Varied
    slo: list[str]
    curves: list[_SavedCurve]


def _read_json(path: Path) -> Any:
    try:
        return json.loads(read_file(path))
    except OSError as error:
        raise ConfigError(f"{path}: {error.strerror or error}") from error
    except (ValueError, RecursionError) as error:
        raise ConfigError(f"{path}: not JSON: {error}") from error


def _is_sweep(content: Any) -> bool:
    return isinstance(content, dict) and "curves" in content


def read_sweep(path: Path) -> SweepReport | None:
    """Reads the file of `bench sweep --json`. Returns None for a directory or for other JSON. Raises ConfigError."""
    if path.is_dir():
        return None
    content = _read_json(path)
    if not _is_sweep(content):
        return None
    try:
        saved = from_json(_SavedSweep, content)
        curves = [(curve.name, _build_curve(curve, saved)) for curve in saved.curves]
    except (ValueError, ConfigError) as error:
        raise ConfigError(f"{path}: not a result of `kvcluster bench sweep`: {error}") from error
    return SweepReport(workload=saved.workload, vary=saved.vary, slo=saved.slo, curves=curves)


def _build_curve(saved: _SavedCurve, saved_sweep: _SavedSweep) -> Curve:
    steps = []
    for step in saved.steps:
        result = Result.from_json(step.result)
        steps.append(
            Step(
                load=step.load,
                verdict=step.verdict,
                reasons=step.reasons,
                achieved_rate=step.achieved_rate,
                result=result,
            )
        )
    sweep = Sweep(slo=saved_sweep.slo, vary=saved_sweep.vary, **vars(saved.sweep))
    return Curve(
        sweep=sweep, steps=steps, interrupted=saved.interrupted, has_reached_write_limit=saved.has_reached_write_limit
    )


def _read_results(path: Path) -> list[Result]:
    """Reads a file written by --json: one result or, after --runs, a list of them."""
    content = _read_json(path)
    if _is_sweep(content):
        raise ConfigError(f"{path}: this file has a sweep, which can only be compared with the file of another sweep")
    runs = content if isinstance(content, list) and content else [content]
    try:
        return [Result.from_json(run) for run in runs]
    except ValueError as error:
        raise ConfigError(f"{path}: not a result of `kvcluster bench`: {error}") from error


def read_runs(path: Path) -> list[Result]:
    """Reads the results in a file, or in a directory (*.json). Raises ConfigError, which names the file and the problem."""
    if not path.is_dir():
        return _read_results(path)
    runs = [run for file in sorted(path.glob("*.json")) for run in _read_results(file)]
    if not runs:
        raise ConfigError(f"{path}: no results (*.json) in this directory")
    return runs


def encode_json(result: object) -> str:
    """Encodes a Result or a list of them, for `read_runs`, or a SweepReport."""
    return json.dumps(to_json(result), indent=1) + "\n"


def build_csv(result: Result) -> str:
    rows: list[tuple[object, ...]] = [("workload", *COLUMNS, "doubts")]
    interrupted = [f"interrupted: {result.interrupted}"] if result.interrupted else []
    doubts = "; ".join([*interrupted, *find_doubts(result), *describe_remedies([result])])
    for row in result.timeline:
        rows.append((result.workload, *(row[column] for column in COLUMNS), doubts))
    if interrupted and not result.timeline:
        rows.append((result.workload, *("" for _ in COLUMNS), doubts))
    return format_csv(rows)
