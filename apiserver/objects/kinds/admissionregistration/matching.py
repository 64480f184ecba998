"""Defaults and validation of the match rules, selectors and match conditions of admission webhooks and policies.

Upstream: pkg/apis/admissionregistration/v1/defaults.go, pkg/apis/admissionregistration/validation.
"""

from __future__ import annotations

from collections.abc import Iterable

from apiserver.errors import Cause, Causes
from apiserver.objects import api
from apiserver.objects.kinds.enums import enum
from apiserver.objects.kinds.fields import check_all, check_each, choice, label_name, too_many, unique
from apiserver.objects.kinds.selectors import label_selector
from apiserver.objects.meta import (
    check_path_segment,
    compile_failure,
    duplicate,
    invalid,
    missing,
    not_supported,
)

FAILURE_POLICIES = enum("v1.FailurePolicyType")
MATCH_POLICIES = enum("v1.MatchPolicyType")
_OPERATIONS = enum("v1.OperationType")


def default_match_fields(
    obj: api.MatchResources | api.ValidatingWebhook, rules: Iterable[api.RuleWithOperations]
) -> None:
    obj.setdefault("matchPolicy", "Equivalent")
    obj.setdefault("namespaceSelector", {})
    obj.setdefault("objectSelector", {})
    for rule in rules:
        rule.setdefault("scope", "*")


def default_constraints(match: api.MatchResources | None) -> None:
    """Sets the defaults of a policy's matchConstraints or of its binding's matchResources."""
    if match is not None:
        default_match_fields(match, [*(match.get("resourceRules") or ()), *(match.get("excludeResourceRules") or ())])


def validate_constraints(match: api.MatchResources, path: str) -> list[Cause]:
    """Validates the matchConstraints of a policy or the matchResources of its binding."""
    causes = choice(match.get("matchPolicy"), f"{path}.matchPolicy", MATCH_POLICIES, nullable=True)
    causes += validate_selectors(match, path)
    causes += check_each(match.get("resourceRules"), f"{path}.resourceRules", _validate_named_rule)
    causes += check_each(match.get("excludeResourceRules"), f"{path}.excludeResourceRules", _validate_named_rule)
    return causes


def validate_mutated_operations(match: api.MatchResources | None, path: str) -> Causes:
    """Rejects the operations that a mutating policy cannot act on. A delete has no object to mutate."""
    supported = [operation for operation in _OPERATIONS if operation != "DELETE"]
    for rule in (match or {}).get("resourceRules") or ():
        for operation in rule.get("operations") or ():
            if operation not in supported:
                yield not_supported(f"{path}.resourceRules.operations", operation, supported)


def _validate_named_rule(rule: api.NamedRuleWithOperations, path: str) -> list[Cause]:
    """Validates a rule that may have resourceNames."""
    causes: list[Cause] = []
    names: set[str] = set()
    for index, name in enumerate(rule.get("resourceNames") or ()):
        where = f"{path}.resourceNames[{index}]"
        causes += check_all(name, where, check_path_segment) + unique(name, where, names)
    return causes + validate_rule(rule, path)


def validate_selectors(match: api.MatchResources | api.ValidatingWebhook, path: str) -> list[Cause]:
    causes = label_selector(match.get("namespaceSelector"), f"{path}.namespaceSelector")
    return causes + label_selector(match.get("objectSelector"), f"{path}.objectSelector")


def validate_rule(rule: api.RuleWithOperations, path: str) -> list[Cause]:
    operations = rule.get("operations") or []
    causes = [] if operations else [missing(f"{path}.operations")]
    if len(operations) > 1 and "*" in operations:
        why = "if '*' is present, must not specify other operations"
        causes.append(invalid(f"{path}.operations", operations, why))
    for index, operation in enumerate(operations):
        if operation not in _OPERATIONS:
            causes.append(not_supported(f"{path}.operations[{index}]", operation, _OPERATIONS))
    for field, values, what in (
        ("apiGroups", rule.get("apiGroups") or [], "groups"),
        ("apiVersions", rule.get("apiVersions") or [], "versions"),
    ):
        if not values:
            causes.append(missing(f"{path}.{field}"))
        if len(values) > 1 and "*" in values:
            causes.append(invalid(f"{path}.{field}", values, f"if '*' is present, must not specify other API {what}"))
        if field == "apiVersions":
            causes += [missing(f"{path}.{field}[{index}]") for index, value in enumerate(values) if not value]
    causes += _validate_resources(rule.get("resources") or [], f"{path}.resources")
    return causes + choice(rule.get("scope"), f"{path}.scope", enum("v1.ScopeType"), nullable=True)


def _validate_resources(resources: list[str], path: str) -> Causes:
    if not resources:
        yield missing(path)
        return
    wildcards: set[str] = set()
    plain = ""  # the last resource without a subresource
    for index, entry in enumerate(resources):
        resource, slash, subresource = entry.partition("/")
        if not entry:
            yield missing(f"{path}[{index}]")
        elif not slash:
            plain = entry
        else:
            for wildcard in (f"{resource}/*", f"*/{subresource}"):
                if wildcard in wildcards:
                    yield invalid(f"{path}[{index}]", entry, f"if '{wildcard}' is present, must not specify {entry}")
            if "*" in (resource, subresource):
                wildcards.add(entry)
    if "*/*" in wildcards and len(resources) > 1:
        yield invalid(path, resources, "if '*/*' is present, must not specify other resources")
    if "*" in resources and plain != "*":
        yield invalid(path, resources, "if '*' is present, must not specify other resources without subresources")


def validate_conditions(conditions: list[api.MatchCondition], path: str, *, has_params: bool = False) -> list[Cause]:
    """Validates matchConditions. They can use `params` if `has_params` is true."""
    if len(conditions) > 64:
        return [too_many(path, len(conditions), 64)]
    causes: list[Cause] = []
    names: list[str] = []
    for index, condition in enumerate(conditions):
        where, name = f"{path}[{index}]", condition.get("name", "")
        expression = condition.get("expression", "").strip()
        if not expression:
            causes.append(missing(f"{where}.expression"))
        else:
            from apiserver.objects.kinds.admissionregistration.expressions import find_compile_error  # noqa: PLC0415 - CEL is slow to load

            problem = find_compile_error(expression, has_params)
            causes += [compile_failure(f"{where}.expression", expression, problem)] if problem else []
        causes += label_name(name, f"{where}.name") if name else [missing(f"{where}.name")]
        if name and name in names:
            causes.append(duplicate(f"{where}.name", name))
        names.append(name)
    return causes


def is_blank(expression: str | None) -> bool:
    return not (expression or "").strip()
