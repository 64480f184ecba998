"""Type checking of a ValidatingAdmissionPolicy against the schemas of the resources that it matches.

Type errors, such as a misspelt field, become warnings in the policy's status. They do not disable the policy.

Upstream: apiserver/pkg/admission/plugin/policy/validating/typechecking.go.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from apiserver.objects.kinds.admissionregistration.policy_expressions import PolicyExpressions
from apiserver.objects.meta import Object, Type, find_field
from apiserver.objects.meta.cel import DYN, LIST, MAP, CelType, StructType, parse_type

MAX_TYPES = 10
"""The maximum number of kinds that a policy is checked against."""

_SCALARS = {
    "string": "string", "quantity": "string", "bytes": "bytes", "int32": "int", "int64": "int", "double": "double",
    "boolean": "bool", "time": "timestamp", "microtime": "timestamp",
}  # fmt: skip


def find_named(policy: Object) -> list[tuple[str, str, str]]:
    """Returns (group, version, plural) for each resource that the policy names without a wildcard."""
    rules = find_field(policy, "spec.matchConstraints.resourceRules", ())
    found = {
        (group, version, resource)
        for rule in rules
        if "*" not in (*rule["apiGroups"], *rule["apiVersions"])
        for group in rule["apiGroups"]
        for version in rule["apiVersions"]
        for resource in rule["resources"]
        if "*" not in resource and "/" not in resource
    }
    return sorted(found)[:MAX_TYPES]


def find_warnings(policy: Object, types: Mapping[str, Type], params: Type | None) -> list[Object]:
    """Returns the expressionWarnings for the policy's status.

    Args:
        policy: The ValidatingAdmissionPolicy.
        types: The object types, by "group/version, Kind=…".
        params: The type of the parameter object.
    """
    spec = policy.get("spec") or {}
    params_types = {"params": DYN if params is None else cel_type(params)} if spec.get("paramKind") else {}
    checked = {
        name: PolicyExpressions(spec, {**params_types, "object": cel_type(type_), "oldObject": cel_type(type_)})
        for name, type_ in types.items()
    }
    warnings = []
    for index, rule in enumerate(spec.get("validations") or ()):
        for field in ("expression", "messageExpression"):
            problems = [
                f"{name}: {why}\n" for name, each in checked.items() for why in _problems(each, rule.get(field))
            ]
            if problems:
                where = f"spec.validations[{index}].{field}"
                warnings.append({"fieldRef": where, "warning": "\n".join(problems)})
    return warnings


def _problems(expressions: PolicyExpressions, expression: str | None) -> Iterator[str]:
    for cause in expressions.check("", expression):
        yield cause.message.partition("compilation failed: ")[2]


def cel_type(type_: Type) -> CelType:
    """Converts an API type to a CEL type."""
    if type_.kind == "struct":
        return StructType(type_.name, None if type_.item is not None else _Fields(type_))
    if type_.kind == "list" and type_.item is not None:
        return CelType(LIST, cel_type(type_.item))
    if type_.kind == "map" and type_.item is not None:
        return CelType(MAP, parse_type("string"), cel_type(type_.item))
    return parse_type(_SCALARS.get(type_.kind, "dyn"))


class _Fields(Mapping[str, CelType]):
    """The fields of a struct. Their types are created lazily, because a type can be recursive."""

    def __init__(self, type_: Type) -> None:
        self._type = type_

    def __getitem__(self, name: str) -> CelType:
        return cel_type(self._type.fields[name].type)

    def __iter__(self) -> Iterator[str]:
        return iter(self._type.fields)

    def __len__(self) -> int:
        return len(self._type.fields)
