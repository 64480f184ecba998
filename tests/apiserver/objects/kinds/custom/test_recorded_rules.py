"""Rules get the estimated cost or the compile error that kube-apiserver 1.34.3 gave them.

In testdata/rules.txt, each line is a rule on `FIELDS`, then " => ", and then its cost or its first error. A rule that begins with
"?" has optionalOldSelf. The server reveals a cost in the factor by which the rule exceeds the limit, if the rule is in a map
that is just large enough.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest

from apiserver.objects.kinds.custom.rule_checks import MAX_COST, check_expressions
from apiserver.objects.meta.structural import Schema

LINES = (Path(__file__).parent / "testdata" / "rules.txt").read_text(encoding="utf-8").splitlines()
INTEGER = {"type": "integer"}


def string(max_length: int, **more: Any) -> Any:
    return {"type": "string", "maxLength": max_length, **more}


def array(items: Any, max_items: int) -> Any:
    return {"type": "array", "items": items, "maxItems": max_items}


def mapping(values: Any, max_properties: int) -> Any:
    return {"type": "object", "additionalProperties": values, "maxProperties": max_properties}


def struct(**fields: Any) -> Any:
    return {"type": "object", "properties": fields}


FIELDS = {
    "s": string(30),
    "t": string(7),
    "namespace": string(12),
    "long": {"type": "string"},
    "e": {"type": "string", "enum": ["a", "é" * 12]},
    "i": INTEGER,
    "n": {**INTEGER, "nullable": True},
    "d": {"type": "number"},
    "b": {"type": "boolean"},
    "y": string(90, format="byte"),
    "ts": {"type": "string", "format": "date-time"},
    "dt": string(9, format="datetime"),
    "day": {"type": "string", "format": "date"},
    "du": {"type": "string", "format": "duration"},
    "io": {"x-kubernetes-int-or-string": True, "maxLength": 20},
    "ls": array(string(11), 6),
    "li": array(INTEGER, 13),
    "ll": array(array(string(5), 3), 4),
    "lo": array(struct(a=string(21), k=INTEGER, l=array(string(9), 3)), 7),
    "m": mapping(string(17), 5),
    "ml": mapping(array(string(3), 8), 2),
    "o": struct(a=string(40), k=INTEGER),
    "p": struct(a=string(40), k=INTEGER),
    "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": True},
    "raw": {"x-kubernetes-preserve-unknown-fields": True},
    "anymap": {"type": "object", "additionalProperties": True},
}


def first_error(rule: str, cardinality: int) -> str:
    source = {"rule": rule.removeprefix("?"), **({"optionalOldSelf": True} if rule.startswith("?") else {})}
    schema = struct(x=mapping({**struct(**FIELDS), "x-kubernetes-validations": [source]}, cardinality))
    causes = check_expressions(Schema(schema), "s")
    return causes[0].message.partition("\n")[0] if causes else ""


@pytest.mark.parametrize("line", [line for line in LINES if line and not line.startswith("#")])
def test_cost_or_error(line: str):
    rule, expected = line.split(" => ")
    if not expected.isdigit():
        assert expected in first_error(rule, 1)
        return
    cardinality = MAX_COST // max(int(expected), 1) * 11 // 10
    error = first_error(rule, cardinality)
    factor = re.search(r"factor of ([\d.]+)x", error)
    assert (str(round(float(factor[1]) * MAX_COST / cardinality)) if factor else error or "0") == expected
