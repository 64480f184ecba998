"""The report of an exploration as text. It is written for a reader who has nothing but the log of a CI job.

In order: the notes on the operator's log, alarms, warnings, accepted alarms, what was not compared, the tolerances,
what was left out, the matrix, the coverage, the claims, notes and a summary.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence

from apiserver.explore.reporting.accepted import suggest_entry
from apiserver.explore.reporting.claims import explain_outcome, find_outcome, find_unclaimed, list_claims
from apiserver.explore.reporting.coverage import count_verdicts, format_coverage
from apiserver.explore.reporting.evidence import format_evidence, shorten_log_line
from apiserver.explore.reporting.layout import indent, limit, section, wrap
from apiserver.explore.reporting.matrix import format_matrix
from apiserver.explore.results import Alarm, Check, Exploration, Omission, PlannedFault, Run
from apiserver.explore.tolerances import OPAQUE_ANNOTATION, TOLERANCES, UNUSED_ENTRY
from kvcluster.support.shell import format_command
from kvcluster.support.terminal import align, sanitize
from kvcluster.support.wording import and_more, pluralize

MAX_SYMPTOMS = 10
"""This limit and the next four keep each part on one screen. The result and the JSON output have everything."""
MAX_FURTHER_SYMPTOMS = 3
MAX_LISTED = 12
MAX_NAMES = 2
MAX_MASKS = 3
MAX_TRACE_LINES = 20
"""The lines of one stack trace. They must reach past the frames of a client library, to those of the operator."""
OMISSIONS: Mapping[Omission, str] = {
    "interrupted": "interrupted",
    "over budget": "over the budget",
    "skipped": "skipped",
    "equal write": "equal to another write",
    "other shard": "in other shards",
    "not selected": "not selected",
}
UNLISTED: Sequence[Omission] = ("other shard", "not selected")
"""The reasons for which the report only counts the faults that were left out, and does not list them.

In a replay, that list would have every fault but one.
"""

Replay = Callable[[str, bool], str]
"""A function that formats the arguments that replay a run, such as `--only ID`.

It takes the run's id, and whether the run is a warning. The replay of a warning needs `--strict` to fail.
"""


def replay_in_python(run_id: str, is_warning: bool) -> str:
    return f'only="{run_id}"' + (", strict=True" if is_warning else "")


def replay_in_shell(run_id: str, is_warning: bool) -> str:
    return format_command("--only", run_id) + (" --strict" if is_warning else "")


def format_report(exploration: Exploration, replay: Replay = replay_in_python) -> str:
    """Returns the whole report."""
    # A crash in every run, or the lack of a network, can be the cause of all alarms, so these notes come first.
    blocks = [f"Note: {note}" for note in list_log_notes(exploration)]
    blocks += [
        f"{title} {number} of {len(alarms)}: {format_alarm(alarm, replay)}"
        for title, alarms in (("ALARM", exploration.alarms), ("WARNING", exploration.warnings))
        for number, alarm in enumerate(alarms, 1)
    ]
    sections = [
        *(line for alarm in exploration.accepted for line in _format_accepted(alarm)),
        *_format_not_reached(exploration),
        *_format_not_compared(exploration),
        *section("Tolerances that were applied:", _list_tolerances(exploration)),
        *_format_left_out(exploration),
        *section("What was tried:", format_matrix(exploration)),
        *format_coverage(exploration),
        *section("Claims:", [str(claim) for claim in list_claims(exploration)]),
        *section("Not claimed, because no run could fail:", align(list(find_unclaimed(exploration).items()))),
    ]
    blocks.append("\n".join(sections[1:]))
    blocks += [f"Note: {note}" for note in exploration.notes]
    return sanitize("\n\n".join(filter(None, [*blocks, summarize(exploration)])))


def format_plan(exploration: Exploration) -> str:
    """Returns the faults that would be tried, each with its id, and those that would not."""
    lines = align([(fault.id, str(fault)) for fault in exploration.planned])
    total = f"{_count(exploration.planned)} would be tried, in this order. None was injected."
    notes = [line for note in list_notes(exploration) for line in ("", f"Note: {note}")]
    return sanitize("\n".join([*lines, *_format_left_out(exploration), *notes, "", total]).lstrip("\n"))


def list_notes(exploration: Exploration) -> list[str]:
    """Returns all notes, beginning with those on the operator's log."""
    return [*list_log_notes(exploration), *exploration.notes]


def list_log_notes(exploration: Exploration) -> list[str]:
    """Returns the notes on what the operator's log shows: stack traces in the references, and the lack of a network."""
    return [note for note in (_note_stack_traces(exploration), exploration.network_note) if note]


