"""Recognizes CEL expressions whose value depends on a bug of Kubernetes 1.34 that we do not imitate.

Upstream: k8s.io/apiserver/pkg/cel/common/valuesunstructured.go.
"""

from __future__ import annotations

import re

from apiserver.client import Object
from tests.apiserver.differential.crds.objects import LIST_TYPE
from tests.apiserver.differential.crds.schemas import nodes

_LIST_OPERATOR = re.compile(r" (==|!=|in|\+) ")


def depends_on_bug(expression: str, operand: str, schema: Object) -> bool:
    """Returns whether a bug can affect an expression that uses `operand`, a value with the given schema."""
    if " + " in expression and schema.get(LIST_TYPE) == "set" and operand.isidentifier():
        return True  # `+` also adds the items to the set in the variable, which affects later comparisons
    return bool(_LIST_OPERATOR.search(expression)) and any(map(_is_unsupported_set, nodes(schema)))


def _is_unsupported_set(schema: Object) -> bool:
    """Finds the sets that 1.34 cannot compare or join. We report another error than it does."""
    items = schema.get("items", {})
    return schema.get(LIST_TYPE) == "set" and (
        items.get("type") in ("object", "array") or items.get("format") == "byte"
    )
