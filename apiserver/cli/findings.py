"""Formats the findings of `apiserver try` as text, JSON, JUnit XML or Markdown."""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from textwrap import indent

from apiserver.cli.junit import Case, Failure, format_suite
from apiserver.cluster import Finding, Manifest


def to_text(manifests: Sequence[Manifest], findings: Sequence[Finding]) -> str:
    lines = [f"{problem}: {manifest}\n{indent(message, '    ')}" for problem, manifest, message, _ in findings]
    return "\n".join([*lines, summarize(manifests, findings)])


def to_json(manifests: Sequence[Manifest], findings: Sequence[Finding]) -> str:
    """Returns the findings as JSON.

    {"objects": 2, "findings": [{"problem": "rejected", "object": "pod/web", "file": …, "why": …, "isMistake": true}]}
    """
    found = [
        {"problem": problem, "object": manifest.name, "file": manifest.file, "why": message, "isMistake": is_mistake}
        for problem, manifest, message, is_mistake in findings
    ]
    return json.dumps({"objects": len(manifests), "findings": found}, indent=2)


def to_junit(manifests: Sequence[Manifest], findings: Sequence[Finding]) -> str:
    """Returns JUnit XML with a test case for each object and each unreadable file. `classname` is the file name."""
    found: defaultdict[tuple[str, str], list[Finding]] = defaultdict(list)
    for manifest in manifests:
        _ = found[manifest.file, manifest.name]
    for finding in findings:
        found[finding.manifest.file, finding.manifest.name].append(finding)
    cases = []
    for (file, name), case_findings in found.items():
        errors = [each for each in case_findings if each.is_mistake]
        message = "; ".join(each.message for each in errors)
        failure = Failure(errors[0].problem, message, message) if errors else None
        warnings = [f"{each.problem}: {each.message}" for each in case_findings if not each.is_mistake]
        cases.append(Case(file, name or file, failure, warnings))
    return format_suite("apiserver try", cases)


FORMATS: Mapping[str, Callable[[Sequence[Manifest], Sequence[Finding]], str]] = {
    "text": to_text,
    "json": to_json,
    "junit": to_junit,
}


def summarize(manifests: Sequence[Manifest], findings: Sequence[Finding]) -> str:
    count, errors = len(manifests), sum(finding.is_mistake for finding in findings)
    objects = f"{count} object{'s' * (count != 1)}"
    if errors:
        return f"{objects}, {errors} problem{'s' * (errors != 1)}"
    return f"{objects}: all are accepted" + (", and some wait for other controllers" if findings else " and ready")


def to_markdown(title: str, manifests: Sequence[Manifest], findings: Sequence[Finding]) -> str:
    """Returns a Markdown heading, and a table with a row for each finding."""
    lines = [f"### {'❌' if findings else '✅'} {_code_span(title)}", "", summarize(manifests, findings), ""]
    if findings:
        lines += ["| Problem | Object | File | Why |", "|---|---|---|---|"]
    for problem, manifest, message, _ in findings:
        lines.append(f"| {' | '.join((problem, *map(_code_span, (manifest.name, manifest.file, message))))} |")
    return "\n".join([*lines, "", ""])


def _code_span(text: str) -> str:
    """Returns a Markdown code span. Its fence is longer than any run of backticks in the string."""
    if not text:
        return ""
    fence = "`" * (1 + max(map(len, re.findall("`+", text)), default=0))
    return f"{fence} {' '.join(text.split())} {fence}".replace("|", "\\|")
