"""Formats the result of `apiserver explore` as text, JSON or JUnit XML."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from apiserver.cli.junit import Case, Failure, format_suite
from apiserver.explore.report import IN_SHELL, format_alarm, format_report, format_requests
from apiserver.explore.results import FAILURES, Alarm, Exploration, Run


def to_json(exploration: Exploration) -> str:
    """Returns the alarms, which name their runs by id, and all runs. Failed runs include their requests and log."""
    alarms = [
        {"verdict": verdict, "differences": differences, "runs": [run.fault.id for run in runs if run.fault]}
        for verdict, differences, runs in exploration.alarms
    ]
    runs = [_describe_run(run) for run in exploration.runs]
    seconds = round(exploration.duration_s, 3)
    return json.dumps({"alarms": alarms, "runs": runs, "notes": exploration.notes, "seconds": seconds}, indent=2)


def _describe_run(run: Run) -> dict[str, Any]:
    assert run.fault is not None
    details = {"requests": format_requests(run), "log": run.log} if run.verdict in FAILURES else {}
    return {
        "id": run.fault.id,
        "fault": str(run.fault),
        "verdict": run.verdict,
        "differences": run.differences,
        "seconds": round(run.duration_s, 3),
        **details,
    }


def to_junit(exploration: Exploration) -> str:
    """Returns JUnit XML with a test case for each run. `classname` is the kind of fault, and `name` the id."""
    return format_suite("apiserver explore", [_build_case(run) for run in exploration.runs])


def _build_case(run: Run) -> Case:
    assert run.fault is not None
    case = Case(run.fault.kind, run.fault.id)
    if run.verdict in FAILURES:
        details = format_alarm(Alarm(run.verdict, run.differences, [run]), IN_SHELL)
        return case._replace(failure=Failure(run.verdict, "; ".join(run.differences), details))
    return case if run.verdict == "passed" else case._replace(output=[f"{run.verdict}: {run.fault}"])


FORMATS: Mapping[str, Callable[[Exploration], str]] = {
    "text": partial(format_report, replay=IN_SHELL),
    "json": to_json,
    "junit": to_junit,
}
