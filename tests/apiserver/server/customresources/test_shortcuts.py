"""The shortcuts that make writes of custom resources fast save work, and change no response."""

from __future__ import annotations

import threading
from itertools import product
from typing import Any

import pytest

from apiserver.objects.kinds.custom import expressions, resources
from apiserver.objects.kinds.custom.expressions import QUICK_COST, compile_rules
from apiserver.objects.meta import DefaultsBudget, SizedCache, deep_copy, encode, fits_shape, reencode
from apiserver.objects.meta.result_cache import MAX_CACHE_BYTES
from apiserver.objects.meta.structural import Schema, find_causes, find_duplicates
from apiserver.objects.meta.structural.screening import MAX_INLINED
from tests.apiserver.server.customresources.conftest import MERGE, WIDGETS, Api, make_crd, version, widget
from tests.helpers.repetitions import integration_after

pytestmark = pytest.mark.usefixtures("default_version")

INTEGER = {"type": "integer"}


def _object(*rules: str, **properties: Any) -> dict[str, Any]:
    return {"type": "object", "properties": properties, "x-kubernetes-validations": [{"rule": rule} for rule in rules]}


def _list(items: Any, *rules: str) -> dict[str, Any]:
    return {
        "type": "array",
        "maxItems": 200,
        "items": items,
        "x-kubernetes-validations": [{"rule": rule} for rule in rules],
    }


def _crd(spec: Any) -> dict[str, Any]:
    schema = {"openAPIV3Schema": _object(spec=spec, status=_object(size=INTEGER))}
    return make_crd(version(schema=schema, subresources={"status": {}}))


@pytest.fixture
def evaluated(monkeypatch: pytest.MonkeyPatch) -> list[threading.Thread]:
    """The thread of each evaluation of the rules for a value."""
    threads, evaluate = [], expressions.all_true

    def record(*arguments: Any) -> Any:
        threads.append(threading.current_thread())
        return evaluate(*arguments)

    monkeypatch.setattr(expressions, "all_true", record)
    return threads


async def test_only_expensive_rules_leave_the_event_loop(api: Api, evaluated: list[threading.Thread]):
    await api.declare(_crd(_object(sizes=_list(INTEGER, "self.all(a, self.exists_one(b, a == b))"))))
    await api.create(WIDGETS, widget("few", sizes=[1, 2, 3]))
    assert evaluated == [threading.current_thread()]
    many = list(range(int(QUICK_COST**0.5)))
    await api.create(WIDGETS, widget("many", sizes=many))
    assert evaluated[-1] is not threading.current_thread()
    status, error = await api.call("POST", WIDGETS, widget("twice", sizes=[*many, many[-1]]))
    assert (status, len(error["details"]["causes"])) == (422, 1)
    assert "failed rule" in error["message"]


async def test_an_update_evaluates_rules_only_for_changed_items(api: Api, evaluated: list[threading.Thread]):
    await api.declare(_crd(_object(parts=_list(_object("self.size > 0", size=INTEGER)))))
    await api.create(WIDGETS, widget(parts=[{"size": 1}, {"size": 2}]))
    evaluated.clear()
    await api.patch(f"{WIDGETS}/a", {"spec": {"parts": [{"size": 1}, {"size": 2}, {"size": 3}]}})
    assert len(evaluated) == 1


async def test_a_value_that_has_passed_can_fail_a_transition_rule(api: Api):
    await api.declare(_crd(_object(part=_object("self.size >= oldSelf.size", size=INTEGER))))
    await api.create(WIDGETS, widget(part={"size": 1}))
    await api.patch(f"{WIDGETS}/a", {"spec": {"part": {"size": 2}}})
    await api.patch(f"{WIDGETS}/a", {"spec": {"part": {"size": 3}}})
    assert (await api.call("PATCH", f"{WIDGETS}/a", {"spec": {"part": {"size": 2}}}, Content_Type=MERGE))[0] == 422


