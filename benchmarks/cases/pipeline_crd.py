"""The large CRD of resets.py, which describes a data pipeline.

It is about as heavy as Gateway API's HTTPRoute. It has two versions, defaults and patterns at every level, and about 90 CEL
rules.
"""

from __future__ import annotations

from typing import Any

Object = dict[str, Any]

_STEP_TYPES = ("rename", "mask", "sample", "join", "export", "plugin")
_DESCRIPTION = "This text stands for the documentation of a field, which is most of a CRD's size. " * 4


def _schema(type_: str, rules: tuple[str, ...] = (), **keywords: Any) -> Object:
    validations = [{"rule": rule, "message": f"rule {number} is violated"} for number, rule in enumerate(rules)]
    schema = {"type": type_, "description": _DESCRIPTION, **keywords}
    return {**schema, "x-kubernetes-validations": validations} if rules else schema


def _object(*rules: str, required: tuple[str, ...] = (), **properties: Object) -> Object:
    return _schema("object", rules, properties=properties, required=list(required))


def _list(items: Object, most: int, *rules: str, key: str = "") -> Object:
    by_key = {"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": [key]} if key else {}
    return _schema("array", rules, items=items, maxItems=most, **by_key)


def _name(**keywords: Any) -> Object:
    return _schema("string", minLength=1, maxLength=63, pattern="^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$", **keywords)


def _text(**keywords: Any) -> Object:
    return _schema("string", maxLength=1024, **keywords)


def _count(**keywords: Any) -> Object:
    return _schema("integer", format="int32", minimum=0, maximum=100_000, **keywords)


def _reference(*rules: str, **more: Object) -> Object:
    kind = _schema("string", maxLength=63, pattern="^[A-Z][A-Za-z0-9]*$", default="Pool")
    return _object(
        *rules, required=("name",), zone=_name(default="local"), kind=kind, name=_name(), team=_name(), **more
    )


def _columns() -> Object:
    return _list(_object(required=("name", "value"), name=_name(), value=_text()), 16, key="name")


def _location() -> Object:
    is_file = "self.scheme in ['File', 'Directory']"
    return _object(
        *(f"{is_file} ? !self.path.contains('{part}') : true" for part in ("//", "/../", "*", "?", "~", " ")),
        *(f"{is_file} ? !self.path.endsWith('{end}') : true" for end in (".tmp", ".lock")),
        f"{is_file} ? self.path.startsWith('/') : true",
        f"{is_file} ? self.path.matches('^(/[-A-Za-z0-9_.]+)+$') : true",
        f"{is_file} || self.path.size() > 1",
        scheme=_text(enum=["File", "Directory", "Glob"], default="Directory"),
        path=_text(default="/data"),
    )


def _steps() -> Object:
    """Returns the schema of a list of steps. A step is a union, whose type names its only other field."""
    target = _object(
        "has(self.table) != has(self.topic)",
        "has(self.partition) ? has(self.topic) : true",
        "has(self.mode) && self.mode == 'Merge' ? has(self.key) : true",
        "has(self.key) ? has(self.table) : true",
        table=_name(), topic=_name(), partition=_count(), key=_name(), mode=_text(enum=["Append", "Merge"]),
    )  # fmt: skip
    edits = _object(add=_columns(), replace=_columns(), drop=_list(_name(), 16))
    step = _object(
        *(f"self.type == '{name.title()}' ? has(self.{name}) : true" for name in _STEP_TYPES),
        *(f"!has(self.{name}) || self.type == '{name.title()}'" for name in _STEP_TYPES),
        required=("type",),
        type=_text(enum=[name.title() for name in _STEP_TYPES]),
        rename=edits,
        mask=edits,
        sample=_object("self.keep <= self.of", required=("keep",), keep=_count(), of=_count(default=100)),
        join=_object(source=_reference("self.kind != 'Pool' || has(self.slots)", slots=_count()), into=target),
        export=_object("!(has(self.every) && has(self.rows))", every=_text(), rows=_count(), into=target),
        plugin=_reference(),
    )
    at_most_once = (
        f"self.filter(s, s.type == '{name}').size() <= 1" for name in ("Rename", "Mask", "Sample", "Export")
    )
    return _list(step, 16, "!self.exists(s, s.type == 'Sample') || self.all(s, s.type != 'Join')", *at_most_once)


def _stage() -> Object:
    def uses(steps: str, name: str) -> str:
        return f"has({steps}) && {steps}.exists_one(s, has(s.{name}) && has(s.{name}.into) && has(s.{name}.into.table))"

    one_input = "size(self.inputs) == 1 && has(self.inputs[0].location) && self.inputs[0].location.scheme != 'Glob'"
    return _object(
        "has(self.workers) && size(self.workers) > 0 ? !has(self.steps) || self.steps.all(s, !has(s.plugin)) : true",
        *(f"{uses('self.steps', name)} ? {one_input} : true" for name in ("join", "export")),
        *(
            f"has(self.workers) && self.workers.exists_one(w, {uses('w.steps', name)}) ? {one_input} : true"
            for name in ("join", "export")
        ),
        name=_name(),
        inputs=_list(_object(location=_location(), columns=_columns(), options=_columns()), 32),
        steps=_steps(),
        workers=_list(
            _reference("self.kind != 'Pool' || has(self.slots)", slots=_count(), share=_count(default=1), steps=_steps()), 16
        ),
        limits=_object(
            "!has(self.step) || !has(self.total) || duration(self.step) <= duration(self.total)", step=_text(), total=_text()
        ),
    )  # fmt: skip


def _status() -> Object:
    condition = _object(
        required=("type", "status", "reason", "lastTransitionTime"),
        type=_schema("string", maxLength=316, pattern="^[A-Za-z][A-Za-z0-9./]*$"),
        status=_text(enum=["True", "False", "Unknown"]),
        reason=_text(pattern="^[A-Za-z][A-Za-z0-9_]*$"),
        message=_text(),
        lastTransitionTime=_schema("string", format="date-time"),
    )
    owner = _object(owner=_reference(), controller=_name(), conditions=_list(condition, 8, key="type"))
    return _object(owners=_list(owner, 32))


def make_crd(group: str) -> Object:
    """Returns the CRD `pipelines` in an API group."""
    same_owner = "a.zone == b.zone && a.kind == b.kind && a.name == b.name"
    inputs = " + ".join(
        f"(size(self) > {at} && has(self[{at}].inputs) ? size(self[{at}].inputs) : 0)" for at in range(16)
    )
    spec = _object(
        owners=_list(
            _reference(),
            32,
            f"self.all(a, self.all(b, {same_owner} ? (has(a.team) && has(b.team)) || (!has(a.team) && !has(b.team)) : true))",
            f"self.all(a, self.exists_one(b, {same_owner} && has(a.team) == has(b.team) && (!has(a.team) || a.team == b.team)))",
        ),
        datasets=_list(_name(), 16),
        stages=_list(_stage(), 16, f"{inputs} <= 128"),
    )
    schema = {"openAPIV3Schema": _object(required=("spec",), spec=spec, status=_status())}
    versions: list[Object] = [
        {"name": name, "served": True, "storage": name == "v1", "schema": schema, "subresources": {"status": {}}}
        for name in ("v1", "v1beta1")
    ]
    names = {"plural": "pipelines", "kind": "Pipeline"}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"pipelines.{group}"},
        "spec": {"group": group, "scope": "Namespaced", "names": names, "versions": versions},
    }
