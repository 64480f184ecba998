"""Describes a violation: one sentence that names the field and the objects, and the steps that reproduce it."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from apiserver.client import Object
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.comparing.fields import find_label_key
from apiserver.explore.differences import SECRET, Difference, overlaps
from apiserver.explore.paths import STATUS, Path, is_within
from apiserver.explore.properties.goals import SampleStates
from apiserver.explore.properties.samples import Sample, hide_secret_values, name_in_step
from apiserver.explore.properties.scripts import Goal, Script, Stage
from apiserver.explore.reporting.layout import limit
from apiserver.objects.meta import encode_yaml

MAX_NAMES = 2
"""How many objects the sentence about a violation names at most. The report lists all differences below it."""


def drop_consequences(differences: Sequence[Difference], states: SampleStates) -> Sequence[Difference]:
    """Returns only the differences in objects that the operator writes, or all differences if there are no such ones.

    For example, a wrong Deployment is reported, but not the wrong pods and statuses that follow from it.
    """
    own = [one for one in differences if one.resource in states.own_resources]
    desired = [
        one for one in own if one.name.group_kind == states.sample.name.group_kind or not is_within(one.field, STATUS)
    ]
    # The sample's own status is mentioned last.
    return sorted(desired or differences, key=lambda one: one.name == states.sample.name and bool(one.path))


def complain(script: Script, stage: Stage, violations: Sequence[Difference], moved: Sequence[Difference]) -> str:
    """Returns a sentence such as "spec.image: changing it has no effect on deployment/blog".

    Args:
        script: The check.
        stage: The stage whose goal was missed.
        violations: How it was missed.
        moved: How the state differs from the sample's.
    """
    complaint = stage.complaint
    if stage.goal is Goal.CHANGED and (ignored := [one for one in violations if not overlaps(one, moved)]):
        complaint, violations = "changing it has no effect on {}", ignored
    if stage.goal is Goal.GONE and (destroyed := [one for one in violations if one.kind == "missing"]):
        complaint, violations = f"deleting {script.check.sample} also destroys {{}}", destroyed
    names = ", ".join(limit(list(dict.fromkeys(str(one.name) for one in violations)), MAX_NAMES))
    return ": ".join(filter(None, (script.check.field, complaint.replace("{}", names))))


def format_steps(
    sample: Sample, steps: Iterable[Object], state: EndState, *, needs_sample: bool = True, last: Object | None = None
) -> str:
    """Returns a file for `--steps`, which first creates the sample. `last` is a wait that fails while the bug exists."""
    objects = list(sample.companions)
    if needs_sample:
        objects.append(sample.obj)
    first = [{"apply": sample.file}] if sample.file and needs_sample else [{"apply": obj} for obj in objects]
    lines = []
    for step in (*first, *steps, *filter(None, [last])):
        shown = hide_secret_values(step)
        # The keys of one step keep their order, so that its kind comes first.
        text = "".join(encode_yaml({key: value}).decode() for key, value in shown.items())
        lines += [f"{'  ' if number else '- '}{line}" for number, line in enumerate(text.splitlines())]
    return state.redact("\n".join(lines) + "\n")


def build_wait(violations: Sequence[Difference], expected: Sequence[EndState]) -> Object | None:
    """Returns a `wait` step that times out for as long as one of the violations exists, for the steps that reproduce a bug.

    Returns None if no violation is about an object with a fixed name and a fixed value.
    """
    for violation in violations:
        name = violation.name
        if "*" in name.name + name.namespace or not violation.resource:
            continue
        resource = ".".join(filter(None, (violation.resource, name.group)))
        step = name_in_step("wait", f"{resource}/{name.name}", name.namespace)
        if violation.kind in ("missing", "surplus"):
            return step | {"until": "exists" if violation.kind == "missing" else "deleted"}
        if violation.kind == "field" and name.group_kind != SECRET and len(expected) > 1:
            first, *others = (_extract(state.objects.get(name), violation.field) for state in expected)
            if first and all(other == first for other in others):
                return step | {"until": first}
    return None


def _extract(value: Any, path: Path) -> Any:
    """Returns the part of a value that leads to a field, in the form of `until`; None if it has no such field."""
    if not path:
        return None if isinstance(value, dict | list) else value  # a wait accepts further fields and items
    label = path[0].label
    if isinstance(value, dict) and (part := _extract(value.get(label), path[1:])) is not None:
        return {label: part}
    if isinstance(value, list):
        for item in value:
            key = find_label_key(item)
            if key and item[key] == label and (part := _extract(item, path[1:])) is not None:
                return [{key: label, **part}]
    return None
