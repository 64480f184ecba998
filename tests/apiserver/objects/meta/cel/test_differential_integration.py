"""Differential test against Google's C++ CEL evaluator: each expression has the same value or fails in both."""

from __future__ import annotations

import pickle
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from apiserver.objects.meta.cel import DYN, Budget, CompileError, EvaluationError, compile_expression
from tests.helpers.waiting import WAIT_S

PEER_PYTHON = Path(sys.prefix, "cel/bin/python")
"""Where `make integration` installs cel-expr-python."""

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


def _theirs(texts: list[str]) -> list[Any]:
    if not PEER_PYTHON.exists():
        pytest.skip("cel-expr-python is missing; `make integration` installs it if there is python3.14")
    command = [PEER_PYTHON, "-I", Path(__file__).with_name("peer.py")]
    request = pickle.dumps((DATA, texts))
    return pickle.loads(
        subprocess.run(command, input=request, stdout=subprocess.PIPE, check=True, timeout=WAIT_S).stdout
    )


def _ours(text: str) -> Any:
    try:
        return compile_expression(text, dict.fromkeys(DATA, DYN)).evaluate(DATA, Budget())
    except CompileError, EvaluationError:
        return "error"


@pytest.mark.parametrize("values", [pytest.param(FEW, id="few"), pytest.param(MANY, id="many", marks=pytest.mark.slow)])
def test_both_evaluators_agree(values):
    dynamic = [f"dyn({value})" for value in values]
    texts = [form.format(value) for form in UNARY for value in dynamic]
    texts += [form.format(one, other) for form in BINARY for one in dynamic for other in dynamic]
    wrong = []
    for text, theirs in zip(texts, _theirs(texts), strict=True):
        if text == "int(dyn(true))":  # an error in cel-go, which Kubernetes uses
            continue
        ours = _ours(text)
        if " in " in text and (ours, theirs) == (False, "error"):
            continue  # cel-go finds no list or null among the keys of a map
        if type(ours) is not type(theirs) or ours != theirs:
            wrong.append(f"{text}: {ours!r}, but {theirs!r}")
    assert not wrong, f"{len(wrong)} of {len(texts)} expressions differ:\n" + "\n".join(wrong[:60])
