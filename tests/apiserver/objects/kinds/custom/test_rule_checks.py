"""The cost limits for validation rules of custom resources.

The rules, and the factors by which some exceed the limits, were reported by users of real clusters.
"""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.objects.kinds.custom.rule_checks import check_expressions
from apiserver.objects.meta.structural import Schema
from tests.apiserver.objects.kinds.cases import error_messages

STRING, NUMBER = {"type": "string"}, {"type": "integer"}


def string(max_length: int) -> Any:
    return {"type": "string", "maxLength": max_length}


def array(items: Any, max_items: int | None = None) -> Any:
    return {"type": "array", "items": items, **({"maxItems": max_items} if max_items else {})}


def struct(**fields: Any) -> Any:
    return {"type": "object", "properties": fields}


def with_rule(schema: Any, rule: str, **more: Any) -> Any:
    return {**schema, "x-kubernetes-validations": [{"rule": rule, **more}]}


def errors(schema: Any) -> list[str]:
    return error_messages(check_expressions(Schema(struct(x=schema)), "s"))


def messages(message: int, part: int) -> Any:
    """Returns a schema of up to 20 messages, each with a forbidden substring. The arguments are maximum lengths."""
    return array(with_rule(struct(message=string(message), part=string(part)), "!self.message.contains(self.part)"), 20)


@pytest.mark.parametrize(
    "schema",
    [
        messages(4096, 512),
        messages(1024, 1024),
        with_rule(STRING, "self.matches('^[a-z]+$') && self.size() < 10"),
        with_rule(array(STRING), "self.size() > 0 && self == oldSelf"),
        with_rule({"type": "object", "additionalProperties": string(63), "maxProperties": 4096}, "self.all(key, !key.contains('*'))"),
        with_rule(array(struct(cidr=string(43)), 400),
              "!self.exists(i, self.exists(j, i != j && cidr(i.cidr).containsCIDR(j.cidr)))"),
        with_rule(array(struct(name=string(63)), 10), "self.all(a, self.exists_one(b, a.name == b.name))"),
        with_rule(struct(a=NUMBER, b=NUMBER), "self.a < self.b", messageExpression="'a=%d b=%d'.format([self.a, self.b])"),
        array(with_rule(struct(kind=STRING, name=STRING), "self.kind != '' || self.name != ''")),
        with_rule({"x-kubernetes-int-or-string": True}, "self == oldSelf"),
    ],
)  # fmt: skip
def test_cheap_rules_are_accepted(schema: Any):
    assert errors(schema) == []


def test_expensive_rules_are_rejected():
    advice = "(try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared)"
    where = "s.properties[x].items.x-kubernetes-validations[0].rule"
    assert errors(messages(4096, 4096)) == [
        f"{where}: Forbidden: estimated rule cost exceeds budget by factor of 5.4x {advice}"
    ]
    pairs = with_rule(array(struct(names=array(STRING))), "self.all(g, g.names.all(a, g.names.all(b, a.matches(b))))")
    rule, contributed, total = errors(pairs)
    assert "estimated rule cost exceeds budget by factor of more than 100x" in rule
    assert contributed.endswith(
        "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema"
    )
    assert total.startswith(
        "s: Forbidden: x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema"
    )
    joined = with_rule(struct(a=NUMBER), "self.a > 0", messageExpression="'a is ' + string(self.a)")
    assert "estimated messageExpression cost exceeds budget by factor of more than 100x" in errors(joined)[0]


KEYS = {"type": "object", "additionalProperties": NUMBER, "maxProperties": 128}
ITEMS = array(string(50), 128)
PATTERN = "'^[a-z]([-a-z0-9]*[a-z0-9])?$'"


@pytest.mark.parametrize(
    ("schema", "rule", "factor"),
    [
        (KEYS, "self.all(k, k.matches(PATTERN))", 4.2),
        (KEYS, "self.all(k, k == 'abcdefghijklmnopqrstuvwxyz')", 1.5),
        (KEYS, "self.map(k, k).all(k, k.matches(PATTERN))", 41.5),
        (KEYS, "self.map(k, k).isSorted()", None),
        (KEYS, "self.transformMap(k, v, k).all(k, k.matches(PATTERN))", 38.1),
        (ITEMS, "self.all(k, k.matches(PATTERN))", 58.0),
        (ITEMS, "self.all(k, k.replace('a', 'bb') == 'aaa')", 17.3),
        (ITEMS, "self.map(k, k).all(k, k.matches(PATTERN))", 41.5),
        (ITEMS, "self.map(k, k).join(',').matches(PATTERN)", None),
        (ITEMS, "self.all(k, url(k).getHost() == 'a')", 10.0),
        (ITEMS, "self.all(k, !format.dns1123Label().validate(k).hasValue())", None),
        (ITEMS, "self.all(k, ['abc','def'].exists(x, x == k))", 20.0),
        (ITEMS, "self.all(k, sets.equivalent(self, [k]))", None),
        (ITEMS, "self.all(k, isIP(k))", 9.2),
        (ITEMS, "self.all(k, ip.isCanonical(k))", 16.9),
    ],
)
def test_estimates_equal_those_of_kubernetes(schema: Any, rule: str, factor: float | None):
    """`factor` is by how much kube-apiserver 1.34.3 found the rule too expensive; None means more than 100.

    It counts the length of keys as 0. Items of a list that the rule has built are as long as `self`.
    """
    rule = rule.replace("PATTERN", PATTERN)
    (found, *_) = errors(array(struct(ports=with_rule(schema, rule)), 30_000))
    assert f"by factor of {'more than 100' if factor is None else factor}x" in found


def test_a_rule_is_checked_again_if_a_field_that_it_names_differs():
    def problems(field: dict) -> str:
        rules = [{"rule": "self.host.matches('^a+$')"}]
        items = {"type": "object", "properties": {"host": field}, "x-kubernetes-validations": rules}
        schema = {"type": "object", "properties": {"items": {"type": "array", "maxItems": 1000, "items": items}}}
        return " ".join(cause.message for cause in check_expressions(Schema(schema), "schema"))

    assert problems({"type": "string", "maxLength": 10}) == ""
    assert "exceeds budget" in problems({"type": "string"})
    assert "found no matching overload" in problems({"type": "integer"})
