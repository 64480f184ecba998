"""Results as the files of --json and --csv."""

from __future__ import annotations

import csv
import io
import json
from pathlib import Path

from kvcluster.bench.advice import describe_remedies
from kvcluster.bench.doubts import find_doubts
from kvcluster.bench.records import to_json
from kvcluster.bench.result import Result
from kvcluster.errors import ConfigError
from kvcluster.support.files.user_files import read_file

COLUMNS = ("s", "span_s", "ops", "errors", "p50_ms", "p99_ms", "max_ms")


def _read_results(path: Path) -> list[Result]:
    """Reads a file written by --json: one result or, after --runs, a list of them."""
    try:
        content = json.loads(read_file(path))
    except OSError as error:
        raise ConfigError(f"{path}: {error.strerror or error}") from error
    except ValueError as error:
        raise ConfigError(f"{path}: not JSON: {error}") from error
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
    out = io.StringIO()
    writer = csv.writer(out, lineterminator="\n")
    writer.writerow(("workload", *COLUMNS, "doubts"))
    interrupted = [f"interrupted: {result.interrupted}"] if result.interrupted else []
    doubts = "; ".join([*interrupted, *find_doubts(result), *describe_remedies([result])])
    for row in result.timeline:
        writer.writerow((result.workload, *(row[column] for column in COLUMNS), doubts))
    if interrupted and not result.timeline:
        writer.writerow((result.workload, *("" for _ in COLUMNS), doubts))
    return out.getvalue()
