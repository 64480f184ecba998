"""ValidatingAdmissionPolicy (admissionregistration.k8s.io/v1): validates requests with CEL expressions.

Upstream: pkg/apis/admissionregistration/v1/defaults.go, pkg/apis/admissionregistration/validation.
"""

from __future__ import annotations

from apiserver.errors import Cause, Causes
from apiserver.objects.kinds.admissionregistration.matching import (
    FAILURE_POLICIES,
    default_constraints,
    is_blank,
    validate_conditions,
    validate_constraints,
)
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import choice, conditions, label_name, unique
from apiserver.objects.kinds.strategy import empty_status, replace_only_status
from apiserver.objects.kinds.tables import AGE, NAME, UNSET, Table, column, join_with_slashes, nested, table_of
from apiserver.objects.meta import Object, invalid, missing

_REASONS = ("Unauthorized", "Forbidden", "Invalid", "RequestEntityTooLarge")


def default_policy(policy: Object) -> None:
    spec = policy.setdefault("spec", {})
    spec.setdefault("failurePolicy", "Fail")
    default_constraints(spec, "matchConstraints")


def _validate(policy: Object) -> list[Cause]:
    spec = policy.get("spec") or {}
    validations, annotations = spec.get("validations") or [], spec.get("auditAnnotations") or []
    from apiserver.objects.kinds.admissionregistration.policy_expressions import PolicyExpressions  # noqa: PLC0415 - CEL is slow to load

    expressions = PolicyExpressions(spec)
    causes = [*validate_policy_spec(spec), *expressions.problems]
    if not validations and not annotations:
        why = "validations or auditAnnotations must contain at least one item"
        causes += [missing("spec.validations", why), missing("spec.auditAnnotations", why)]
    for index, rule in enumerate(validations):
        where, message = f"spec.validations[{index}]", rule.get("message") or ""
        if is_blank(rule.get("expression")):
            causes.append(missing(f"{where}.expression", "expression is not specified"))
        causes += expressions.check(f"{where}.expression", rule.get("expression"), "bool")
        expression = rule.get("messageExpression")
        causes += expressions.check(f"{where}.messageExpression", expression, "string", has_authorizer=False)
        if message and not message.strip():
            causes.append(invalid(f"{where}.message", message, "message must be non-empty if specified"))
        if "\n" in message.strip():
            causes.append(invalid(f"{where}.message", message, "message must not contain line breaks"))
        causes += choice(rule.get("reason"), f"{where}.reason", _REASONS, nullable=True)
    for index, annotation in enumerate(annotations):
        where = f"spec.auditAnnotations[{index}]"
        name = f"{policy['metadata'].get('name', '')}/{annotation.get('key', '')}".removeprefix("/")
        causes += label_name(name, f"{where}.key")
        if is_blank(annotation.get("valueExpression")):
            causes.append(missing(f"{where}.valueExpression", "valueExpression is not specified"))
        expression = annotation.get("valueExpression")
        causes += expressions.check(f"{where}.valueExpression", expression, "string", "null_type")
    return causes


def validate_policy_spec(spec: Object) -> list[Cause]:
    """Validates the fields that validating and mutating policies have in common."""
    kind, match = spec.get("paramKind"), spec.get("matchConstraints")
    causes = choice(spec.get("failurePolicy"), "spec.failurePolicy", FAILURE_POLICIES, nullable=True)
    if kind is not None:
        causes += [missing(f"spec.paramKind.{field}") for field in ("apiVersion", "kind") if not kind.get(field)]
    if match is None:
        causes.append(missing("spec.matchConstraints"))
    else:
        causes += validate_constraints(match, "spec.matchConstraints")
        if not match.get("resourceRules"):
            causes.append(missing("spec.matchConstraints.resourceRules"))
    names: set[str] = set()
    for index, variable in enumerate(spec.get("variables") or ()):
        where, name = f"spec.variables[{index}]", variable.get("name", "")
        if not name:
            causes.append(missing(f"{where}.name", "name is not specified"))
        elif not name.isidentifier():
            causes.append(invalid(f"{where}.name", name, "must be a valid CEL identifier"))
        causes += unique(name, f"{where}.name", names)
        if is_blank(variable.get("expression")):
            causes.append(missing(f"{where}.expression", "expression is not specified"))
    matches = spec.get("matchConditions") or []
    return causes + validate_conditions(matches, "spec.matchConditions", has_params=kind is not None)


def _validate_status(policy: Object, old: Object) -> Causes:
    from apiserver.objects.meta.structural import PathError, compile_path  # noqa: PLC0415 - few servers need it

    status = nested(policy, "status")
    for index, warning in enumerate(nested(status, "typeChecking").get("expressionWarnings") or ()):
        where, reference = f"status.typeChecking.expressionWarnings[{index}]", warning.get("fieldRef", "").strip()
        if not warning.get("warning"):
            yield missing(f"{where}.warning")
        if not reference:
            yield missing(f"{where}.fieldRef")
        try:
            compile_path(reference)
        except PathError as error:
            yield invalid(f"{where}.fieldRef", reference, f"invalid JSONPath: {error}")
    yield from conditions(status.get("conditions"), "status.conditions")


def policy_table(title: str, field: str, description: str) -> Table:
    """Builds a policy's table. `title` and `description` belong to the column that counts `spec.<field>`."""
    kinds = "ParamKind specifies the kind of resources used to parameterize this policy"
    return table_of(
        NAME,
        column(title, f"spec.{field}", type="integer", show=len, description=description),
        column(
            "ParamKind",
            "spec.paramKind",
            None,
            show=join_with_slashes("apiVersion", "kind", missing=UNSET),
            description=kinds,
        ),
        AGE,
    )


RESOURCE = declare(
    "admissionregistration.k8s.io/v1 validatingadmissionpolicies",
    table=policy_table(
        "Validations", "validations",
        "Validations indicates the number of validation rules defined in this configuration",
    ),
    tracks_generation=True,
    unconditional_update=False,
    status_reset_fields={"f:spec": {}, "f:metadata": {}},
    defaults=default_policy,
    prepare_create=empty_status,
    prepare_status_update=replace_only_status,
    validate=_validate,
    validate_status=_validate_status,
)  # fmt: skip
