"""The dashboard's list of problems.

{totals: {level: count}        the number of findings of each severity
 omitted                       the number of findings beyond MAX_ROWS
 rows: [{id                    identifies the row while its cause changes
         level                 "problem", "warning" or "unknown"
         reason, detail        the cause in a word, and the actionable part of its message
         objects: [{key,       the key for the detail view; "" if the row is about no object
                    name,
                    text}]     the line that `apiserver why` prints
         pods}]}               the keys of the affected pods

The event stream has this list for the whole cluster, and one for each namespace. That of the namespace "" is about the
nodes, the control plane and other cluster-scoped objects; the browser adds it to the list of the chosen namespace.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from typing import Any

from apiserver.client import is_mirror, key_of
from apiserver.dashboard.kinds import qualify_kind
from apiserver.dashboard.states import explain_restart, find_pod_state
from apiserver.dashboard.view_model import ViewModel
from apiserver.diagnosis.known_objects import KnownObjects
from apiserver.diagnosis.report import describe_unlisted
from apiserver.diagnosis.verdicts import Problem, Severity
from apiserver.objects.kinds.core.pod_row import pod_status

MAX_ROWS = 50
"""More rows than anyone reads. The rest, which are the least severe, are only counted."""
MAX_KEYS = 1000
"""The maximum number of objects and pods in a row; the rest is omitted. The diagram never shows more pods individually."""
MIN_MERGED = 3
"""This many objects with the same reason and detail share a row, such as the workloads of a failed node.

Two are as easy to read in rows of their own.
"""


def summarize_problems(
    problems: Iterable[Problem], unlisted: Sequence[str] = (), down: Sequence[str] = ()
) -> dict[str, Any]:
    """Returns the list, most severe first. Omits objects that are still making progress.

    `unlisted` are the resources that could not be listed. They share the last row. `down` has a line such as "m0 is paused"
    for each member of the store that is down. They get the first rows.
    """
    shown = [problem for problem in problems if not problem.obstacle.is_progressing]
    shown.sort(key=lambda problem: list(Severity).index(problem.severity))
    groups = _group_by_cause(shown)
    seen: Counter[str] = Counter()
    rows = [_build_member_row(line) for line in down]
    for group in groups[:MAX_ROWS]:
        name = group[0].name
        seen[name] += 1  # an object may have several warnings
        rows.append({"id": f"{name} {seen[name]}", **_build_row(group)})
    totals = Counter(problem.severity.value for problem in shown)
    if down:
        totals[Severity.PROBLEM.value] += len(down)
    if unlisted:
        rows.append(_build_unlisted_row(unlisted))
        totals[Severity.UNKNOWN.value] += 1
    return {
        "totals": totals,
        "omitted": sum(map(len, groups[MAX_ROWS:])),
        "rows": rows,
    }


def summarize_by_namespace(
    problems: Iterable[Problem], unlisted: Sequence[str], down: Sequence[str]
) -> dict[str, dict[str, Any]]:
    """Returns the list of each namespace that has findings, and that of the namespace ""."""
    groups: dict[str, list[Problem]] = {"": []}
    for problem in problems:
        metadata = problem.object["metadata"]
        namespace = metadata["name"] if problem.kind == "Namespace" else metadata.get("namespace", "")
        is_control_plane = problem.kind == "Pod" and is_mirror(dict(problem.object))
        groups.setdefault("" if is_control_plane else namespace, []).append(problem)
    return {
        name: summarize_problems(group) if name else summarize_problems(group, unlisted, down)
        for name, group in groups.items()
    }


def find_crash_problems(model: ViewModel, reported: Iterable[Problem]) -> list[Problem]:
    """Returns a problem for each workload whose pods are between two crashes, unless it has a problem already."""
    known = {_find_key(problem) for problem in reported if problem.severity is Severity.PROBLEM}
    problems: dict[str, Problem] = {}
    pods: defaultdict[str, list[Any]] = defaultdict(list)
    events = KnownObjects({"Event": model.objects.get("Event", {}).values() if model.crashing else ()})
    for key in model.crashing:
        pod = model.objects["Pod"][key]
        workload = model.items[f"Pod/{key}"]["workload"]
        kind, _, workload_key = workload.partition("/")
        obj = model.objects.get(kind, {}).get(workload_key)
        if obj is None:
            workload, kind, obj = f"Pod/{key}", "Pod", pod
        if workload not in known and (crash := find_pod_state(pod, pod_status(pod), model.circumstances).crash):
            problems.setdefault(workload, Problem(kind, obj, explain_restart(pod, crash, events.warnings(pod))))
            pods[workload].append(pod)
    return [
        problem._replace(obstacle=problem.obstacle._replace(pods=tuple(pods[workload])))
        for workload, problem in problems.items()
    ]


def _group_by_cause(problems: Iterable[Problem]) -> list[list[Problem]]:
    by_cause: defaultdict[tuple[str, str, str], list[Problem]] = defaultdict(list)
    for problem in problems:
        by_cause[problem.severity, problem.reason, problem.detail].append(problem)
    groups = []
    for group in by_cause.values():
        groups += [group] if len(group) >= MIN_MERGED else [[problem] for problem in group]
    return groups


def _build_row(group: Sequence[Problem]) -> dict[str, Any]:
    first = group[0]
    pods = dict.fromkeys(f"Pod/{key_of(pod)}" for problem in group for pod in problem.pods)
    return {
        "level": first.severity.value,
        "reason": first.reason,
        "detail": first.detail,
        "objects": [
            {"key": _find_key(problem), "name": problem.name, "text": str(problem)} for problem in group[:MAX_KEYS]
        ],
        "pods": list(pods)[:MAX_KEYS],
    }


def _build_member_row(line: str) -> dict[str, Any]:
    name, _, state = line.partition(" ")
    return {
        "id": f"member {name}",
        "level": Severity.PROBLEM.value,
        "reason": state,
        "detail": "",
        "objects": [{"key": name, "name": f"member/{name}", "text": f"store member {line}"}],
        "pods": [],
    }


def _build_unlisted_row(unlisted: Sequence[str]) -> dict[str, Any]:
    return {
        "id": "unlisted",
        "level": Severity.UNKNOWN.value,
        "reason": "could not list",
        "detail": ", ".join(unlisted),
        "objects": [{"key": "", "name": "resources", "text": describe_unlisted(unlisted)}],
        "pods": [],
    }


def _find_key(problem: Problem) -> str:
    return f"{qualify_kind(problem.kind, problem.object.get('apiVersion', ''))}/{key_of(problem.object)}"
