"""Builds the tests of a kind from lists of cases: validation, defaults, table rows and warnings.

test_validation = validation('''
Job
spec.parallelism = -1
> spec.parallelism: Invalid value: -1: must be greater than or equal to 0
''')
test_defaults = defaults("batch/v1 jobs", ("spec.completions", None, 1))
test_rows = rows("batch/v1 jobs", ({"spec": {"completions": 1}}, ["x", "Running", "0/1", "", "5m"]))
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import yaml

from apiserver.errors import Cause
from apiserver.objects.kinds.builtin import catalog
from apiserver.objects.kinds.decoding import decode_body
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import deep_copy, encode, find_field, format_time, set_field

Object = dict[str, Any]

NOW = 1_700_000_000.0

RECORDED_DEFAULTS = json.loads((Path(__file__).parent / "testdata" / "golden_defaults.json").read_text())[
    "interactions"
]
"""The responses of kube-apiserver 1.36 to minimal objects."""
GOLDEN_DEFAULTS = deep_copy(RECORDED_DEFAULTS)
"""The same responses, adjusted for later changes."""
SINCE_1_36: dict[str, tuple[str, Any]] = {
    "create CSIDriver": ("spec.preventPodSchedulingIfMissing", False),  # 1.37: on by default
    "create CSINode": ("status", {}),  # 1.37: a new field; Go always writes a struct without omitzero
    "create StatefulSet": ("spec.updateStrategy.rollingUpdate.maxUnavailable", 1),  # 1.37: on by default
}
for _each in GOLDEN_DEFAULTS:
    if _each["name"] in SINCE_1_36:
        set_field(_each["response"], *SINCE_1_36[_each["name"]])
MINIMAL = {each["name"].removeprefix("create "): each["body"] for each in GOLDEN_DEFAULTS}
_NEWER = (Path(__file__).parents[3] / "compatibility" / "objects.jsonl").read_text().splitlines()
MINIMAL = {body["kind"]: body for body in map(json.loads, _NEWER)} | MINIMAL


def ago(seconds: float) -> str:
    """Returns the time this many seconds before NOW, the time at which table rows are computed."""
    return format_time(NOW - seconds)


def find(name: str) -> Resource:
    """Returns the resource with this name, such as "batch/v1 jobs"."""
    group_version, plural = name.split()
    group, _, version = group_version.rpartition("/")
    resource = catalog.find(group, version, plural)
    assert resource is not None
    return resource


def find_kind(body: Object) -> Resource:
    group, _, version = body["apiVersion"].rpartition("/")
    resource = catalog.find_kind(group, version, body["kind"])
    assert resource is not None
    return resource


def error_messages(causes: Iterable[Cause]) -> list[str]:
    """Formats the errors as "field: message"."""
    return [f"{cause.field}: {cause.message}" if cause.field else cause.message for cause in causes]


# Validation -----------------------------------------------------------------------------------------------------------


class Case(NamedTuple):
    """A case of `validation`.

    `base` names the minimal object. `created_with` and `updated_with` are changes of it, as (path, value).
    """

    line: int
    base: str
    created_with: list[tuple[str, Any]]
    updated_with: list[tuple[str, Any]]
    errors: list[str]


_UNSET = sentinel("_UNSET")


def validation(text: str) -> Callable[[Case], None]:
    """Returns a test of validation. Each paragraph of the text is a case:

        Deployment                          creates the minimal Deployment of testdata/golden_defaults.json
        spec.replicas = -1                  with this field changed; "unset PATH" removes a field
        then spec.selector = {…}            updates the object (if all these fields are in the status: updates its
                                            status)
        > spec.replicas: Invalid value: …   expects this error; without any, the object must be valid

    The errors are those of Kubernetes. If one ends in "…", only its beginning is compared.
    """

    @pytest.mark.parametrize("case", _parse_cases(text), ids=lambda case: f"{case.line}-{case.base.replace(' ', '-')}")
    def test(case: Case) -> None:
        errors = error_messages(_run(case))
        assert [_shorten(error, case.errors) for error in errors] == case.errors

    return test


def _parse_cases(text: str) -> list[Case]:
    cases: list[Case] = []
    case: Case | None = None
    for number, line in enumerate(text.splitlines()):
        if not line:
            case = None
        elif case is None:
            case = Case(number, line, [], [], [])
            cases.append(case)
        elif line.startswith("> "):
            case.errors.append(line[2:])
        else:
            change = line.removeprefix("then ")
            path, _, value = change.removeprefix("unset ").partition(" = ")
            changes = case.created_with if change == line else case.updated_with
            changes.append((path, json.loads(value) if value else _UNSET))
    return cases


def _run(case: Case) -> list[Cause]:
    body = deep_copy(MINIMAL[case.base])
    for path, value in case.created_with:
        _change(body, path, value)
    resource = find_kind(body)
    obj = decoded(resource, body)
    resource.prepare_create(obj)
    causes = resource.validate(obj)
    if not case.updated_with:
        return causes
    assert causes == [], "the object must be valid before the update"
    obj["metadata"]["resourceVersion"] = "1"
    old = deep_copy(obj)
    for path, value in case.updated_with:
        _change(obj, path, value)
    obj = decoded(resource, obj)
    if all(path.startswith("status") for path, _ in case.updated_with):
        resource.prepare_status_update(obj, old)
        return [*resource.validate_status(obj, old), *resource.validate_update(obj, old)]
    resource.prepare_update(obj, old)
    return resource.validate(obj) + resource.validate_update(obj, old)


def _change(obj: Any, path: str, value: Any) -> None:
    *steps, last = [int(step) if step.isdigit() else step for step in path.split(".")]
    for step in steps:
        obj = obj[step] if isinstance(step, int) else obj.setdefault(step, {})
    if value is _UNSET:
        obj.pop(last, None)
    elif isinstance(last, int) and last == len(obj):
        obj.append(value)
    else:
        obj[last] = value


def _shorten(error: str, expected: list[str]) -> str:
    """Returns the error as `expected` abbreviates it with "…", or else unchanged."""
    return next((text for text in expected if text.endswith("…") and error.startswith(text[:-1])), error)


def decoded(resource: Resource, body: Object, namespace: str = "golden") -> Object:
    """Returns the object as validation gets it: in the stored version, with defaults and the fields that admission
    sets.
    """
    obj = resource.to_hub(decode_body(resource, json.dumps(body).encode(), field_validation="Strict").obj)
    obj["metadata"].setdefault("uid", "00000000-0000-4000-8000-000000000000")
    if resource.namespaced:
        obj["metadata"].setdefault("namespace", namespace)
    resource.stored.defaults(obj)
    if resource.kind == "Pod":
        obj["spec"] |= {"serviceAccountName": "default", "serviceAccount": "default"}
    return obj


def accepted(text: str) -> Callable[[Object], None]:
    """Returns a test that these YAML documents, which are typical for real clusters, are valid."""
    bodies = list(yaml.safe_load_all(text))

    @pytest.mark.parametrize("body", bodies, ids=lambda body: body["metadata"]["name"])
    def test(body: Object) -> None:
        served = find_kind(body)
        resource, obj = served.stored, decoded(served, body, "default")
        resource.prepare_create(obj)
        assert resource.validate(obj) == []
        assert resource.validate_update(obj, obj) == []

    return test


def problems(name: str, body: Object) -> list[str]:
    """Returns the validation errors of a new object, as "field: message"."""
    resource = find(name)
    obj = decoded(resource, {"metadata": {"name": "x"}, **deep_copy(body)})
    resource.prepare_create(obj)
    return error_messages(resource.validate(obj))


# Defaults, rows, warnings ---------------------------------------------------------------------------------------------


def defaults(name: str, *cases: tuple[str, Any, Any]) -> Callable[[str, Any, Any], None]:
    """Returns a test of defaults. A case is a field's path, the value sent (None omits it) and the defaulted value."""

    @pytest.mark.parametrize(("path", "sent", "expected"), cases)
    def test(path: str, sent: Any, expected: Any) -> None:
        obj: Object = {}
        if sent is not None:
            set_field(obj, path, deep_copy(sent))
        once = defaulted(name, obj)
        assert find_field(once, path) == expected
        assert defaulted(name, once) == once, "defaulting twice changes the object again"

    return test


