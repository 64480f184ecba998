"""Differential test against Google's C++ CEL evaluator: each expression has the same value or fails in both."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.objects.meta.cel import DYN, Budget, CompileError, EvaluationError, compile_expression
from tools.install_libraries import KNOWN_GAPS

NO_WHEEL = "does not apply: cel-expr-python has no wheel for this version of Python"
cel = pytest.importorskip("cel_expr_python.cel", reason=NO_WHEEL if "cel-expr-python" in KNOWN_GAPS else None)

DATA = {"i": 7, "d": 2.5, "s": "hello world", "l": [3, 1, 2], "m": {"a": 1, "b": {"c": "x"}}, "n": None}
FEW = ("i", "s", "l", "m", "m.b.d", "l[1]", "true")
MANY = (*FEW, "d", "n", "m.b.c", "l[9]", "-3", "0", "'7'", "1.5", "[]", "{}")
UNARY = (
    "!{}", "-{}", "size({})", "int({})", "string({})", "double({})", "type({}) == int", "{}.all(x, x > 1)", "{}.map(x, 1)",
    "{}.exists(x, x == 'a')", "has(m.b.c) ? {} : 1", "{}.split('o')", "{}.upperAscii()", "bool({})",
)  # fmt: skip
BINARY = (
    "{} + {}", "{} - {}", "{} * {}", "{} / {}", "{} % {}", "{} == {}", "{} != {}", "{} < {}", "{} >= {}", "{} in {}",
    "{} && {}", "{} || {}", "{}.startsWith({})", "{}.contains({})", "{}[{}]",
)  # fmt: skip


def _theirs(environment: Any, text: str) -> Any:
    try:
        made = environment.compile(text).eval(data=DATA)
        return "error" if made.type().name() == "ERROR" else made.plain_value()
    except RuntimeError, ValueError, TypeError:
        return "error"


def _ours(text: str) -> Any:
    try:
        return compile_expression(text, dict.fromkeys(DATA, DYN)).evaluate(DATA, Budget())
    except CompileError, EvaluationError:
        return "error"


@pytest.mark.parametrize("values", [pytest.param(FEW, id="few"), pytest.param(MANY, id="many", marks=pytest.mark.slow)])
def test_both_evaluators_agree(values):
    from cel_expr_python.ext import ext_strings

    environment = cel.NewEnv(variables=dict.fromkeys(DATA, cel.Type.DYN), extensions=[ext_strings.ExtStrings()])
    dynamic = [f"dyn({value})" for value in values]
    texts = [form.format(value) for form in UNARY for value in dynamic]
    texts += [form.format(one, other) for form in BINARY for one in dynamic for other in dynamic]
    wrong = []
    for text in texts:
        if text == "int(dyn(true))":  # an error in cel-go, which Kubernetes uses
            continue
        ours, theirs = _ours(text), _theirs(environment, text)
        if " in " in text and (ours, theirs) == (
            False,
            "error",
        ):  # cel-go finds no list or null among the keys of a map
            continue
        if type(ours) is not type(theirs) or ours != theirs:
            wrong.append(f"{text}: {ours!r}, but {theirs!r}")
    assert not wrong, f"{len(wrong)} of {len(texts)} expressions differ:\n" + "\n".join(wrong[:60])
