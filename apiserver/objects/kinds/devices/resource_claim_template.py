"""ResourceClaimTemplate (resource.k8s.io/v1): the template from which each pod gets its own ResourceClaim.

Upstream: pkg/apis/resource/validation.
"""

from __future__ import annotations

from apiserver.errors import Cause
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.devices.claim_spec import claim_validation_cost, default_claim, validate_claim
from apiserver.objects.kinds.fields import immutable_fields
from apiserver.objects.kinds.metadata import validate_template_metadata
from apiserver.objects.kinds.resource import RawField
from apiserver.objects.kinds.tables import ONLY_AGE


def _default(template: api.ResourceClaimTemplate) -> None:
    spec = template.setdefault("spec", {})
    default_claim(spec.setdefault("spec", {}))


def _validate(template: api.ResourceClaimTemplate) -> list[Cause]:
    spec = template.get("spec") or {}
    return validate_template_metadata(spec.get("metadata") or {}, "spec.metadata") + validate_claim(
        spec.get("spec") or {}, "spec.spec"
    )


def _validation_cost(template: api.ResourceClaimTemplate) -> int:
    return claim_validation_cost((template.get("spec") or {}).get("spec") or {})


RESOURCE = declare(
    "resource.k8s.io/v1 resourceclaimtemplates",
    api.ResourceClaimTemplate,
    table=ONLY_AGE,
    defaults=_default,
    returns_deleted=True,
    validate=_validate,
    validate_update=immutable_fields("spec"),
    raw_fields=(RawField("spec.spec.devices.config.*.opaque.parameters", immutable="spec"),),
    validation_cost=_validation_cost,
)
