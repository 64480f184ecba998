"""The steps of each check, and the goal after each. Most begin where the sample has been created and is idle.

| property          | steps                                           | goals                       |
|-------------------|-------------------------------------------------|-----------------------------|
| convergence       | create the sample                               | (first_reference.py)        |
| restart           | restart the operator                            | UNCHANGED                   |
| path-independence | change a field; change it back                  | CHANGED; SAMPLE             |
| drift             | delete or edit a dependent                      | SAMPLE                      |
|                   | annotate dependents; trigger a reconcile        | ANY (additions.py)          |
| cleanup           | delete the sample                               | GONE                        |
|                   | create it in a new namespace; delete that       | HANDLED; GONE               |
|                   | delete the sample; create it again              | ANY; SAMPLE                 |
| independence      | create a second object; delete it               | UNDISTURBED; INTACT         |
|                   | create a second object; create the sample       | HANDLED; BESIDE             |
| recovery          | change to a spec that cannot work; change back  | BROKEN; SAMPLE              |
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from enum import Enum, auto
from typing import Any, NamedTuple

from apiserver.client import Object
from apiserver.explore.differences import ObjectName
from apiserver.explore.properties.additions import ROLLOUT_RESTART, TRIGGER, Addition
from apiserver.explore.properties.changes import Change
from apiserver.explore.properties.changes.meaning import names_an_image, words_of
from apiserver.explore.properties.dependents import Drift
from apiserver.explore.properties.samples import Sample, build_namespace, identify
from apiserver.explore.results import Check, Property

OTHER_NAMESPACE = "other-namespace"
OTHER_PREFIX = "other-"
"""The prefix for the name of a second object, as in "other-blog".

