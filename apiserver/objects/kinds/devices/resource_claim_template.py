"""ResourceClaimTemplate (resource.k8s.io/v1): the template from which each pod gets its own ResourceClaim.

Upstream: pkg/apis/resource/validation.
"""

from __future__ import annotations

from apiserver.errors import Cause
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.devices.claim_spec import claim_validation_cost, default_claim, validate_claim
from apiserver.objects.kinds.fields import immutable_fields
from apiserver.objects.kinds.metadata import validate_template_metadata
from apiserver.objects.kinds.resource import RawField
from apiserver.objects.kinds.tables import ONLY_AGE, nested
from apiserver.objects.meta import Object


def _default(template: Object) -> None:
    spec = template.setdefault("spec", {})
    default_claim(spec.setdefault("spec", {}))


def _validate(template: Object) -> list[Cause]:
    spec = nested(template, "spec")
    return validate_template_metadata(nested(spec, "metadata"), "spec.metadata") + validate_claim(
        nested(spec, "spec"), "spec.spec"
    )


RESOURCE = declare(
    "resource.k8s.io/v1 resourceclaimtemplates",
    table=ONLY_AGE,
    defaults=_default,
    returns_deleted=True,
    validate=_validate,
    validate_update=immutable_fields("spec"),
    raw_fields=(RawField("spec.spec.devices.config.*.opaque.parameters", immutable="spec"),),
    validation_cost=lambda template: claim_validation_cost(nested(nested(template, "spec"), "spec")),
)
