"""CEL validation rules of CRDs: how they are checked and evaluated."""

from __future__ import annotations

import json
from typing import Any

import pytest

from apiserver.objects.kinds.custom.expressions import compile_rules
from apiserver.objects.kinds.custom.rule_checks import check_expressions
from apiserver.objects.meta import RATCHETED
from apiserver.objects.meta.structural import Schema
from tests.apiserver.objects.kinds.cases import error_messages

STRING, INTEGER = {"type": "string"}, {"type": "integer"}
TIME, STRINGS = {"type": "string", "format": "date-time"}, {"type": "array", "items": STRING}


def _field(schema: Any, *rules: Any) -> Any:
    """Returns the schema of an object with one field, x, which has this schema and these rules."""
    listed = [{"rule": rule} if isinstance(rule, str) else rule for rule in rules]
    return {"type": "object", "properties": {"x": {**schema, "x-kubernetes-validations": listed}}}


def _errors(schema: Any, value: Any, old: Any = None, *, is_too_expensive: bool = False) -> list[str]:
    """Returns the errors of a value. Set `is_too_expensive` if the rules exceed the estimated cost limit."""
    parsed = Schema(schema)
    assert bool(check_expressions(parsed, "s")) is is_too_expensive
    return error_messages(compile_rules(parsed).validate(value, old))


def _schema_errors(schema: Any) -> list[str]:
    return error_messages(check_expressions(Schema(schema), "s"))


PAIR = {"type": "object", "properties": {"low": INTEGER, "high": INTEGER, "a-b": INTEGER, "namespace": STRING}}


@pytest.mark.parametrize(
    ("schema", "rule", "good", "bad"),
    [
        (PAIR, "self.low <= self.high", {"low": 1, "high": 2}, {"low": 3, "high": 2}),
        (PAIR, "!has(self.low) || self.low > 0", {}, {"low": 0}),
        (PAIR, "self.a__dash__b == 1 && self.__namespace__ == 'n'", {"a-b": 1, "namespace": "n"}, {"a-b": 2, "namespace": "n"}),
        (PAIR, "self.?low.orValue(5) == 5", {}, {"low": 1}),
        (INTEGER, "self % 2 == 0", 4, 3),
        ({"type": "number"}, "self > 0.5", 1, 0),
        ({"type": "number"}, "self > 1", 1.5, 1),
        (INTEGER, "self > 0.5", 1, 0),
        (STRING, "self.matches('^[a-z]+$')", "abc", "a1"),
        (STRING, "self.find('[0-9]+') == '12'", "ab12", "ab3"),
        (STRING, "isURL(self) && url(self).getScheme() == 'https' && url(self).getHostname() == 'x.io'", "https://x.io/a", "http://x.io"),
        (STRING, "isIP(self) && cidr('10.0.0.0/8').containsIP(self)", "10.1.1.1", "11.1.1.1"),
        (STRING, "isQuantity(self) && quantity(self).isLessThan(quantity('2Gi'))", "1Gi", "3Gi"),
        (STRING, "isSemver(self) && semver(self).major() == 1", "1.2.3", "2.0.0"),
        (TIME, "self > timestamp('2024-01-01T00:00:00Z')", "2025-01-01T00:00:00Z", "2020-01-01T00:00:00Z"),
        ({"type": "string", "format": "duration"}, "self <= duration('1h')", "59m", "61m"),
        ({"type": "array", "items": INTEGER}, "self.isSorted() && self.sum() < 10 && self.max() == 3", [1, 2, 3], [3, 2]),
        (STRINGS, "self.all(x, x.size() > 1) && sets.contains(self, ['ab'])", ["ab", "cd"], ["ab", "c"]),
        ({"type": "object", "additionalProperties": INTEGER}, "self.all(k, self[k] > 0)", {"a": 1}, {"a": 0}),
        ({"x-kubernetes-int-or-string": True}, "type(self) == int ? self > 0 : self.endsWith('%')", "5%", 0),
    ],
    ids=lambda value: str(value)[:30],
)  # fmt: skip
def test_rules(schema, rule, good, bad):
    assert _errors(_field(schema, rule), {"x": good}) == []
    value = "" if schema.get("type") in ("object", "array") else f"{json.dumps(bad)}: "  # only short values are shown
    assert _errors(_field(schema, rule), {"x": bad}) == [f"x: Invalid value: {value}failed rule: {rule}"]


