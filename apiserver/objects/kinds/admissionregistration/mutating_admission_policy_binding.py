"""MutatingAdmissionPolicyBinding (admissionregistration.k8s.io/v1): binds a mutating policy to resources.

Upstream: pkg/apis/admissionregistration/validation.
"""

from __future__ import annotations

from apiserver.errors import Causes
from apiserver.objects import api
from apiserver.objects.kinds.admissionregistration.matching import validate_mutated_operations
from apiserver.objects.kinds.admissionregistration.static_names import (
    validate_unreserved_name,
    warn_about_reserved_name,
)
from apiserver.objects.kinds.admissionregistration.validating_admission_policy_binding import (
    TABLE,
    default_binding,
    validate_binding,
)
from apiserver.objects.kinds.declare import declare


def _validate(binding: api.MutatingAdmissionPolicyBinding) -> Causes:
    yield from validate_binding(binding)
    yield from validate_unreserved_name(binding)
    yield from validate_mutated_operations((binding.get("spec") or {}).get("matchResources"), "spec.matchResources")


RESOURCE = declare(
    "admissionregistration.k8s.io/v1 mutatingadmissionpolicybindings",
    api.MutatingAdmissionPolicyBinding,
    table=TABLE,
    tracks_generation=True,
    unconditional_update=False,
    defaults=default_binding,
    validate=_validate,
    warn=warn_about_reserved_name,
)
