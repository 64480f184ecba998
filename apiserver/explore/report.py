"""The report of an exploration as text: the alarms, grouped by symptom, then the notes and a summary."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from apiserver.explore.results import FAILURES, Alarm, Exploration, Point, Run, Verdict
from apiserver.server.fault_injection import LoggedRequest
from apiserver.server.fault_injection.activity import ROUTINE_RESOURCES
from kvcluster.terminal import sanitize

MAX_DIFFERENCES = 10
"""This limit and the next three keep an alarm on one screen. The result and the JSON output have everything."""
MAX_OTHER_RUNS = 8
MAX_LOG_CHARS = 200
REQUESTS_BEFORE, REQUESTS_AFTER = 3, 6
"""How many requests are shown on either side of the fault."""
NOTES: dict[Verdict, str] = {
    "recovered late": "The operator reached the right state, but only after a delay, such as a retry timer.",
    "unconfirmed": "The run failed, but a second run with the same fault did not.",
    "not reached": "The run did not reach this point, so the fault was not injected.",
}
"""The verdicts that are not failures but worth a note, and what they mean."""
IN_PYTHON, IN_SHELL = 'only="{id}"', "--only {id}"
"""The ways to replay a run."""


def format_report(exploration: Exploration, replay: str = IN_PYTHON) -> str:
    """Returns the whole report. `replay` is the format of the argument that replays a run."""
    alarms = exploration.alarms
    blocks = [
        f"ALARM {number} of {len(alarms)}: {format_alarm(alarm, replay)}" for number, alarm in enumerate(alarms, 1)
    ]
    for verdict, meaning in NOTES.items():
        if runs := [run for run in exploration.runs if run.verdict == verdict]:
            blocks.append("\n".join([f"Note: {verdict}. {meaning}", *_indent(_list_runs(runs))]))
    blocks += [f"Note: {note}" for note in exploration.notes]
    return sanitize("\n\n".join([*blocks, summarize(exploration)]))


def format_alarm(alarm: Alarm, replay: str) -> str:
    """Returns the symptom, the details of the first run that shows it, and the faults of the other runs."""
    first, *others = alarm.runs
    assert first.fault is not None
    differences = [line for difference in alarm.differences for line in difference.splitlines()]
    lines = [*_limit(differences, MAX_DIFFERENCES), "", f"Fault:  {first.fault}"]
    lines.append(f"Replay: {replay.format(id=first.fault.id)}")
    log = [line if len(line) <= MAX_LOG_CHARS else f"{line[:MAX_LOG_CHARS]}…" for line in first.log]
    for heading, section in (
        ("Requests of the operator:", format_requests(first)),
        ("Last lines of its log:", log),
        (f"The same symptom in {_pluralize(len(others), 'more run')}:", _list_runs(others)),
    ):
        if section:
            lines += ["", heading, *_indent(section)]
    return "\n".join([alarm.verdict, *_indent(lines)])


def summarize(exploration: Exploration) -> str:
    """Returns one line, such as "24 runs in 12 s: 21 passed, 3 failed; 1 alarm"."""
    counts = Counter("failed" if run.verdict in FAILURES else run.verdict for run in exploration.runs)
    verdicts = ", ".join(f"{counts[verdict]} {verdict}" for verdict in ("passed", "failed", *NOTES) if counts[verdict])
    alarms = _pluralize(len(exploration.alarms), "alarm") if exploration.alarms else "no alarms"
    runs = f"{_pluralize(len(exploration.runs), 'run')} with a fault in {exploration.duration_s:.0f} s"
    return f"{runs}: {verdicts}; {alarms}" if verdicts else runs


def format_requests(run: Run) -> list[str]:
    """Returns a table of the requests around the fault, or else of the last ones. It omits the bodies."""
    focus = _find_focus(run)
    requests = [request for request in run.requests if request is focus or _is_informative(request)]
    if focus is None:
        start = max(0, len(requests) - REQUESTS_BEFORE - REQUESTS_AFTER - 1)
    else:
        start = max(0, requests.index(focus) - REQUESTS_BEFORE)
    end = start + REQUESTS_BEFORE + REQUESTS_AFTER + 1
    rows = [(">" if request is focus else " ", request.cells[0], *request.cells[2:]) for request in requests[start:end]]
    lines = _align(rows)
    return [*lines, f"   … and {len(requests) - end} more"] if len(requests) > end else lines


def _find_focus(run: Run) -> LoggedRequest | None:
    """Returns the request at the fault's point; None if the operator's reaction is at the end of the run."""
    fault = run.fault
    if fault is None or not isinstance(fault.at, Point) or fault.kind == "stale-restart" or run.verdict == "never idle":
        return None
    target = fault.at.verb, fault.at.resource
    return next((hit for hit in run.requests if hit.faults and (hit.verb, hit.resource_path) == target), None)


def _is_informative(request: LoggedRequest) -> bool:
    """Returns false for discovery, Events, Leases and informers, whose requests would crowd out the others."""
    return request.resource not in ("", *ROUTINE_RESOURCES) and request.verb not in ("list", "watch")


def _list_runs(runs: Sequence[Run]) -> list[str]:
    rows = [(str(run.fault), f"[{run.fault.id}]") for run in runs if run.fault is not None]
    return _limit(_align(rows), MAX_OTHER_RUNS)


def _align(rows: Sequence[Sequence[str]]) -> list[str]:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return ["  ".join(map(str.ljust, row, widths)).rstrip() for row in rows]


def _limit(lines: list[str], count: int) -> list[str]:
    return lines if len(lines) <= count + 1 else [*lines[:count], f"… and {len(lines) - count} more"]


def _indent(lines: Iterable[str]) -> Iterator[str]:
    return (f"    {line}".rstrip() for line in lines)


def _pluralize(count: int, noun: str) -> str:
    """Returns a number with its noun, such as "1 run" or "2 runs"."""
    return f"{count} {noun}{'s' * (count != 1)}"