def test_messages_reasons_and_field_paths():
    rule: dict[str, Any] = {"rule": "self.low < 5", "message": "too high"}
    assert _errors(_field(PAIR, rule), {"x": {"low": 9}}) == ["x: Invalid value: too high"]
    rule |= {
        "messageExpression": "'%d is too high'.format([self.low])",
        "fieldPath": ".low",
        "reason": "FieldValueForbidden",
    }
    assert _errors(_field(PAIR, rule), {"x": {"low": 9}}) == ["x.low: Forbidden: 9 is too high"]


def test_rules_fail_if_a_field_is_missing():
    errors = _errors(_field(PAIR, "self.low < 5"), {"x": {}})
    assert errors == ['x: Invalid value: "object": no such key: low evaluating rule: self.low < 5']


def test_rules_of_the_whole_object_see_its_name_and_kind():
    schema = {"type": "object", "x-kubernetes-validations": [{"rule": "self.metadata.name == 'a' && self.kind == 'W'"}]}
    assert _errors(schema, {"kind": "W", "metadata": {"name": "a", "labels": {}}}) == []
    assert _errors(schema, {"kind": "W", "metadata": {"name": "b"}})[0].startswith("<nil>: Invalid value: failed rule")


def test_rules_with_old_self_run_only_on_updates():
    schema = _field(INTEGER, "self >= oldSelf")
    assert _errors(schema, {"x": 1}) == []
    assert _errors(schema, {"x": 2}, {"x": 1}) == []
    assert _errors(schema, {"x": 1}, {"x": 2}) == ["x: Invalid value: 1: failed rule: self >= oldSelf"]


def test_rules_with_optional_old_self_run_always():
    schema = _field(
        STRING, {"rule": "oldSelf.hasValue() ? self == oldSelf.value() : self == 'first'", "optionalOldSelf": True}
    )
    assert _errors(schema, {"x": "first"}) == []
    assert len(_errors(schema, {"x": "second"})) == 1
    assert _errors(schema, {"x": "second"}, {"x": "second"}) == []
    assert len(_errors(schema, {"x": "third"}, {"x": "second"})) == 1


