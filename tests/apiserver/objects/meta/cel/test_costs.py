"""The cost limits of CEL expressions, which bound the time and memory that an expression can need."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.objects.meta.cel import (
    BIND,
    DYN,
    Budget,
    CelAuthorizer,
    CheckResult,
    CostError,
    compile_expression,
    parse_type,
)
from apiserver.objects.meta.cel.program import MAX_CALL_COST, MAX_TOTAL_COST
from tests.helpers.repetitions import integration_after

# With a = [l, l, l], the list e contains the items of l 30,000 times. It takes little memory, because the lists are shared.
NESTED = "cel.bind(a, %s, cel.bind(b, [a, a, a, a, a, a, a, a, a, a], cel.bind(c, [b, b, b, b, b, b, b, b, b, b], %s)))"
MILLION = "cel.bind(d, [c, c, c, c, c, c, c, c, c, c], cel.bind(e, [d, d, d, d, d, d, d, d, d, d], %s))"


def cost(text: str, limit: int = MAX_TOTAL_COST, **data: Any) -> int:
    """The cost of evaluating an expression with these variables. Raises CostError above the limit."""
    budget = Budget(limit)
    types = {name: parse_type("kubernetes.authorization.Authorizer") if name == "authorizer" else DYN for name in data}
    compile_expression(text, {**types, BIND: DYN}).evaluate(data, budget)
    return limit - budget.left


@pytest.mark.parametrize(
    "text",
    integration_after(
        8,
        [
            "l.all(x, l.all(y, l.all(z, x + y + z >= 0)))",
            "l.map(x, l.map(y, l)).size() > 0 && l.map(x, l.map(y, l.map(z, 'a'))).size() > 0",
            "l.map(x, s + s + s + s + s).size() > 0",
            "s.replace('', s).size() > 0",
            "('%.99999999' + 'f').format([1.0]).size() > 0",
            "cel.bind(a, l + l + l + l + l + l + l + l, l.all(x, size(a + a) > 0))",
            "l.map(x, s).join('-').size() > 0",
            "'%s%s%s'.format([l.map(x, s), l.map(x, s), l.map(x, s)]).size() > 0",
            NESTED % ("[l, l, l]", MILLION % "e == [d, d, d, d, d, d, d, d, d, d]"),
            NESTED % ("[l, l, l]", MILLION % "'%s'.format([e]).size() > 0"),
            NESTED % ("[l, l, l]", MILLION % "[e].indexOf([d, d, d, d, d, d, d, d, d, d]) == 0"),
            "l.all(x, s.matches('^(x|y|z)*(x|y|z)*$'))",
            "l.map(x, l.map(y, timestamp('2026-01-01T00:00:00Z'))).size() > 0",
            "lists.range(-9000000000000000000).size() > 0 || l.all(x, l.all(y, l.all(z, true)))",
            "lists.range(1000).distinct().size() > 0",
            "l.all(x, l.all(y, x > 20 || !('a' in l)))",
            "s.lastIndexOf(s.substring(25000) + 'y', 0) > 0",
            "s.findAll('x.*b|x').size() > 0",
            "cel.bind(u, url('http://x/?' + s), l.all(x, u.getQuery().size() == 1))",
            "cel.bind(u, url('http://' + s), l.all(x, u.getPort() == ''))",
            "l.all(x, cidr('10.0.0.0/8').containsIP(s))",
            "l.all(x, int(s) == 1)",
            "l.all(x, double(s) == 1.0)",
            "l.all(x, timestamp(x).getHours(string(x)) == 0)",
            "l.all(x, !''.matches('a{1000}' + string(x)))",
        ],
    ),
)
def test_expensive_expressions_are_cancelled(text: str):
    with pytest.raises(CostError, match="operation cancelled: actual cost limit exceeded"):
        cost(text, 50_000, l=list(range(300)), s="x" * 50_000)


def test_no_long_string_is_built_above_the_limit():
    budget = Budget(50_000)
    with pytest.raises(CostError):
        compile_expression("'%s'.format([l])", {"l": DYN}).evaluate({"l": ["x" * 50_000] * 300}, budget)
    assert budget.left > -10_000


def test_only_the_needed_items_of_a_map_are_read():
    class Counted(dict[str, int]):
        read = 0

        def __iter__(self) -> Any:
            for item in super().__iter__():
                self.read += 1
                yield item

    counted = Counted({"a": 1, "b": 2, "c": 3})
    assert compile_expression("m.exists(key, key == 'a')", {"m": DYN}).evaluate({"m": counted}, Budget()) is True
    assert counted.read == 2  # the cost depends on whether there is another item


def test_cost_grows_with_the_data():
    assert cost("l.all(x, x >= 0)", l=[1] * 10) < 100
    assert 50 * cost("l.all(x, x >= 0)", l=[1] * 10) < cost("l.all(x, x >= 0)", l=[1] * 1000) < 10_000
    assert cost("s.contains('a')", s="x" * 1000) > cost("s.contains('a')", s="x") + 90


def test_expressions_can_ask_the_authorizer_only_twice():
    authorizer = CelAuthorizer(lambda **attributes: CheckResult(True))
    check = "authorizer.group('').resource('pods').check('get').allowed()"
    assert 700_000 < cost(f"{check} && {check}", authorizer=authorizer) < MAX_CALL_COST
    with pytest.raises(CostError):
        cost(f"{check} && {check} && {check}", authorizer=authorizer)


def test_evaluations_can_share_a_budget():
    budget = Budget(80)
    compiled = compile_expression("l.all(x, x > 0)", {"l": DYN})
    assert compiled.evaluate({"l": [1] * 10}, budget) is True
    with pytest.raises(CostError):
        compiled.evaluate({"l": [1] * 10}, budget)
    assert budget.left < 0
    with pytest.raises(CostError):
        compile_expression("true", {}).evaluate({}, budget)
