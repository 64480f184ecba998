"""DeviceClass (resource.k8s.io/v1): a class of devices that ResourceClaims and extended resources can request.

Upstream: pkg/apis/resource/validation.
"""

from __future__ import annotations

from apiserver.errors import Cause
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.devices.rules import (
    COMPILE_WEIGHT,
    MAX_CONFIGURATIONS,
    MAX_SELECTORS_CHARS,
    bounded,
    configuration,
    selectors,
    selectors_size,
)
from apiserver.objects.kinds.resource import RawField
from apiserver.objects.kinds.resource_lists import is_extended_name
from apiserver.objects.kinds.tables import ONLY_AGE
from apiserver.objects.meta import check_long_name, invalid, too_long


def _validate(device_class: api.DeviceClass) -> list[Cause]:
    spec = device_class.get("spec") or {}
    if selectors_size([spec]) > MAX_SELECTORS_CHARS:
        return [too_long("spec.selectors", MAX_SELECTORS_CHARS)]
    causes = selectors(spec.get("selectors"), "spec.selectors")
    causes += bounded(spec.get("config"), "spec.config", MAX_CONFIGURATIONS, configuration)
    name = spec.get("extendedResourceName")
    if name is not None and not is_extended_name(name):
        causes.append(invalid("spec.extendedResourceName", name, "must be a valid extended resource name"))
    return causes


def _validation_cost(device_class: api.DeviceClass) -> int:
    return COMPILE_WEIGHT * selectors_size([device_class.get("spec") or {}])


RESOURCE = declare(
    "resource.k8s.io/v1 deviceclasses",
    api.DeviceClass,
    table=ONLY_AGE,
    tracks_generation=True,
    raw_fields=(RawField("spec.config.*.opaque.parameters"),),
    returns_deleted=True,
    check_name=check_long_name,
    validate=_validate,
    validation_cost=_validation_cost,
)
