"""ValidatingAdmissionPolicy (admissionregistration.k8s.io/v1): validates requests with CEL expressions.

Upstream: pkg/apis/admissionregistration/v1/defaults.go, pkg/apis/admissionregistration/validation.
"""

from __future__ import annotations

import re
from collections.abc import Callable

from apiserver.errors import Cause, Causes
from apiserver.objects import api
from apiserver.objects.kinds.admissionregistration.matching import (
    FAILURE_POLICIES,
    default_constraints,
    is_blank,
    validate_conditions,
    validate_constraints,
)
from apiserver.objects.kinds.admissionregistration.static_names import (
    validate_unreserved_name,
    warn_about_reserved_name,
)
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import choice, conditions, label_name, unique
from apiserver.objects.kinds.strategy import empty_status, replace_only_status
from apiserver.objects.kinds.tables import AGE, NAME, UNSET, Table, column, join_with_slashes, table_of
from apiserver.objects.meta import check_dns1035_label, check_dns1123_subdomain, invalid, missing

_REASONS = ("Forbidden", "Invalid", "RequestEntityTooLarge")
_MAX_ANNOTATIONS, _MAX_ANNOTATION_BYTES = 20, 5 * 1024
_IDENTIFIER = re.compile("[_a-zA-Z][_a-zA-Z0-9]*")
_RESERVED = (
    "as", "break", "const", "continue", "else", "false", "for", "function", "if", "import", "in", "let", "loop",
    "namespace", "null", "package", "return", "true", "var", "void", "while",
)  # fmt: skip


def default_policy(policy: api.ValidatingAdmissionPolicy | api.MutatingAdmissionPolicy) -> None:
    spec = policy.setdefault("spec", {})
    spec.setdefault("failurePolicy", "Fail")
    default_constraints(spec.get("matchConstraints"))


def _validate(policy: api.ValidatingAdmissionPolicy) -> list[Cause]:
    spec = policy.get("spec") or {}
    validations, annotations = spec.get("validations") or [], spec.get("auditAnnotations") or []
    from apiserver.objects.kinds.admissionregistration.policy_expressions import PolicyExpressions  # noqa: PLC0415 - CEL is slow to load

    expressions = PolicyExpressions(spec)
    causes = [*validate_unreserved_name(policy), *validate_policy_spec(spec), *expressions.problems]
    if not validations and not annotations:
        why = "validations or auditAnnotations must contain at least one item"
        causes += [missing("spec.validations", why), missing("spec.auditAnnotations", why)]
    for index, rule in enumerate(validations):
        where, message = f"spec.validations[{index}]", rule.get("message") or ""
        if is_blank(rule.get("expression")):
            causes.append(missing(f"{where}.expression", "expression is not specified"))
        causes += expressions.check(f"{where}.expression", rule.get("expression"), "bool")
        expression = rule.get("messageExpression")
        if expression and is_blank(expression):
            causes.append(invalid(f"{where}.messageExpression", expression, "must be non-empty if specified"))
        causes += expressions.check(f"{where}.messageExpression", expression, "string", has_authorizer=False)
        if message and not message.strip():
            causes.append(invalid(f"{where}.message", message, "message must be non-empty if specified"))
        if "\n" in message.strip() or "\r" in message.strip():
            causes.append(invalid(f"{where}.message", message, "message must not contain line breaks"))
        causes += choice(rule.get("reason"), f"{where}.reason", _REASONS, nullable=True)
    return [*causes, *_validate_annotations(annotations, policy["metadata"].get("name", ""), expressions.check)]