With a suffix, the names of its dependents would begin like those of the first object's dependents.
"""
_LABELS = re.compile(r"\blabels$|^((pod|label) )?selector$")


class Goal(Enum):
    """What must hold after some steps, once the operator is idle."""

    SAMPLE = auto()
    """The state is that of the sample, created directly."""
    CHANGED = auto()
    """The state is that of the changed sample, created directly."""
    GONE = auto()
    """The same objects exist as before the sample was created, and the operator has removed what it wrote into other objects."""
    UNCHANGED = auto()
    """The state is what it was in this run before the check, even in its random values."""
    UNDISTURBED = auto()
    """The sample and its dependents are as before the check. A dependent that may be shared can have additional entries."""
    INTACT = auto()
    """The sample and its dependents are exactly as before the check, including the dependents that may be shared."""
    BESIDE = auto()
    """The sample was created after another object of its kind, and has the same dependents as if it were alone."""
    ANY = auto()
    """Any state is right. The stage only prepares the next one."""
    HANDLED = auto()
    """Any state is right, but the operator must have written something. Otherwise the check ends without a result."""
    BROKEN = auto()
    """The sample has a spec that cannot work, so any state is right, even if the cluster keeps retrying.

    If no object but the sample has changed, there is nothing to recover from, and the check ends without a result.
    """


class Stage(NamedTuple):
    """One stage of a check: steps in the format of `--steps`, and the goal that must hold after them.

    `complaint` is the sentence for a violation, such as "a restart of the operator changes {}". `{}` stands for the
    objects.
    """

    steps: Sequence[Object]
    goal: Goal
    complaint: str = ""


class Script(NamedTuple):
    """The steps and the goals of one check, such as "change the image, and change it back".

    Attributes:
        check: The check.
        stages: Its stages.
        change: For path independence, the change. Runs that create the changed sample define its goal.
        needs_sample: Whether it begins after the sample has been created. Otherwise only the companions exist.
        obstacle: Why it cannot run; "" if it can.
        edit: The edit of a dependent, if it makes one.
        is_applicable: False if the obstacle is that the property says nothing about this sample.
        additions: The annotations that it adds to dependents, and that the operator should keep.
    """

    check: Check
    stages: Sequence[Stage] = ()
    change: Change | None = None
    needs_sample: bool = True
    obstacle: str = ""
    edit: Drift | None = None
    is_applicable: bool = True
    additions: Sequence[Addition] = ()


def write_scripts(
    sample: Sample,
    changes: Sequence[Change],
    broken: Sequence[Change],
    drifts: Sequence[Drift],
    additions: Sequence[Addition],
    main: Change | None,
) -> list[Script]:
    """Returns the checks of a sample, the most promising first. Each property has at least one.

    Args:
        sample: The sample.
        changes: The changes that the server accepts.
        broken: The specs that cannot work, which it accepts.
        drifts: The ways to damage its dependents.
        additions: The annotations for its dependents. Without `drifts` they get no check, so that they alone never make
            a claim about `drift`.
        main: A change that is applied to the second object in the checks of `independence`. If the second object
            overwrites a dependent of the first, the changed value reveals that.
    """
    by_change = [_change_and_undo(sample, change) for change in changes]
    return [
        Script(name_convergence(sample)),
        Script(
            Check("restart", sample.label, "", "restart the operator"),
            [Stage([{"restart": "operator"}], Goal.UNCHANGED, "a restart of the operator changes {}")],
        ),
        *(
            [*(_damage(sample, drift) for drift in drifts), *_add_annotations(sample, additions)]
            if drifts
            else [_omit(sample, "drift", "the operator created no object that it should restore")]
        ),
        *(
            [_break_and_undo(sample, change) for change in broken]
            or [
                _omit(sample, "recovery", "the sample has no image or resource request whose change the server accepts")
            ]
        ),
        *_add_second(sample, main),
        *_delete(sample),
        *(by_change or [_omit(sample, "path-independence", "the server accepts no change of the sample")]),
    ]


def name_convergence(sample: Sample) -> Check:
    return Check("convergence", sample.label, "", "create it, and wait")


def block(sample: Sample, kind: Property, obstacle: str) -> Script:
    """Returns a script without stages, for a property that cannot be checked. `obstacle` says why."""
    return Script(Check(kind, sample.label, "", "cannot be checked"), obstacle=obstacle)


def _omit(sample: Sample, kind: Property, reason: str) -> Script:
    return block(sample, kind, reason)._replace(is_applicable=False)


def name_change(sample: Sample, change: Change) -> Check:
    kind: Property = "recovery" if change.kind == "break" else "path-independence"
    return Check(kind, sample.label, change.id, f"{change.field}: {change.text}", change.field)


def _patch(sample: Sample, patch: Object) -> list[Object]:
    return [sample.build_step("patch") | {"with": patch}]


def _change_and_undo(sample: Sample, change: Change) -> Script:
    stages = [
        Stage(_patch(sample, change.patch), Goal.CHANGED, "a change and a direct create end differently for {}"),
        Stage(_patch(sample, change.undo), Goal.SAMPLE, "changing it back does not restore {}"),
    ]
    return Script(name_change(sample, change), stages, change)


def create_directly(script: Script) -> Script:
    """Returns a check that only creates the changed sample. Its state is the goal of the change."""
    assert script.change is not None
    return Script(script.check, [Stage([{"apply": script.change.changed}], Goal.HANDLED)], needs_sample=False)


def _break_and_undo(sample: Sample, change: Change) -> Script:
    stages = [
        Stage(_patch(sample, change.patch), Goal.BROKEN),
        Stage(_patch(sample, change.undo), Goal.SAMPLE, "correcting a value that cannot work does not repair {}"),
    ]
    return Script(name_change(sample, change), stages)


def _name_in_id(name: ObjectName) -> str:
    place = "/".join(filter(None, (name.kind.lower(), name.namespace.removeprefix("default"), name.name)))
    return place.replace("*", "%")


def _damage(sample: Sample, drift: Drift) -> Script:
    name = drift.name
    if drift.field:
        verb, action, complaint = (
            "edit",
            f"edit {drift.field} of {name}",
            f"an edit of {drift.field} of {name} leaves {{}} wrong",
        )
    else:
        verb, action, complaint = "delete", f"delete {name}", f"{name} is not restored after its deletion"
    check = Check("drift", sample.label, f"{verb}:{_name_in_id(name)}", action)
    if drift.step is None:
        return Script(check, obstacle="its name is generated, and no labels tell it from other objects")
    return Script(check, [Stage([drift.step], Goal.SAMPLE, complaint)], edit=drift if drift.field else None)


def _add_annotations(sample: Sample, additions: Sequence[Addition]) -> Iterator[Script]:
    """Yields a check for each workload, and one for all other dependents together."""

    def build(place: str, action: str, group: Sequence[Addition]) -> Script:
        # Many operators ignore an event that leaves the generation as it is, but reconcile each object at their start.
        triggers = [*_patch(sample, TRIGGER.patch), {"restart": "operator"}]
        steps = [*(addition.step for addition in group), *triggers]
        return Script(Check("drift", sample.label, place, action), [Stage(steps, Goal.ANY)], additions=group)

    workloads = [addition.name for addition in additions if addition.annotation is ROLLOUT_RESTART]
    for name in workloads:
        own = [addition for addition in additions if addition.name == name]
        yield build(f"keep:{_name_in_id(name)}", f"annotate and restart {name}", own)
    if others := [addition for addition in additions if addition.name not in workloads]:
        yield build("keep:annotations", "annotate its dependents", others)


def _delete(sample: Sample) -> Iterator[Script]:
    stage = Stage([sample.build_step("delete") | {"wait": False}], Goal.GONE, f"deleting {sample.label} leaves {{}}")
    yield Script(Check("cleanup", sample.label, "object", "delete it"), [stage])

    # A deletion can also leave something in the operator's memory. The companions may have been deleted with the sample.
    second_create = [{"apply": obj} for obj in (*sample.companions, sample.obj)]
    stages = [
        Stage([sample.build_step("delete")], Goal.ANY),
        Stage(
            second_create, Goal.SAMPLE, f"the first and the second create of {sample.label} end differently for {{}}"
        ),
    ]
    yield Script(Check("cleanup", sample.label, "second-create", "delete it, and create it again"), stages)

    if sample.name.namespace:  # its own may be `default`, which cannot be deleted
        deletion = {"delete": f"namespace/{OTHER_NAMESPACE}", "wait": False}
        stages = [
            Stage(_apply_elsewhere(sample, sample.obj), Goal.HANDLED),
            Stage([deletion], Goal.GONE, f"deleting the namespace of {sample.label} leaves {{}}"),
        ]
        yield Script(Check("cleanup", sample.label, "namespace", "delete its namespace"), stages, needs_sample=False)


def _add_second(sample: Sample, main: Change | None) -> Iterator[Script]:
    obj, name = main.changed if main else sample.obj, sample.name
    is_reference = any(identify(companion).name == name.name for companion in sample.companions)
    renamed = obj if is_reference else _rename(obj, name.name, sample.schema)
    renamed = {**renamed, "metadata": {**renamed["metadata"], "name": OTHER_PREFIX + name.name}}
    variants = [("name", "with another name", [{"apply": renamed}], renamed)]
    if name.namespace:
        variants.append(("namespace", "in another namespace", _apply_elsewhere(sample, obj), _move(obj)))
    for place, how, steps, second in variants:
        subject = f"a second {name.kind} {how}"
        deletion = sample.build_step("delete", second) | {"wait": False}
        stages = [
            Stage(steps, Goal.UNDISTURBED, f"{subject} disturbs {{}}"),
            Stage([deletion], Goal.INTACT, f"creating and deleting {subject} disturbs {{}}"),
        ]
        yield Script(Check("independence", sample.label, place, f"create and delete {subject}"), stages)
    stages = [
        Stage([{"apply": renamed}], Goal.HANDLED),
        Stage([{"apply": sample.obj}], Goal.BESIDE, f"an earlier {name.kind} changes {{}}"),
    ]
    check = Check("independence", sample.label, "order", f"create it after another {name.kind}")
    yield Script(check, stages, needs_sample=False)


def _rename(value: Any, name: str, schema: Object, *, has_labels: bool = False) -> Any:
    """Returns a value in which the sample's name is replaced by that of the second object, for example in a selector.

    A user who copies the sample would do the same.

    Images, values of enums, and fields called `name` are not renamed. Such a field may refer to another object. A label
    is renamed even if its key is `name` or `image`.
    """
    if isinstance(value, dict):
        renamed = {}
        for key, member in value.items():
            if not has_labels and (key == "name" or names_an_image(key)):
                renamed[key] = member
            else:
                member_schema = schema.get("properties", {}).get(key, {})
                renamed[key] = _rename(member, name, member_schema, has_labels=bool(_LABELS.search(words_of(key))))
        return renamed
    if isinstance(value, list):
        return [_rename(item, name, schema.get("items", {})) for item in value]
    if value == name and "enum" not in schema:
        return OTHER_PREFIX + name
    return value


def _move(obj: Object) -> Object:
    """Returns a copy of an object in OTHER_NAMESPACE.

    The server ignores the namespace of a cluster-scoped object, so such an object is applied again without a change.
    """
    return {**obj, "metadata": {**obj["metadata"], "namespace": OTHER_NAMESPACE}}


def _apply_elsewhere(sample: Sample, obj: Object) -> list[Object]:
    neighbors = [
        companion
        for companion in sample.companions
        if companion["kind"] != "Namespace" and (identify(companion).namespace or "default") == sample.name.namespace
    ]
    return [{"apply": other} for other in (build_namespace(OTHER_NAMESPACE), *map(_move, (*neighbors, obj)))]
