"""Reads the file of accepted alarms, and finds the entries that cover a run.

    - faults: "kill:patch:sites:*"
      symptoms: ["configmap/blog is missing", "site/blog: status.* is missing"]
      reason: A bug of the framework; see its issue 123.

A run is accepted only if each of its symptoms is, so that an entry does not hide a new bug behind the known one.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from apiserver.explore.list_files import read_list
from apiserver.explore.results import Alarm, Check, PlannedFault, Run
from apiserver.objects.meta import NAME_ALPHABET

KEYS = ("faults", "symptoms", "reason")
MAX_SUGGESTED = 3
"""How many ids a suggested entry lists at most. For more runs, the entry has patterns such as "kill:*"."""
_VARYING = re.compile(rf"[\d.]+(?= s\b)|(?<=-)[{NAME_ALPHABET}]{{5,10}}\b")
"""Matches the parts of a symptom that vary between explorations: durations, and the generated parts of names."""


class Acceptance(NamedTuple):
    """An entry of the file. `place` names the file and the entry's number; `faults` and `symptoms` are patterns."""

    place: str
    faults: Sequence[str]
    symptoms: Sequence[str]
    reason: str

    def applies_to(self, fault: PlannedFault | Check | None) -> bool:
        """Returns whether the entry's `faults` match the id of a fault or a check."""
        return fault is not None and _matches(fault.id, self.faults)

    def covers(self, symptom: str) -> bool:
        """Returns whether the entry accepts a symptom that belongs to no fault or check, such as a denied request in a
        reference.
        """
        return _matches("", self.faults) and _matches(symptom, self.symptoms)

    def find_symptoms(self, run: Run) -> set[str]:
        """Returns the symptoms of a run that the entry accepts."""
        return {symptom for symptom in run.symptoms if self.applies_to(run.trial) and _matches(symptom, self.symptoms)}


def read_accepted(file: str | os.PathLike[str] | None) -> list[Acceptance]:
    """Returns the entries of a file. Raises ValueError if it is invalid."""
    if file is None:
        return []
    entries = read_list(Path(file), "a list of entries, each with symptoms and a reason", may_be_empty=True)
    return [_parse_entry(entry, f"{file}: entry {number}") for number, entry in enumerate(entries, 1)]


def find_reason(run: Run, entries: Iterable[Acceptance]) -> str:
    """Returns why a run is accepted; "" unless the entries cover all its symptoms."""
    covering = [(entry.reason, symptoms) for entry in entries if (symptoms := entry.find_symptoms(run))]
    if set(run.symptoms).difference(*(symptoms for _, symptoms in covering)):
        return ""
    return "; ".join(dict.fromkeys(reason for reason, _ in covering))


def suggest_entry(alarm: Alarm) -> list[str]:
    """Returns the lines of an entry that accepts all runs of an alarm, in this exploration and in the next."""
    ids = [run.trial.id for run in alarm.runs if run.trial]
    if len(ids) > MAX_SUGGESTED:
        ids = [f"{run.trial.kind}:*" for run in alarm.runs if run.trial]
    sentences = [run.error for run in alarm.runs if run.error] if alarm.runs else list(alarm.symptoms)
    patterns = [_VARYING.sub("*", sentence) for sentence in sentences]
    for run in alarm.runs:
        for difference in run.differences:
            # The value of a field may be another one next time.
            before, path, _ = difference.text.partition(f": {difference.path} ")
            patterns.append(f"{before}{path}*" if path else difference.text)

    lines = [f"faults: {json.dumps(list(dict.fromkeys(ids)))}"] if ids else []
    lines += ["symptoms:", *(f"  - {json.dumps(pattern, ensure_ascii=False)}" for pattern in dict.fromkeys(patterns))]
    lines.append("reason: Say here why this is intended.")
    return [f"- {lines[0]}", *(f"  {line}" for line in lines[1:])]


def _parse_entry(entry: Any, place: str) -> Acceptance:
    if not isinstance(entry, dict):
        raise ValueError(f"{place}: expected a map with the keys {', '.join(KEYS)}")
    if unknown := [key for key in entry if key not in KEYS]:
        raise ValueError(f'{place}: there is no key "{unknown[0]}": expected {", ".join(KEYS)}')
    reason = entry.get("reason")
    if not isinstance(reason, str) or not reason.strip():
        raise ValueError(f"{place}: reason: expected a sentence that says why the alarm is accepted")
    faults = _parse_patterns(entry.get("faults", "*"), f"{place}: faults")
    symptoms = _parse_patterns(entry.get("symptoms"), f"{place}: symptoms")
    return Acceptance(place, faults, symptoms, " ".join(reason.split()))


def _parse_patterns(value: Any, place: str) -> list[str]:
    patterns = value if isinstance(value, list) else [value]
    if not patterns or not all(pattern and isinstance(pattern, str) for pattern in patterns):
        raise ValueError(f"{place}: expected a string or a list of strings; quote a string that contains a colon")
    return patterns


def _matches(text: str, patterns: Iterable[str]) -> bool:
    """Returns whether a text matches one of the patterns.

    Only `*` is special, because paths such as `status.conditions[Ready]` contain brackets.
    """
    return any(re.fullmatch(".*".join(map(re.escape, pattern.split("*"))), text, re.DOTALL) for pattern in patterns)