def _validate_annotations(
    annotations: list[api.AuditAnnotation], name: str, check: Callable[..., list[Cause]]
) -> Causes:
    """Validates the auditAnnotations of the policy with this name. `check` returns the errors of an expression."""
    if len(annotations) > _MAX_ANNOTATIONS:
        why = f"must not have more than {_MAX_ANNOTATIONS} auditAnnotations"
        yield invalid("spec.auditAnnotations", annotations, why)
    keys: set[str] = set()
    for index, annotation in enumerate(annotations):
        where, key = f"spec.auditAnnotations[{index}]", annotation.get("key", "")
        if name:
            yield from label_name(f"{name}/{key}", f"{where}.key")
        else:
            yield invalid(f"{where}.key", key, "requires metadata.name be non-empty")
        expression = annotation.get("valueExpression", "")
        if is_blank(expression):
            yield missing(f"{where}.valueExpression", "valueExpression is not specified")
        elif len(expression.strip().encode()) > _MAX_ANNOTATION_BYTES:
            yield missing(f"{where}.valueExpression", f"must not exceed {_MAX_ANNOTATION_BYTES} bytes in length")
        else:
            yield from check(f"{where}.valueExpression", expression, "string", "null_type")
        yield from unique(key, f"{where}.key", keys)


def _validate_param_kind(param_kind: api.ParamKind) -> Causes:
    path, api_version, kind = "spec.paramKind.apiVersion", param_kind.get("apiVersion", ""), param_kind.get("kind", "")
    group, _, version = api_version.rpartition("/")
    if not api_version:
        yield missing(path)
    elif "/" in group:
        yield invalid(path, api_version, f"unexpected GroupVersion string: {api_version}")
    else:
        if group and (errors := check_dns1123_subdomain(group)):
            yield invalid(path, group, ",".join(errors))
        if not version:
            yield invalid(path, api_version, "version must be specified")
        elif errors := check_dns1035_label(version):
            yield invalid(path, version, ",".join(errors))
    if not kind:
        yield missing("spec.paramKind.kind")
    elif errors := check_dns1035_label(kind.lower()):
        why = f"may have mixed case, but should otherwise match: {','.join(errors)}"
        yield invalid("spec.paramKind.kind", kind, why)


def validate_policy_spec(spec: api.ValidatingAdmissionPolicySpec | api.MutatingAdmissionPolicySpec) -> list[Cause]:
    """Validates the fields that validating and mutating policies have in common."""
    kind, match = spec.get("paramKind"), spec.get("matchConstraints")
    causes = choice(spec.get("failurePolicy"), "spec.failurePolicy", FAILURE_POLICIES, nullable=True)
    if kind is not None:
        causes += _validate_param_kind(kind)
    if match is None:
        causes.append(missing("spec.matchConstraints"))
    else:
        causes += validate_constraints(match, "spec.matchConstraints")
        if not match.get("resourceRules"):
            causes.append(missing("spec.matchConstraints.resourceRules"))
    matches = spec.get("matchConditions") or []
    causes += validate_conditions(matches, "spec.matchConditions", has_params=kind is not None)
    for index, variable in enumerate(spec.get("variables") or ()):
        where, name = f"spec.variables[{index}]", variable.get("name", "")
        if is_blank(name):
            causes.append(missing(f"{where}.name", "name is not specified"))
        elif name in _RESERVED or not _IDENTIFIER.fullmatch(name):
            causes.append(invalid(f"{where}.name", name, "must be a valid CEL identifier"))
        if is_blank(variable.get("expression")):
            causes.append(missing(f"{where}.expression", "expression is not specified"))
    return causes


def _validate_status(policy: api.ValidatingAdmissionPolicy, old: api.ValidatingAdmissionPolicy) -> Causes:
    from apiserver.objects.meta.structural import PathError, compile_path  # noqa: PLC0415 - few servers need it

    status = policy.get("status") or {}
    for index, warning in enumerate((status.get("typeChecking") or {}).get("expressionWarnings") or ()):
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
    api.ValidatingAdmissionPolicy,
    table=policy_table(
        "Validations",
        "validations",
        "Validations indicates the number of validation rules defined in this configuration",
    ),
    tracks_generation=True,
    unconditional_update=False,
    status_reset_fields={"f:spec": {}, "f:metadata": {}},
    defaults=default_policy,
    prepare_create=empty_status,
    prepare_status_update=replace_only_status,
    validate=_validate,
    warn=warn_about_reserved_name,
    validate_status=_validate_status,
)
