"""CEL expressions have the values, errors and costs that were recorded from kube-apiserver 1.34.3. See cases.py."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.objects.kinds.custom.cel_types import type_of
from apiserver.objects.kinds.custom.cel_values import to_cel
from apiserver.objects.meta.cel import (
    DYN,
    Budget,
    CompileError,
    EvaluationError,
    check_types,
    compile_expression,
    nodes,
)
from apiserver.objects.meta.cel.functions import functions
from apiserver.objects.meta.cel.program import MAX_TOTAL_COST
from apiserver.objects.meta.structural import Schema
from tests.apiserver.server.cel_cases import cases

FILES = sorted(cases.TESTDATA.glob("*.txt"))
VERSIONS = {"newer": [DEFAULT_VERSION], "older": ["1.34"], "list_extension": ["1.35"], "list_extension_costs": ["1.35"]}
"""The versions that some files are tested with. The others hold for the oldest and the newest version."""
with using_features(find_features(DEFAULT_VERSION)):
    SCHEMA = Schema(cases.SCHEMA)
    VARIABLES = {"self": type_of(SCHEMA) or DYN}
    SHOW = compile_expression("'%s'.format([values])", {"values": DYN})


def evaluate(expression: str, budget: Budget) -> Any:
    return compile_expression(expression, VARIABLES).evaluate({"self": to_cel(cases.VALUE, SCHEMA)}, budget)


def result_of(expression: str) -> str:
    try:
        return SHOW.evaluate({"values": [evaluate(expression, Budget())]}, Budget())[1:-1]
    except CompileError:
        return cases.REJECTED
    except EvaluationError as error:
        return f"error: {error}"


def cost_of(expression: str) -> str:
    budget = Budget()
    evaluate(expression, budget)
    return str(MAX_TOTAL_COST - budget.left)


@pytest.mark.parametrize(
    ("file", "version"),
    [
        pytest.param(file, version, id=f"{file.stem}-{version}")
        for file in FILES
        for version in VERSIONS.get(file.stem, ["1.34", DEFAULT_VERSION])
    ],
)
def test_results_are_those_of_kubernetes(file: Path, version: str):
    find = cost_of if cases.has_costs(file) else result_of
    with using_features(find_features(version)):
        differences = [
            f"{expression}\n    ours {found}\n    real {recorded}"
            for expression, recorded in cases.load(file).items()
            if (found := find(expression)) != recorded
        ]
    assert not differences, "\n".join(differences)


@pytest.mark.integration
@pytest.mark.usefixtures("default_version")
def test_each_overload_has_a_recorded_case():
    """Only calls that the checker resolves to one overload count. Functions that only admission policies have are left out."""
    files = [file for file in FILES if not cases.has_costs(file) and file.stem != "older"]
    results = {expression: result for file in files for expression, result in cases.load(file).items()}
    valued = [each for each, result in results.items() if not result.startswith((cases.REJECTED, "error"))]
    pending = [check_types(each, VARIABLES) for each in valued]
    used = set()
    while pending:
        node = pending.pop()
        pending += node.children
        if isinstance(node, nodes.Call) and len(node.overloads) == 1:
            used.add(node.overloads[0])
    unused = [
        f"{each.name}({', '.join(map(str, each.parameters))})"
        for name, overloads in functions().items()
        if not name.startswith("jsonpatch.")
        for each in overloads
        if each not in used and not any("authorization" in parameter.name for parameter in each.parameters)
    ]
    assert not unused
