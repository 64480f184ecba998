"""ValidatingAdmissionPolicyBinding (admissionregistration.k8s.io/v1): binds a validating policy to resources.

Upstream: pkg/apis/admissionregistration/v1/defaults.go, pkg/apis/admissionregistration/validation.
"""

from __future__ import annotations

from apiserver.errors import Causes
from apiserver.objects import api
from apiserver.objects.kinds.admissionregistration.matching import default_constraints, validate_constraints
from apiserver.objects.kinds.admissionregistration.static_names import (
    validate_unreserved_name,
    warn_about_reserved_name,
)
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import choice, optional, required_string, unique
from apiserver.objects.kinds.selectors import label_selector
from apiserver.objects.kinds.tables import AGE, NAME, UNSET, column, table_of
from apiserver.objects.meta import (
    check_dns1123_subdomain,
    check_path_segment,
    forbidden,
    format_label_selector,
    invalid,
    missing,
    not_supported,
)

_ACTIONS = ("Audit", "Deny", "Warn")
_EXCLUSIVE = "name and selector are mutually exclusive"


def default_binding(binding: api.ValidatingAdmissionPolicyBinding | api.MutatingAdmissionPolicyBinding) -> None:
    default_constraints(binding.setdefault("spec", {}).get("matchResources"))


def validate_binding(binding: api.ValidatingAdmissionPolicyBinding | api.MutatingAdmissionPolicyBinding) -> Causes:
    """Validates the fields that bindings of validating and mutating policies have in common."""
    spec = binding.get("spec") or {}
    yield from required_string(spec.get("policyName", ""), "spec.policyName", check_dns1123_subdomain)
    reference = spec.get("paramRef")
    if reference is not None:
        name, selector = reference.get("name"), reference.get("selector")
        yield from optional(name, "spec.paramRef.name", check_path_segment)
        if name and selector is not None:
            yield forbidden("spec.paramRef.name", _EXCLUSIVE)
        yield from label_selector(selector, "spec.paramRef.selector")
        if name and selector is not None:
            yield forbidden("spec.paramRef.selector", _EXCLUSIVE)
        if not name and selector is None:
            yield missing("spec.paramRef", "one of name or selector must be specified")
        action = reference.get("parameterNotFoundAction")
        yield from choice(action, "spec.paramRef.parameterNotFoundAction", ("Deny", "Allow"))
    if spec.get("matchResources") is not None:
        yield from validate_constraints(spec["matchResources"], "spec.matchResources")


def _validate(binding: api.ValidatingAdmissionPolicyBinding) -> Causes:
    actions, path = (binding.get("spec") or {}).get("validationActions") or [], "spec.validationActions"
    yield from validate_binding(binding)
    yield from validate_unreserved_name(binding)
    if not actions:
        yield missing(path, "at least one validation action is required")
        return
    seen: set[str] = set()
    for index, action in enumerate(actions):
        if action not in _ACTIONS:
            yield not_supported(f"{path}[{index}]", action, _ACTIONS)
        yield from unique(action, f"{path}[{index}]", seen)
    if "Deny" in actions and "Warn" in actions:
        why = (
            "must not contain both Deny and Warn (repeating the same validation failure information in the API response "
            "and headers serves no purpose)"
        )
        yield invalid(path, actions, why)


def _format_param_ref(reference: api.ParamRef) -> str:
    if reference.get("name"):
        return f"{reference.get('namespace') or '*'}/{reference['name']}"
    return UNSET if reference.get("selector") is None else format_label_selector(reference["selector"])


TABLE = table_of(
    NAME, column("PolicyName", "spec.policyName"), column("ParamRef", "spec.paramRef", {}, show=_format_param_ref), AGE
)

RESOURCE = declare(
    "admissionregistration.k8s.io/v1 validatingadmissionpolicybindings",
    api.ValidatingAdmissionPolicyBinding,
    table=TABLE,
    tracks_generation=True,
    unconditional_update=False,
    defaults=default_binding,
    validate=_validate,
    warn=warn_about_reserved_name,
)
