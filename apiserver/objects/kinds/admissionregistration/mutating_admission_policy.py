"""MutatingAdmissionPolicy (admissionregistration.k8s.io/v1): mutates objects with CEL expressions during admission.

Upstream: pkg/apis/admissionregistration/validation.
"""

from __future__ import annotations

from typing import Literal

from apiserver.errors import Cause
from apiserver.objects import api
from apiserver.objects.kinds.admissionregistration.matching import is_blank, validate_mutated_operations
from apiserver.objects.kinds.admissionregistration.static_names import (
    validate_unreserved_name,
    warn_about_reserved_name,
)
from apiserver.objects.kinds.admissionregistration.validating_admission_policy import (
    default_policy,
    policy_table,
    validate_policy_spec,
)
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.enums import enum
from apiserver.objects.kinds.fields import choice
from apiserver.objects.meta import invalid, missing

PATCHES: dict[str, tuple[Literal["applyConfiguration", "jsonPatch"], str]] = {
    "ApplyConfiguration": ("applyConfiguration", "Object"),
    "JSONPatch": ("jsonPatch", "list(JSONPatch)"),
}
"""For each patchType, the field that holds the expression and the expression's result type."""


def _validate(policy: api.MutatingAdmissionPolicy) -> list[Cause]:
    from apiserver.objects.kinds.admissionregistration.policy_expressions import PolicyExpressions  # noqa: PLC0415 - CEL is slow to load

    spec = policy.get("spec") or {}
    mutations, expressions = spec.get("mutations") or [], PolicyExpressions(spec)
    causes = [*validate_unreserved_name(policy), *validate_policy_spec(spec), *expressions.problems]
    causes += validate_mutated_operations(spec.get("matchConstraints"), "spec.matchConstraints")
    if not mutations:
        causes.append(missing("spec.mutations", "mutations must contain at least one item"))
    for index, mutation in enumerate(mutations):
        patch_type, where = mutation.get("patchType", ""), f"spec.mutations[{index}]"
        causes += choice(patch_type, f"{where}.patchType", tuple(PATCHES))
        for other, (field, wanted) in sorted(PATCHES.items(), key=lambda patch: patch[0] != patch_type):
            value, path = mutation.get(field), f"{where}.{field}"
            if other != patch_type:
                if value is not None and patch_type in PATCHES:
                    causes.append(
                        invalid(path, f"{{{field}}}", f"must not be specified when patchType is {patch_type}")
                    )
            elif value is None:
                causes.append(missing(path, f"must be specified when patchType is {patch_type}"))
            elif is_blank(value.get("expression")):
                causes.append(missing(f"{path}.expression", "expression is not specified"))
            else:
                causes += expressions.check(f"{path}.expression", value["expression"], wanted)
    return causes + choice(spec.get("reinvocationPolicy"), "spec.reinvocationPolicy", enum("v1.ReinvocationPolicyType"))


RESOURCE = declare(
    "admissionregistration.k8s.io/v1 mutatingadmissionpolicies",
    api.MutatingAdmissionPolicy,
    table=policy_table(
        "Mutations", "mutations", "Mutation indicates the number of mutations rules defined in this configuration"
    ),
    tracks_generation=True,
    unconditional_update=False,
    defaults=default_policy,
    validate=_validate,
    warn=warn_about_reserved_name,
)
