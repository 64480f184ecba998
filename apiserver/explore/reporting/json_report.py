"""The result of an exploration as JSON. Unlike the text, it omits no symptom, run or field."""

from __future__ import annotations

import json
from typing import Any

from apiserver.explore.reporting.claims import explain_outcome, find_unclaimed, list_claims
from apiserver.explore.reporting.evidence import format_requests
from apiserver.explore.reporting.report import list_notes, name_outcome
from apiserver.explore.results import Alarm, Check, Exploration, PlannedFault, Run


def format_json(exploration: Exploration) -> str:
    """Returns the alarms, which name their runs by id, and all runs. Those that went wrong have their evidence."""
    document = {
        "outcome": name_outcome(exploration),
        "error": explain_outcome(exploration),
        "claims": [claim.to_json() for claim in list_claims(exploration)],
        "not_claimed": find_unclaimed(exploration),
        "alarms": [_describe_alarm(alarm) for alarm in exploration.alarms],
        "warnings": [_describe_alarm(alarm) for alarm in exploration.warnings],
        "accepted": [_describe_alarm(alarm) | {"reason": alarm.reason} for alarm in exploration.accepted],
        "runs": [describe_run(run) for run in exploration.runs],
        "left_out": _describe_left_out(exploration),
        "not_compared": [
            {"object": str(item.name), "path": item.path, "reason": item.reason} for item in exploration.not_compared
        ],
        "coverage": [entry._asdict() for entry in exploration.coverage],
        "tolerances": exploration.tolerances,
        "stack_traces": exploration.stack_traces,
        "notes": list_notes(exploration),
        "clock_rate": exploration.clock_rate,
        "seconds": round(exploration.duration_s, 3),
    }
    return json.dumps(document, indent=2)


def format_plan_json(exploration: Exploration) -> str:
    """Returns the faults that would be tried, and those that would not."""
    planned = [_describe_fault(fault) for fault in exploration.planned]
    document = {"planned": planned, "left_out": _describe_left_out(exploration), "notes": list_notes(exploration)}
    return json.dumps(document, indent=2)


def _describe_alarm(alarm: Alarm) -> dict[str, Any]:
    runs = [run.trial.id for run in alarm.runs if run.trial]
    return {"verdict": alarm.verdict, "tolerance": alarm.tolerance, "symptoms": alarm.symptoms, "runs": runs}


def _describe_fault(fault: PlannedFault | Check) -> dict[str, Any]:
    if isinstance(fault, Check):
        return {"id": fault.id, "check": str(fault), "property": fault.kind, "field": fault.field}
    return {"id": fault.id, "fault": str(fault)}


def _describe_left_out(exploration: Exploration) -> list[dict[str, Any]]:
    return [_describe_fault(fault) | {"reason": reason} for fault, reason in exploration.left_out]


def describe_run(run: Run) -> dict[str, Any]:
    """Returns a run with its verdict, and with its evidence if it went wrong."""
    evidence = {"step": run.step and run.step.number, "requests": format_requests(run), "log": run.log}
    return {
        **(_describe_fault(run.trial) if run.trial else {}),
        "verdict": run.verdict,
        "tolerance": run.tolerance,
        "late": run.is_late,
        "symptoms": run.symptoms,
        "remark": run.remark,
        "seconds": round(run.duration_s, 3),
        **(evidence if run.symptoms else {}),
        **({"steps": run.reproduction} if run.symptoms and run.reproduction else {}),
    }
