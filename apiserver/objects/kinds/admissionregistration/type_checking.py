"""Type checking of a ValidatingAdmissionPolicy against the schemas of the resources that it matches.

Type errors, such as a misspelled field, become warnings in the policy's status. They do not disable the policy.

Upstream: apiserver/pkg/admission/plugin/policy/validating/typechecking.go.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from apiserver.objects import api
from apiserver.objects.kinds.admissionregistration.expressions import variable_types
from apiserver.objects.kinds.admissionregistration.policy_expressions import declared_type
from apiserver.objects.kinds.custom.cel_types import type_of
from apiserver.objects.kinds.custom.cel_values import escape
from apiserver.objects.kinds.schemas import find_type
from apiserver.objects.meta import Object, Type, find_field
from apiserver.objects.meta.cel import DYN, LIST, MAP, CelType, CompileError, StructType, check_types, parse_type
from apiserver.objects.meta.structural import Schema

MAX_TYPES = 10
"""The maximum number of kinds that a policy is checked against.

It is upstream's maxTypesToCheck; further kinds get no warnings.
"""

Kind = tuple[str, Type | Object]
"""The name of a kind, with its built-in type or the openAPIV3Schema of its CRD."""

_SCALARS = {
    "string": "string", "bytes": "bytes", "int32": "int", "int64": "int", "double": "double",
    "boolean": "bool", "time": "timestamp", "microtime": "timestamp",
}  # fmt: skip


def explicit_resources(policy: api.ValidatingAdmissionPolicy) -> list[tuple[str, str, str]]:
    """Returns (group, version, plural) for each resource that the policy names without a wildcard."""
    rules = find_field(policy, "spec.matchConstraints.resourceRules", ())
    resources = {
        (group, version, resource)
        for rule in rules
        if "*" not in (*rule["apiGroups"], *rule["apiVersions"])
        for group in rule["apiGroups"]
        for version in rule["apiVersions"]
        for resource in rule["resources"]
        if "*" not in resource and "/" not in resource
    }
    return sorted(resources)[:MAX_TYPES]


def find_warnings(
    policy: api.ValidatingAdmissionPolicy, kinds: Mapping[str, Kind], params: Kind | None
) -> list[api.ExpressionWarning]:
    """Returns the expressionWarnings for the policy's status.

    Args:
        policy: The ValidatingAdmissionPolicy.
        kinds: The kinds of the objects, by "group/version, Kind=…".
        params: The kind of the parameter object.
    """
    spec = policy.get("spec") or {}
    checked = {name: _declare_variables(spec, _type_of(*kind), params) for name, kind in kinds.items()}
    warnings: list[api.ExpressionWarning] = []
    for index, rule in enumerate(spec.get("validations") or ()):
        expressions = {"expression": rule.get("expression"), "messageExpression": rule.get("messageExpression")}
        for field, expression in expressions.items():
            problems = [
                f"{name}: {why}\n" for name, cel_type in checked.items() for why in _type_errors(cel_type, expression)
            ]
            if problems:
                where = f"spec.validations[{index}].{field}"
                warnings.append({"fieldRef": where, "warning": "\n".join(problems)})
    return warnings


def _declare_variables(
    spec: api.ValidatingAdmissionPolicySpec, object_type: CelType, params: Kind | None
) -> dict[str, CelType]:
    """Returns the types of all CEL variables, for objects of one kind."""
    own: dict[str, CelType] = {}
    types = variable_types(variables=own) | {"object": object_type, "oldObject": object_type}
    del types["authorizer.requestResource"]  # upstream does not declare it here, and so warns about each use
    if spec.get("paramKind"):
        types["params"] = DYN if params is None else _type_of(*params)
    for variable in spec.get("variables") or ():
        try:
            own[variable["name"]] = declared_type(check_types(variable["expression"], types).type)
        except CompileError:
            own[variable["name"]] = DYN
    return types


def _type_errors(types: Mapping[str, CelType], expression: str | None) -> Iterator[str]:
    try:
        check_types(expression or "true", types)
    except CompileError as error:
        yield str(error)


def _type_of(kind: str, schema: Type | Object) -> CelType:
    name = f"{kind}0"  # Kubernetes appends a random number
    if isinstance(schema, Type):
        return _to_cel_type(schema, name) or DYN
    cel_type = type_of(Schema(schema), name, is_resource=True)
    if not isinstance(cel_type, StructType):
        return DYN
    metadata = _to_cel_type(find_type("meta.v1.ObjectMeta"), f"{name}.metadata") or DYN
    return StructType(name, {**(cel_type.fields or {}), "metadata": metadata})


def _to_cel_type(type_: Type, name: str) -> CelType | None:
    """Converts an API type to a CEL type. Objects are named by their paths, so they all have different types.

    Returns None for a quantity, and for a list or map of quantities: a quantity has no single type in OpenAPI.
    """
    if type_.kind == "struct":
        return StructType(name, _Fields(type_, name))
    if type_.kind == "list" and type_.item is not None:
        item = _to_cel_type(type_.item, f"{name}.@idx")
        return item and CelType(LIST, item)
    if type_.kind == "map" and type_.item is not None:
        item = _to_cel_type(type_.item, f"{name}.@elem")
        return item and CelType(MAP, parse_type("string"), item)
    if type_.kind == "raw":
        return StructType(name, {})
    return None if type_.kind == "quantity" else parse_type(_SCALARS.get(type_.kind, "dyn"))


class _Fields(Mapping[str, CelType]):
    """The fields of a struct, by their escaped names. Their types are created lazily, because a type can be recursive."""

    def __init__(self, type_: Type, name: str) -> None:
        self._name = name
        self._types = {escape(key) or key: field.type for key, field in type_.fields.items()}

    def __getitem__(self, key: str) -> CelType:
        cel_type = _to_cel_type(self._types[key], f"{self._name}.{key}")
        if cel_type is None:
            raise KeyError(key)
        return cel_type

    def __iter__(self) -> Iterator[str]:
        return (key for key in self._types if key in self)

    def __len__(self) -> int:
        return sum(1 for _ in self)
