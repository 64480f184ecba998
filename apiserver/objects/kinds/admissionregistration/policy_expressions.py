"""Compiles the CEL expressions of an admission policy, and converts their results to JSON.

The expressions can use the variables of the policy. Mutations can also create `Object{…}`, `Object.spec{…}` (and so on
for inner fields) and `JSONPatch{…}`.

Upstream: apiserver/pkg/admission/plugin/cel/composition.go, apiserver/pkg/cel/mutation.
"""

from __future__ import annotations

from base64 import b64encode
from functools import partial
from typing import Any

from apiserver.errors import Cause
from apiserver.objects import api
from apiserver.objects.kinds.admissionregistration.expressions import compile_with_types, variable_types
from apiserver.objects.meta import compile_failure
from apiserver.objects.meta.cel import (
    DYN,
    LIST,
    MAP,
    Budget,
    CelType,
    CostError,
    Duration,
    Program,
    StructType,
    Timestamp,
    format_cel_duration,
    format_timestamp,
    parse_type,
)

OBJECT, JSON_PATCH = "Object", "JSONPatch"
_STRING = parse_type("string")
_SCALARS = tuple(map(parse_type, ("bool", "bytes", "double", "duration", "int", "null", "string", "timestamp", "uint")))
_JSON_PATCH = StructType(JSON_PATCH, {"op": _STRING, "path": _STRING, "from": _STRING, "value": DYN})


class ObjectValue(dict[str, Any]):
    """The value of an `Object{…}` literal. Its type name must match the field path where it is used."""

    def __init__(self, type_name: str, fields: dict[str, Any]) -> None:
        super().__init__(fields)
        self.type_name = type_name


def _find_struct(name: str) -> StructType | None:
    if name == JSON_PATCH:
        return _JSON_PATCH
    is_object = name == OBJECT or name.startswith(f"{OBJECT}.")
    return StructType(name, None, partial(ObjectValue, name)) if is_object else None


def declared_type(type_: CelType) -> CelType:
    """Returns the declared type of a policy variable from its expression's type (convertCelTypeToDeclType).

    Objects, optionals and the types of CEL libraries become dyn.
    """
    if type_.name in (LIST, MAP):
        return CelType(type_.name, *map(declared_type, type_.parameters))
    return type_ if type_ in _SCALARS else DYN


class PolicyExpressions:
    """Compiles the expressions of one policy.

    Attributes:
        variables: The compiled policy variables, by name.
        problems: The errors of the variables that do not compile.
    """

    def __init__(self, spec: api.ValidatingAdmissionPolicySpec | api.MutatingAdmissionPolicySpec) -> None:
        self.variables: dict[str, Program] = {}
        self.problems: list[Cause] = []
        self._has_params = spec.get("paramKind") is not None
        self._is_mutating = "mutations" in spec
        self._types: dict[str, CelType] = {}
        for index, variable in enumerate(spec.get("variables") or ()):
            name, expression = variable.get("name", ""), variable.get("expression") or ""
            if not expression.strip():
                continue  # reported by the validation of the policy
            try:  # a variable can use only those before it, and cannot create objects or patches
                types = variable_types(has_params=self._has_params, variables=self._types)
                compiled = self.variables[name] = compile_with_types(expression, types)
                self._types[name] = declared_type(compiled.type)
            except ValueError as error:
                self._types[name] = DYN
                self.problems.append(compile_failure(f"spec.variables[{index}].expression", expression, str(error)))

    def compile(self, expression: str, *wanted: str, has_authorizer: bool = True) -> Program:
        """Compiles an expression whose result type must be in `wanted`, if given.

        Raises ValueError with Kubernetes' message.
        """
        types = variable_types(has_params=self._has_params, has_authorizer=has_authorizer, variables=self._types)
        return compile_with_types(
            expression, types, *wanted, structs=_find_struct if self._is_mutating else lambda name: None
        )

    def check(self, path: str, expression: str | None, *wanted: str, has_authorizer: bool = True) -> list[Cause]:
        """Returns the compile errors of the expression at `path`. A missing expression is valid."""
        if not (expression or "").strip():
            return []
        try:
            self.compile(str(expression), *wanted, has_authorizer=has_authorizer)
        except ValueError as error:
            return [compile_failure(path, str(expression), str(error))]
        return []


def to_json(value: Any, path: str, budget: Budget) -> Any:
    """Converts the value of an expression to JSON.

    `path` is the required type name of an `Object…` value; "" allows any. The conversion is charged to the cost budget,
    because a value can contain the same element many times. Raises ValueError.
    """
    budget.left -= 1 + (len(value) if isinstance(value, str | bytes) else 0)
    if budget.left < 0:
        raise CostError
    if isinstance(value, ObjectValue) and path and value.type_name != path:
        why = f'unexpected type name "{value.type_name}", expected "{path}", which matches field name path from root Object type'
        raise ValueError(f"type mismatch: {why}")
    if isinstance(value, dict):
        if any(not isinstance(key, str) for key in value):
            raise ValueError("map keys must be strings")
        is_object, inside = isinstance(value, ObjectValue), path or getattr(value, "type_name", "")
        return {key: to_json(inner, f"{inside}.{key}" if is_object else path, budget) for key, inner in value.items()}
    if isinstance(value, list):
        return [to_json(member, path, budget) for member in value]
    if isinstance(value, Timestamp):
        return format_timestamp(value)
    if isinstance(value, Duration):
        return format_cel_duration(value)
    if value is None or isinstance(value, str | bool | float):
        return value
    if isinstance(value, int):
        return int(value)
    if isinstance(value, bytes):
        return b64encode(value).decode()
    raise ValueError(f"a value of type {type(value).__name__} cannot be written as JSON")
