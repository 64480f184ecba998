"""Compiles the CEL expressions of webhooks and admission policies.

The expressions can use these variables:

    object, oldObject            the object that will be stored, and the stored one; null if there is none
    request                      the request, as in an AdmissionReview
    namespaceObject              the namespace; null for cluster-scoped objects, and in matchConditions
    authorizer                   checks permissions; authorizer.requestResource checks them on the requested resource
    params, variables            only in policies: the parameter object of the binding, and the variables of the policy

Upstream: apiserver/pkg/admission/plugin/cel/compile.go.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import lru_cache

from apiserver.features import FeatureSet, current_features
from apiserver.objects.meta.cel import (
    DYN,
    LIST,
    CelType,
    CompileError,
    Program,
    StructType,
    compile_expression,
    parse_type,
)

_STRING, _STRINGS, _LABELS = parse_type("string"), parse_type("list(string)"), parse_type("map(string, string)")
_KIND = StructType("kubernetes.GroupVersionKind", dict.fromkeys(("group", "version", "kind"), _STRING))
_RESOURCE = StructType("kubernetes.GroupVersionResource", dict.fromkeys(("group", "version", "resource"), _STRING))
_USER = StructType(
    "kubernetes.UserInfo",
    {"username": _STRING, "uid": _STRING, "groups": _STRINGS, "extra": parse_type("map(string, list(string))")},
)
_REQUEST = StructType(
    "kubernetes.AdmissionRequest",
    {
        "kind": _KIND, "resource": _RESOURCE, "subResource": _STRING, "requestKind": _KIND, "requestResource": _RESOURCE,
        "requestSubResource": _STRING, "name": _STRING, "namespace": _STRING, "operation": _STRING, "userInfo": _USER,
        "dryRun": parse_type("bool"), "options": DYN,
    },
)  # fmt: skip
_METADATA = StructType(
    "kubernetes.NamespaceMetadata",
    {
        "name": _STRING, "generateName": _STRING, "namespace": _STRING, "labels": _LABELS, "annotations": _LABELS,
        "UID": _STRING, "creationTimestamp": parse_type("timestamp"), "deletionGracePeriodSeconds": parse_type("int"),
        "deletionTimestamp": parse_type("timestamp"), "generation": parse_type("int"), "resourceVersion": _STRING,
        "finalizers": _STRINGS,
    },
)  # fmt: skip
_CONDITION = StructType(
    "kubernetes.NamespaceCondition",
    {**dict.fromkeys(("status", "type", "message", "reason"), _STRING), "lastTransitionTime": parse_type("timestamp")},
)
_NAMESPACE = StructType(
    "kubernetes.Namespace",
    {
        "metadata": _METADATA,
        "spec": StructType("kubernetes.NamespaceSpec", {"finalizers": _STRINGS}),
        "status": StructType("kubernetes.NamespaceStatus", {"conditions": CelType(LIST, _CONDITION), "phase": _STRING}),
    },
)

_REQUEST_TYPES = {"object": DYN, "oldObject": DYN, "request": _REQUEST, "namespaceObject": _NAMESPACE}
_AUTHORIZER_TYPES = {
    "authorizer": parse_type("kubernetes.authorization.Authorizer"),
    "authorizer.requestResource": parse_type("kubernetes.authorization.ResourceCheck"),
}


def variable_types(
    *, has_params: bool = False, has_authorizer: bool = True, variables: Mapping[str, CelType] | None = None
) -> dict[str, CelType]:
    """Returns the types of all CEL variables. `variables` holds a policy's own variables; it is None for a webhook."""
    types: dict[str, CelType] = dict(_REQUEST_TYPES)
    if has_params:
        types["params"] = DYN
    if has_authorizer:
        types |= _AUTHORIZER_TYPES
    if variables is not None:
        types["variables"] = StructType("kubernetes.variables", variables)
    return types


def compile_with_types(
    expression: str,
    types: Mapping[str, CelType],
    *wanted: str,
    structs: Callable[[str], StructType | None] = lambda name: None,
) -> Program:
    """Compiles an expression. `wanted` lists the allowed result types; by default all are allowed.

    Raises ValueError with Kubernetes' message.
    """
    try:
        compiled = compile_expression(expression, types, structs)
    except CompileError as error:
        raise ValueError(f"{error.stage} failed: {error}") from None
    actual_type = "null_type" if compiled.type == parse_type("null") else str(compiled.type)
    if wanted and actual_type not in wanted:
        allowed = wanted[0] if len(wanted) == 1 else f"one of [{' '.join(wanted)}]"
        raise ValueError(f"must evaluate to {allowed} but got {actual_type}")
    return compiled


def compile_condition(expression: str, has_params: bool = False) -> Program:
    """Compiles one of the `matchConditions`. Raises ValueError."""
    return _compile_condition(expression, has_params, current_features())


@lru_cache(maxsize=1024)
def _compile_condition(expression: str, has_params: bool, _features: FeatureSet) -> Program:
    return compile_with_types(expression, variable_types(has_params=has_params), "bool")


def find_compile_error(expression: str, has_params: bool = False) -> str:
    """Returns the compile error of a match condition, or "" if it compiles."""
    try:
        compile_condition(expression, has_params)
    except ValueError as error:
        return str(error)
    return ""