def _note_stack_traces(exploration: Exploration) -> str:
    if not exploration.stack_traces:
        return ""
    traces = [
        "\n".join(indent(limit([shorten_log_line(line) for line in trace.splitlines()], MAX_TRACE_LINES)))
        for trace in exploration.stack_traces
    ]
    lines = [
        f"The runs without a fault logged {pluralize(len(exploration.stack_traces), 'stack trace')}:",
        *limit(traces, MAX_LISTED),
        "These runs define the right state. If a reconcile crashed in them, that state may be incomplete, and alarms may",
        "have the same cause. To read the whole log, keep the artifacts (--artifacts).",
    ]
    return "\n".join(lines)


def format_alarm(alarm: Alarm, replay: Replay) -> str:
    """Formats an alarm or a warning: the symptoms and the evidence of its first run, and the further symptoms of its
    other runs.
    """
    lines = limit([line for symptom in alarm.symptoms for line in symptom.splitlines()], MAX_SYMPTOMS)
    if alarm.tolerance:
        tolerance = TOLERANCES[alarm.tolerance]
        lines += ["", *wrap(tolerance.condition), *wrap(tolerance.reason)]
    if alarm.runs:
        first, *others = alarm.runs
        assert first.trial is not None
        facts = [
            ("Check:" if first.check else "Fault:", str(first.trial)),
            ("Seen:", f"after {first.step}" if first.step else ""),
            ("Remark:", first.remark),
            ("Replay:", replay(first.trial.id, bool(alarm.tolerance))),
        ]
        lines += ["", *(f"{label:7} {text}" for label, text in facts if text)]
        lines += section("Steps that reproduce it, as a file for --steps:", first.reproduction.splitlines())
        lines += format_evidence(first)
        heading = f"Probably the same cause in {pluralize(len(others), 'more run')}:"
        lines += section(heading, _list_runs(others, first.symptoms))
    lines += _format_silencing(alarm)
    title = alarm.tolerance or alarm.verdict
    if alarm.runs and alarm.runs[0].check:
        title = f"{alarm.runs[0].check.kind} ({title})"
    return "\n".join([title, *indent(lines)])


def _format_silencing(alarm: Alarm) -> list[str]:
    """Returns the section "If this is intended".

    It suggests masks if only a few fields differ, and otherwise an entry for the file of accepted alarms.
    """
    if alarm.tolerance == UNUSED_ENTRY.id or not alarm.symptoms:  # a run that was not checked has no symptom
        return []
    is_about_fields = bool(alarm.runs)
    masks: dict[str, None] = {}
    for run in alarm.runs:
        masks |= dict.fromkeys(difference.mask for difference in run.differences)
        kinds = {difference.kind for difference in run.differences}
        # A failed check does not list the differences that follow from others, and a mask would reveal those.
        is_complete = run.tolerance == OPAQUE_ANNOTATION.id if run.check else not run.error
        if not is_complete or not kinds or not kinds <= {"field", "order"}:
            is_about_fields = False
    if is_about_fields and len(masks) <= MAX_MASKS:
        return section("If this is intended, add these masks:", [format_command("--mask", mask) for mask in masks])
    return section("If this is intended, add this entry to the accepted alarms:", suggest_entry(alarm))


def summarize(exploration: Exploration) -> str:
    """Returns the last line, such as "FAILED: 1 alarm. 24 runs with a fault in 12 s: 21 passed, 3 failed."."""
    findings = [
        pluralize(len(alarms), noun)
        for noun, alarms in (
            ("alarm", exploration.alarms),
            ("warning", exploration.warnings),
            ("accepted alarm", exploration.accepted),
        )
        if alarms
    ]
    reason = explain_outcome(exploration).partition("\n")[0]
    headline = "; ".join(filter(None, [reason, ", ".join(findings)])) or "no alarms"
    verdicts = count_verdicts(exploration.runs)
    checks = sum(1 for run in exploration.runs if run.check is not None)
    runs = f"{pluralize(len(exploration.runs) - checks, 'run')} with a fault in {exploration.duration_s:.0f} s"
    if checks:
        runs = f"{pluralize(checks, 'check')} of properties and {runs}"
    if exploration.clock_rate != 1:
        runs += f", with a clock {exploration.clock_rate:g} times as fast"
    sentences = [f"{name_outcome(exploration).upper()}: {headline}", f"{runs}: {verdicts}" if verdicts else runs]
    if exploration.left_out:
        sentences.append(f"{_count([left_out.fault for left_out in exploration.left_out])} left out")
    return ". ".join(sentences) + "."


