"""Formats the output of `apiserver why` and `kube.why`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from apiserver.client import Client, Object
from apiserver.diagnosis.loading import diagnose, diagnose_object
from apiserver.diagnosis.verdicts import Diagnosis, Problem, Severity, Verdict
from kvcluster.support.wording import join_first

MAX_UNKNOWN_PER_KIND = 3
"""Some custom kinds never have a status, and a cluster may have hundreds of their objects. Further ones are counted."""
MAX_NAMES = 10
"""The names in one line of a report, which a person should still read. Further ones are counted."""

Finding = Problem | str
"""One line of a report: the problem of an object, or a sentence about something else, such as the store."""


class Report(NamedTuple):
    """A verdict, the findings, and the names of the objects that only need more time."""

    verdict: Verdict
    findings: Sequence[Finding]
    in_progress: Sequence[str] = ()

    @property
    def lines(self) -> list[str]:
        """A line for each finding."""
        return [str(finding) for finding in self.findings]

    def summarize(self) -> str:
        """Returns the last line of the report on a cluster; "" if it has problems."""
        if self.verdict is Verdict.NOT_READY:
            return ""
        summary = "no problem was found" if self.in_progress else "everything is ready"
        if self.verdict is Verdict.UNKNOWN:
            summary = "no problem was found, but not everything could be examined"
        return summary + (f"; still in progress: {join_first(self.in_progress, MAX_NAMES)}" if self.in_progress else "")


async def report_object(client: Client, kind: str, obj: Object) -> Report:
    """Reports on one object. The lines do not contain its name."""
    diagnosis = await diagnose_object(client, kind, obj)
    return Report(diagnosis.verdict, [f"{problem.label}{problem.message}" for problem in diagnosis.problems])


async def report_cluster(client: Client, namespaces: Iterable[str | None], store_problems: Sequence[str]) -> Report:
    """Reports on namespaces, where None means the whole cluster. The lines start with `store_problems`."""
    problems: list[Problem] = []
    unlisted: set[str] = set()
    for namespace in namespaces:
        of_namespace = await diagnose(client, namespace)
        problems += of_namespace.problems
        unlisted.update(of_namespace.unlisted)
    diagnosis = Diagnosis(problems, sorted(unlisted)).without_progress()
    in_progress = [problem.name for problem in problems if problem.obstacle.is_progressing]
    verdict = Verdict.NOT_READY if store_problems else diagnosis.verdict
    return Report(verdict, [*store_problems, *_list_findings(diagnosis)], in_progress)


def _list_findings(diagnosis: Diagnosis) -> list[Finding]:
    """Returns the problems, then the warnings, then what was not examined."""
    findings: list[Finding] = [*diagnosis.select(Severity.PROBLEM), *diagnosis.select(Severity.WARNING)]
    counts: Counter[str] = Counter()
    for problem in diagnosis.select(Severity.UNKNOWN):
        counts[problem.kind] += 1
        if counts[problem.kind] <= MAX_UNKNOWN_PER_KIND:
            findings.append(problem)
    omitted = {kind: count - MAX_UNKNOWN_PER_KIND for kind, count in counts.items() if count > MAX_UNKNOWN_PER_KIND}
    findings += [f"unknown: {count} more of the kind {kind}" for kind, count in omitted.items()]
    if diagnosis.unlisted:
        findings.append(describe_unlisted(diagnosis.unlisted))
    return findings


def describe_unlisted(resources: Sequence[str]) -> str:
    """Returns the line for resources that could not be listed."""
    return f"unknown: could not list {join_first(resources, MAX_NAMES)}"
