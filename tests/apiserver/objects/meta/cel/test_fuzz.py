"""Random CEL expressions, valid or not: each has a value or raises one of three errors, and none takes long."""

from __future__ import annotations

import random

import pytest

from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.objects.meta.cel import (
    DYN,
    Budget,
    CompileError,
    CostError,
    EvaluationError,
    check_types,
    compile_expression,
    estimate_cost,
)
from apiserver.objects.meta.cel.functions import functions

DATA = {"o": {"a": [1, "x", None, {"c": 1.5}], "k": "v"}, "l": [3, 1, 2], "s": "hello"}
ATOMS = (
    *DATA, "x", "1", "2u", "1.5", "-1", "'a'", "b'x'", "null", "true", "'%s %d'", "'1h'", "'10.0.0.0/8'",
    "'2026-01-01T00:00:00Z'",
)  # fmt: skip
OPERATORS = ("+", "-", "*", "/", "%", "==", "!=", "<", ">=", "in", "&&", "||")
MACROS = (
    "all",
    "exists",
    "map",
    "filter",
    "exists_one",
    "transformList",
    "transformMap",
    "transformMapEntry",
    "optMap",
)
with using_features(find_features(DEFAULT_VERSION)):
    NAMES = sorted(name for name in functions() if name[0].isalpha())


def generate(choose: random.Random, depth: int) -> str:
    """A random expression of at most this depth."""

    def part() -> str:
        return generate(choose, depth - 1)

    if depth == 0 or choose.random() < 0.2:
        return choose.choice(ATOMS)
    forms = (
        lambda: f"{part()} {choose.choice(OPERATORS)} {part()}",
        lambda: f"{choose.choice(NAMES)}({', '.join(part() for _ in range(choose.randrange(4)))})",
        lambda: (
            f"{part()}.{choose.choice(NAMES).split('.')[-1]}({', '.join(part() for _ in range(choose.randrange(3)))})"
        ),
        lambda: f"{part()}.{choose.choice(MACROS)}(x, {', '.join(part() for _ in range(choose.randrange(1, 4)))})",
        lambda: f"[{part()}, {part()}][{part()}]",
        lambda: f"{{{part()}: {part()}}}",
        lambda: f"({part()} ? {part()} : {part()})",
        lambda: f"dyn({part()})",
        lambda: f"{part()} {part()}",
    )
    return choose.choice(forms)()


@pytest.mark.parametrize(
    "count", [pytest.param(1_000, id="few"), pytest.param(200_000, id="many", marks=pytest.mark.slow)]
)
def test_random_expressions_raise_only_known_errors(count: int):
    choose, types, valued = random.Random(count), dict.fromkeys(DATA, DYN), 0
    for _ in range(count):
        text = generate(choose, choose.randrange(1, 5))
        try:
            estimate_cost(check_types(text, types))
            compile_expression(text, types).evaluate(DATA, Budget(50_000))
            valued += 1
        except CompileError, EvaluationError, CostError:
            pass
        except Exception as error:
            raise AssertionError(text) from error
    assert valued > count / 50, "too few expressions have a value"