def _count(trials: Sequence[PlannedFault | Check]) -> str:
    """Returns a phrase such as "2 checks and 1 fault"."""
    checks = sum(1 for trial in trials if isinstance(trial, Check))
    counts = ((checks, "check"), (len(trials) - checks, "fault"))
    return " and ".join(pluralize(count, noun) for count, noun in counts if count) or "0 faults"


def name_outcome(exploration: Exploration) -> str:
    """Returns "passed", "failed", "inconclusive", "error" or "interrupted"."""
    return "interrupted" if exploration.interrupted else find_outcome(exploration).value


def _list_runs(runs: Sequence[Run], known: Sequence[str] = ()) -> list[str]:
    """Returns a line for each run, and below it the symptoms that neither `known` nor an earlier run has.

    A long list is shortened, but a run with a new symptom is never omitted.
    """
    rows = align(
        [
            (run.error.partition("\n")[0] if run.check else str(run.fault), f"[{run.trial.id}]")
            for run in runs
            if run.trial is not None
        ]
    )
    lines, seen, omitted = [], set(known), 0
    for position, (run, row) in enumerate(zip(runs, rows, strict=True)):
        further = [
            symptom for symptom in run.symptoms if symptom not in seen and not (run.check and symptom == run.error)
        ]
        if further or position < MAX_LISTED:
            lines += [row, *indent(limit(further, 1 if run.check else MAX_FURTHER_SYMPTOMS))]
            seen.update(further)
        else:
            omitted += 1
    return [*lines, f"… {and_more(omitted)}"] if omitted else lines


def _format_accepted(alarm: Alarm) -> list[str]:
    return section(f"Accepted: {alarm.reason}", _list_runs(alarm.runs) or alarm.symptoms)


def _format_not_reached(exploration: Exploration) -> list[str]:
    """Returns the section "Not injected", which lists the runs whose fault did not happen.

    Only runs with a remark or a symptom are listed. For the others, their mark in the matrix says enough.
    """
    lines = []
    for run in exploration.runs:
        if run.fault and run.verdict == "not checked" and (details := [*filter(None, [run.remark]), *run.symptoms]):
            lines += [*_list_runs([run], run.symptoms), *indent(limit(details, MAX_FURTHER_SYMPTOMS))]
    return section("Not injected:", limit(lines, 2 * MAX_LISTED))


def _format_not_compared(exploration: Exploration) -> list[str]:
    """Returns the section "Not compared".

    The fields on which the references disagree are listed, because they are specific to this operator. The hundreds of
    fields that tolerances and masks exclude get only one line for each reason.
    """
    by_reason: defaultdict[str, defaultdict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    routine: defaultdict[str, list[str]] = defaultdict(list)
    for item in exploration.not_compared:
        if item.is_routine:
            routine[item.reason].append(item.path or str(item.name))
        else:
            by_reason[item.reason][item.path].append(str(item.name))
    lines = []
    for reason, by_path in by_reason.items():
        fields = [f"{_name_some(names)}: {path}".removesuffix(": ") for path, names in by_path.items()]
        lines += [f"{reason}:", *indent(limit(fields, MAX_LISTED))]
    return section("Not compared:", [*lines, *(f"{reason}: {_name_some(paths)}" for reason, paths in routine.items())])


def _list_tolerances(exploration: Exploration) -> list[str]:
    lines = []
    for tolerance_id in exploration.tolerances:
        lines += [f"{tolerance_id}:", *indent(wrap(TOLERANCES[tolerance_id].condition))]
    return lines


def _name_some(names: Sequence[str]) -> str:
    return ", ".join(limit(list(dict.fromkeys(names)), MAX_NAMES))


def _format_left_out(exploration: Exploration) -> list[str]:
    lines = []
    for reason, phrase in OMISSIONS.items():
        if faults := [left_out.fault for left_out in exploration.left_out if left_out.reason == reason]:
            listed = [] if reason in UNLISTED else limit(list(_list_by_place(faults)), MAX_LISTED)
            lines += [f"{phrase}: {_count(faults)}", *indent(listed)]
    return section("Left out:", lines)


def _list_by_place(faults: Sequence[PlannedFault | Check]) -> Iterator[str]:
    kinds: defaultdict[str, list[str]] = defaultdict(list)
    for fault in faults:
        kinds[f"{fault.sample}: {fault.action}" if isinstance(fault, Check) else str(fault.at)].append(fault.kind)
    return (f"{place}: {', '.join(dict.fromkeys(names))}" for place, names in kinds.items())