def test_items_of_list_maps_are_compared_with_old_items_by_key():
    items = {
        "type": "object", "properties": {"k": STRING, "v": INTEGER},
        "x-kubernetes-validations": [{"rule": "self.v >= oldSelf.v"}],
    }  # fmt: skip
    listed = {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"], "items": items}
    schema = {"type": "object", "properties": {"l": listed}}
    old = {"l": [{"k": "a", "v": 1}, {"k": "b", "v": 5}]}
    assert _errors(schema, {"l": [{"k": "b", "v": 5}, {"k": "c", "v": 0}]}, old) == []
    assert len(_errors(schema, {"l": [{"k": "b", "v": 4}]}, old)) == 1


def test_errors_in_unchanged_values_are_ratcheted():
    schema = _field(PAIR, "self.low < 5")
    schema["properties"]["y"] = INTEGER
    rules, old = compile_rules(Schema(schema)), {"x": {"low": 9}, "y": 1}
    for _ in range(2):  # the object is not remembered as valid
        assert [cause.reason for cause in rules.validate(old, old)] == [RATCHETED]
    assert [cause.reason for cause in rules.validate({"x": {"low": 9}, "y": 2}, old)] == [RATCHETED]
    assert [cause.reason for cause in rules.validate({"x": {"low": 8}}, old)] == ["FieldValueInvalid"]


@pytest.mark.integration
def test_rules_are_cancelled_at_the_cost_limit():
    rule = "self.all(x, self.all(y, self.all(z, x + y + z >= 0)))"
    errors = _errors(_field({"type": "array", "items": INTEGER}, rule), {"x": list(range(200))}, is_too_expensive=True)
    assert "'operation cancelled: actual cost limit exceeded': no further validation rules will be run" in errors[0]


@pytest.mark.parametrize(
    ("schema", "rule", "value"),
    [
        ({"type": "string", "format": "duration"}, "self > duration('1s')", "9" * 30 + "h"),
        ({"type": "string", "format": "date-time"}, "self > timestamp('2024-01-01T00:00:00Z')", "0000-01-01T00:00:00Z"),
        (STRING, "sign(quantity(self)) > 0", "no quantity"),
        ({**STRING, "maxLength": 9}, "self.find(self) == ''", "("),
        ({"type": "array", "items": INTEGER}, "self.min() == 1", []),
    ],
    ids=str,
)
def test_values_are_rejected_if_a_rule_cannot_be_evaluated(schema, rule, value):
    assert len(_errors(_field(schema, rule), {"x": value})) == 1


def test_invalid_rules_are_rejected():
    assert (
        "compilation failed: ERROR: <input>:1:6: found no matching overload"
        in _schema_errors(_field(STRING, "self + 1 == 2"))[0]
    )
    (error,) = _schema_errors(_field(STRING, "self"))
    assert error.startswith(
        's.properties[x].x-kubernetes-validations[0].rule: Invalid value: {"Rule":"self","Message":""'
    )
    assert error.endswith(": cel expression must evaluate to a bool")
    atomic = {
        "type": "array",
        "maxItems": 1,
        "items": {"type": "string", "x-kubernetes-validations": [{"rule": "self == oldSelf"}]},
    }
    assert "uncorrelatable portion" in _schema_errors({"type": "object", "properties": {"l": atomic}})[0]
    optional = {"rule": "self == 'x'", "optionalOldSelf": True}
    assert "may not be set if oldSelf is not used" in _schema_errors(_field(STRING, optional))[0]


def test_rules_with_undefined_fields_are_rejected():
    (error,) = _schema_errors(_field(PAIR, "has(self.low) && self.hihg > 1"))
    assert error.endswith(
        "compilation failed: ERROR: <input>:1:22: undefined field 'hihg'\n | has(self.low) && self.hihg > 1\n"
        " | .....................^"
    )
    for rule in (
        "self.low.nothing()",
        "'self.nothing' == 'x'",
        "self.__namespace__.size() > 1",
        "oldSelf.?low.hasValue()",
    ):
        assert "undefined field" not in "".join(_schema_errors(_field(PAIR, rule)))
    root = {"type": "object", "x-kubernetes-validations": [{"rule": "self.metadata.name == 'a' && self.spec == 'x'"}]}
    assert "undefined field 'spec'" in _schema_errors(root)[0]


def test_rules_cannot_use_fields_that_are_only_preserved():
    """Such fields have no schema, so their types are unknown. Recorded from kube-apiserver 1.34.3."""
    anything = {"x-kubernetes-preserve-unknown-fields": True}
    free = {"type": "object", "properties": {"known": INTEGER, "any": anything}, **anything}
    assert _schema_errors(_field(free, "self.known == 1 && self == oldSelf")) == []
    for rule, at, field in (
        ("self.other == 1", 5, "other"),
        ("!has(self.other)", 5, "other"),
        ("self.any == oldSelf.any", 5, "any"),
    ):
        assert f"<input>:1:{at}: undefined field '{field}'" in _schema_errors(_field(free, rule))[0]
    listed = {"type": "object", "properties": {"all": {"type": "array", "items": anything}}}
    assert "undefined field 'all'" in _schema_errors(_field(listed, "has(self.all)"))[0]


def test_equal_rules_are_compiled_for_the_type_of_each_schema():
    assert _schema_errors(_field(INTEGER, "self > 0")) == []
    assert "found no matching overload" in _schema_errors(_field(STRING, "self > 0"))[0]
