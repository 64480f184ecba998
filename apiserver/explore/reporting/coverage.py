"""Formats the section "Coverage" of the report: the verdicts for each property, and the changed fields of each sample."""

from __future__ import annotations

import textwrap
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence

from apiserver.explore.reporting.layout import indent, limit, section, wrap
from apiserver.explore.results import FAILURES, PROPERTIES, Exploration, FieldCoverage, Run
from kvcluster.support.terminal import align
from kvcluster.support.wording import pluralize

MAX_REASONS = 20
"""This limit and the next keep the section on one screen. The JSON output has everything."""
MAX_REASON_CHARS = 200


def count_verdicts(runs: Iterable[Run]) -> str:
    """Returns a phrase such as "21 passed (2 of them late), 3 failed"."""
    runs = list(runs)
    verdicts = Counter(run.verdict for run in runs)
    late = sum(1 for run in runs if run.verdict == "passed" and run.is_late)
    counts = {
        f"passed ({late} of them late)" if late else "passed": verdicts["passed"],
        "failed": sum(verdicts[verdict] for verdict in FAILURES),
        "with a warning": verdicts["warning"],
        "not checked": verdicts["not checked"],
    }
    return ", ".join(f"{count} {label}" for label, count in counts.items() if count)


def format_coverage(exploration: Exploration) -> list[str]:
    """Returns the sections about the checks; nothing if there were none."""
    checks = [(run.check, run) for run in exploration.runs if run.check]
    unchecked = [(check.id, run.remark) for check, run in checks if run.verdict == "not checked"]
    lines = section("Not checked:", _list_by_reason(unchecked))
    for sample in dict.fromkeys(check.sample for check, _ in checks):
        rows = [
            (kind, count_verdicts(run for check, run in checks if check[:2] == (kind, sample)) or "left out")
            for kind in PROPERTIES
        ]
        fields = _format_fields([entry for entry in exploration.coverage if entry.sample == sample])
        lines += section(f"Coverage of {sample}:", [*align(rows), *fields])
    return lines


def _format_fields(entries: Sequence[FieldCoverage]) -> list[str]:
    """Lists the fields in three groups: changed with an effect, changed without an effect, and not changed.

    A field with several changes is listed once, in the first of these groups that applies.
    """
    changed = dict.fromkeys(entry.field for entry in entries if entry.status == "changed")
    inert = {entry.field: None for entry in entries if entry.status == "no effect" and entry.field not in changed}
    left_out = {one.field: one.reason for one in entries if one.field not in changed and one.field not in inert}
    return [
        *section(f"changed, with an effect: {pluralize(len(changed), 'field')}", _wrap(changed)),
        *section(f"changed, without any effect: {pluralize(len(inert), 'field')}", _wrap(inert)),
        *section(f"not changed: {pluralize(len(left_out), 'field')}", _list_by_reason(left_out.items())),
    ]


def _wrap(names: Iterable[str]) -> list[str]:
    return wrap(", ".join(names))


def _list_by_reason(pairs: Iterable[tuple[str, str]]) -> list[str]:
    names: defaultdict[str, list[str]] = defaultdict(list)
    for name, reason in pairs:
        names[textwrap.shorten(reason, MAX_REASON_CHARS, placeholder="…")].append(name)
    blocks = ["\n".join([f"{reason}:", *indent(_wrap(group))]) for reason, group in names.items()]
    return [line for block in limit(blocks, MAX_REASONS) for line in block.splitlines()]