def test_values_that_have_passed_still_use_up_the_cost_budget():
    text = {"type": "string", "x-kubernetes-validations": [{"rule": "self.contains(self)"}]}
    rules = compile_rules(Schema(_object(texts=_list(text))))
    costs_810_000 = "x" * 9000
    assert rules.validate({"texts": [costs_810_000] * 12}, None) == []
    (cause,) = rules.validate({"texts": [costs_810_000] * 13}, None)
    assert cause.field == "texts[12]"
    assert "running out of cost budget" in cause.message


def test_a_value_with_the_hash_of_a_valid_one_is_still_validated(monkeypatch: pytest.MonkeyPatch):
    class Colliding(str):
        def __hash__(self) -> int:
            return 0

    monkeypatch.setattr(expressions, "sorted_json", Colliding)
    rules = compile_rules(Schema(_object(part=_object("self.size > 0", size=INTEGER))))
    assert rules.validate({"part": {"size": 1}}, None) == []
    assert len(rules.validate({"part": {"size": 0}}, None)) == 1


def test_the_memory_of_cached_values_is_limited():
    cache: SizedCache[bool] = SizedCache()
    for key in range(10):
        cache.add(key, True, MAX_CACHE_BYTES // 4)
        assert cache.get(key)
        assert not cache.get(key - 4)


def test_the_cost_limit_of_one_rule_does_not_apply_to_all_rules_of_a_value():
    text = {"type": "string", "x-kubernetes-validations": [{"rule": "self.contains(self)"}] * 2}
    rules = compile_rules(Schema(_object(text=text)))
    assert rules.validate({"text": "x" * 9000}, None) == []  # each rule costs 810,000
    (cause,) = rules.validate({"text": "x" * 11_000}, None)
    assert "call cost exceeds limit" in cause.message


async def test_a_status_update_does_not_decode_the_spec_again(api: Api, monkeypatch: pytest.MonkeyPatch):
    await api.declare(_crd(_object(size={**INTEGER, "default": 1})))
    await api.create(WIDGETS, widget())
    specs, set_defaults = [], resources.set_defaults

    def record(obj: Any, schema: Schema, budget: DefaultsBudget) -> None:
        specs.append(obj["spec"])
        set_defaults(obj, schema, budget)

    monkeypatch.setattr(resources, "set_defaults", record)
    assert (await api.patch(f"{WIDGETS}/a/status", {"status": {"size": 2}}))["spec"] == {"size": 1}
    assert specs
    assert not any(specs)


async def test_an_object_that_needs_no_decoding_is_served_as_stored(api: Api, monkeypatch: pytest.MonkeyPatch):
    await api.declare(_crd(_object(parts=_list(_object(size={**INTEGER, "default": 1})))))
    repaired: list[Any] = []
    monkeypatch.setattr(resources, "repair_custom", lambda obj, schema: repaired.append(obj))
    assert (await api.create(WIDGETS, widget(parts=[{}])))["spec"] == {"parts": [{"size": 1}]}
    assert not repaired


_KEYWORDS: list[dict[str, Any]] = [
    {},
    {"nullable": True},
    {"enum": ["a", 1, True, [1], {"a": 1}]},
    {"format": "date"},
    {"pattern": "^a"},
    {"pattern": "("},
    {"multipleOf": 2},
    {"required": ["a"]},
    {"additionalProperties": False},
    {"additionalProperties": INTEGER},
    {"x-kubernetes-int-or-string": True},
    {"not": {}},
    *({name: 1} for name in ("minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties")),
    *(
        {name: limit, f"exclusive{name.title()}": is_exclusive}
        for name, limit, is_exclusive in product(("minimum", "maximum"), (1, 1.5, 1e19), (False, True))
    ),
]
_VALUES = [
    None, True, 0, 1, 2, 2**63, 1.0, 1.5, "", "a", "ba", "2026-01-01", [], [1], [1, 2], ["a"], [None],
    {}, {"a": 1}, {"a": "a"}, {"b": 1}, {"b": "a"}, {"a": 1, "b": 1},
]  # fmt: skip


@pytest.mark.parametrize("type_", ["string", "integer", "number", "boolean", "array", "object"])
def test_screening_hides_no_error(type_: str):
    for keywords in _KEYWORDS:
        source = {"type": type_, "items": INTEGER, "properties": {"a": INTEGER}, **keywords}
        screened, unscreened = Schema(source), Schema(source)
        unscreened.screen = lambda _: False
        for value in _VALUES:
            assert find_causes(value, screened) == find_causes(value, unscreened), (keywords, value)


@pytest.mark.parametrize("name", ["p0", f"p{MAX_INLINED}"])
def test_screening_knows_all_properties_of_a_large_object(name: str):
    properties = {f"p{number}": INTEGER for number in range(MAX_INLINED + 1)}
    (resource,) = _declare({**_object(**properties), "required": [name]})
    specs = [{name: 1}, {name: "a"}, {"p1": 1}, {name: 1, "unknown": 1}]
    objects = [{"apiVersion": resource.api_version, "kind": resource.kind, "spec": spec} for spec in specs]
    assert [resource.conforms(each) for each in objects] == [True, False, False, False]


_PRESERVE = {"x-kubernetes-preserve-unknown-fields": True}
_DECODING_KEYWORDS: list[dict[str, Any]] = [
    {},
    _PRESERVE,
    {"nullable": True},
    {"default": {"a": 2}},
    {"additionalProperties": True},
    {"additionalProperties": True, **_PRESERVE},
    {"additionalProperties": {**INTEGER, "default": 3}},
    {"x-kubernetes-embedded-resource": True, **_PRESERVE},
    {"properties": {"a": INTEGER, "b": {**INTEGER, "default": 1}}},
    {"items": {**_object(a=INTEGER), "default": {}}},
]
_STORED_VALUES = [
    *_VALUES, [{"a": 1}], [{"b": 1}], {"a": None}, {"a": 1.0}, {"a": {"b": 1}}, {"b": 1, "a": 1}, {"kind": 1},
]  # fmt: skip


def _declare(spec: Any) -> Any:
    crd = _crd(spec)
    return resources.declare_custom({**crd, "status": {"acceptedNames": crd["spec"]["names"]}})


@pytest.mark.parametrize("keywords", integration_after(3, _DECODING_KEYWORDS))
def test_objects_that_skip_decoding_would_not_be_changed_by_it(keywords: dict[str, Any]):
    spec = {"type": "array" if "items" in keywords else "object", **keywords}
    contents: list[dict[str, Any]] = [
        *({"spec": value} for value in _STORED_VALUES),
        {},
        {"unknown": 1},
        {"status": {}, "spec": {}},
        {"metadata": {"labels": {"b": "", "a": ""}}},
    ]
    skipped = 0
    for content in contents:
        (screened,), (unscreened,) = _declare(spec), _declare(spec)
        obj = {"apiVersion": screened.api_version, "kind": screened.kind, "metadata": {}, **content}
        screened.conforms(obj)
        if screened.hub.needs_no_conversion(obj):
            skipped += 1
            assert encode(unscreened.from_hub(deep_copy(obj))) == encode(obj)
    assert 0 < skipped < len(contents)


_LIST_KEYWORDS: list[dict[str, Any]] = [
    {"x-kubernetes-list-type": "set", "items": {**_PRESERVE, "nullable": True}},
    {"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["a"], "items": _object(a=INTEGER, b=INTEGER)},
]


@pytest.mark.parametrize(
    "type_", integration_after(1, ["", "string", "integer", "number", "boolean", "array", "object"])
)
def test_no_step_would_reject_or_change_a_field_that_conforms(type_: str):
    values = [*_STORED_VALUES, [1, 1], [{"a": 1}, {"a": 2}], [{"a": 1}, {"a": 1, "b": 1}]]
    conforming = 0
    for keywords in _KEYWORDS + _DECODING_KEYWORDS + _LIST_KEYWORDS:
        (resource,) = _declare({"type": type_, **keywords})
        schema = Schema(resource.openapi_schema)
        for value in values:
            obj = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": {}, "spec": value}
            if resource.conforms(obj):
                conforming += 1
                assert not find_causes(obj, schema) + find_duplicates(obj, schema), (keywords, value)
                assert fits_shape(resource.shape, obj), (keywords, value)
                assert resource.from_hub(deep_copy(obj)) == reencode(obj), (keywords, value)
    assert conforming