def defaulted(name: str, obj: Object) -> Object:
    obj = {"metadata": {"name": "x"}, **deep_copy(obj)}
    find(name).stored.defaults(obj)
    return obj


def rows(name: str, *cases: tuple[Object, list[Any]]) -> Callable[[Object, list[Any]], None]:
    """Returns a test of table rows. A case is an object and its cells in `kubectl get` without `-o wide`.

    The object is named x and is 5 minutes old.
    """

    @pytest.mark.parametrize(("obj", "expected"), cases)
    def test(obj: Object, expected: list[Any]) -> None:
        row = zip(cells(name, obj), find(name).columns, strict=True)
        assert [cell for cell, column in row if not column.priority] == expected

    return test


def cells(name: str, obj: Object) -> list[Any]:
    """Returns the cells of an object in `kubectl get -o wide`."""
    metadata = {"name": "x", "creationTimestamp": ago(300), **obj.get("metadata", {})}
    return find(name).row({**obj, "metadata": metadata}, NOW)


def warnings(name: str, *cases: tuple[Object, list[str]]) -> Callable[[Object, list[str]], None]:
    """Returns a test of warnings. A case is a new object and the warnings that the client gets."""

    @pytest.mark.parametrize(("obj", "texts"), cases)
    def test(obj: Object, texts: list[str]) -> None:
        warn = find(name).warn
        assert warn is not None
        assert warn(obj, None) == texts

    return test


# Updates --------------------------------------------------------------------------------------------------------------


def create(resource: Resource, body: Object) -> Object:
    """Returns the object as it is stored after a create request. It must be valid."""
    obj = decode_body(resource, encode(body)).obj
    obj["metadata"].setdefault("name", "x")
    if resource.namespaced:
        obj["metadata"].setdefault("namespace", "default")
    resource.defaults(obj)
    resource.prepare_create(obj)
    assert resource.validate(obj) == []
    return obj


def update(resource: Resource, old: Object, path: str, value: Any) -> list[str]:
    """Changes one field and returns the errors of this update, as "field: message"."""
    obj = deep_copy(old)
    set_field(obj, path, value)
    before = deep_copy(old)
    resource.defaults(obj)
    resource.prepare_update(obj, old)
    causes = resource.validate(obj) + resource.validate_update(obj, old)
    assert old == before
    return error_messages(causes)
