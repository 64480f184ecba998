"""The selectors of access reviews."""

from __future__ import annotations

import pytest

from apiserver.objects.kinds.authorization import selector_errors


@pytest.mark.parametrize(("operators", "outcome"), [(["New"], "ignored"), (["Exists", "New"], "partially ignored")])
def test_requirements_with_unknown_operators_are_ignored(operators, outcome):
    selector = {"requirements": [{"key": "a", "operator": operator} for operator in operators]}
    errors = selector_errors({"resourceAttributes": {"labelSelector": selector}})
    assert list(errors) == [f"spec.resourceAttributes.labelSelector {outcome} due to parse error"]
