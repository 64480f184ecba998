"""The types of the variables in admission policies. The expected errors are those of kube-apiserver 1.34.3."""

from __future__ import annotations

import pytest

from apiserver.objects.kinds.admissionregistration.policy_expressions import PolicyExpressions


@pytest.mark.parametrize(
    ("variable", "expression", "error"),
    [
        ("1", "namespaceObject.spec.nothing == 1", "undefined field 'nothing'"),
        ("1", "namespaceObject.status.conditions.all(c, c.lastTransitionTime > timestamp(0))", ""),
        ("1", "null", "must evaluate to bool but got null_type"),
        ("1", "object.a in [object.b, 'a']", "expected type 'dyn' but found 'string'"),
        ("1", "object.a.find('(') == ''", "Internal error: program instantiation failed: error parsing regexp"),
        ("1", "jsonpatch.escapeKey('a') == ''", "undeclared reference to 'jsonpatch'"),
        ("variables.v", "true", "undefined field 'v'"),
        ("request.kind", "variables.v.nothing == 1", ""),
        ("quantity('1')", "variables.v == 1", ""),
        ("[request.kind]", "variables.v == 1", "applied to '(list(dyn), int)'"),
        ("duration('1s')", "variables.v == 1", "applied to '(duration, int)'"),
    ],
)
def test_expressions_are_type_checked(variable: str, expression: str, error: str):
    policy = PolicyExpressions({"variables": [{"name": "v", "expression": variable}]})
    causes = [*policy.problems, *policy.check("expression", expression, "bool")]
    assert [error in cause.message for cause in causes] == ([True] if error else [])
