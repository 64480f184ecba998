"""StatefulSet (apps/v1): pods with stable names and volumes, which are started and stopped in order.

Upstream: pkg/apis/apps/v1/defaults.go, pkg/apis/apps/validation, pkg/registry/apps/statefulset.
"""

from __future__ import annotations

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.core.persistent_volume_claim import (
    default_claim,
    validate_claim_spec,
    warnings_for_claim_spec,
)
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.enums import enum
from apiserver.objects.kinds.fields import (
    as_go_struct,
    at_most_100_percent,
    fields_not_negative,
    immutable_fields,
    int_or_percent,
    not_negative,
    optional,
    percent_value,
)
from apiserver.objects.kinds.metadata import is_new
from apiserver.objects.kinds.pod_template.template import default_pod_template
from apiserver.objects.kinds.resource import ScalePaths
from apiserver.objects.kinds.strategy import empty_status, set_missing
from apiserver.objects.kinds.tables import AGE, NAME, READY, container_columns, table_of
from apiserver.objects.kinds.workloads import (
    ON_DELETE,
    ROLLING_UPDATE,
    status_counts_validator,
    validate_selector_and_template,
    warnings_for_template,
)
from apiserver.objects.meta import check_dns1123_label, forbidden, invalid, missing, not_supported


def _default(stateful_set: api.StatefulSet) -> None:
    spec = stateful_set.setdefault("spec", {})
    spec.setdefault("replicas", 1)
    default_pod_template(spec.setdefault("template", {}))
    set_missing(spec, "podManagementPolicy", "OrderedReady")
    update = spec.setdefault("updateStrategy", {})
    if not update.get("type"):
        update = spec["updateStrategy"] = {"type": ROLLING_UPDATE, "rollingUpdate": update.get("rollingUpdate", {})}
    if update["type"] == ROLLING_UPDATE and "rollingUpdate" in update:
        update["rollingUpdate"].setdefault("partition", 0)
        if is_enabled("MaxUnavailableStatefulSet"):
            update["rollingUpdate"].setdefault("maxUnavailable", 1)
    if spec.get("ordinals") is not None:
        spec["ordinals"].setdefault("start", 0)
    spec.setdefault("revisionHistoryLimit", 10)
    retention = spec.setdefault("persistentVolumeClaimRetentionPolicy", {})
    set_missing(retention, "whenDeleted", "Retain")
    set_missing(retention, "whenScaled", "Retain")
    for claim in spec.get("volumeClaimTemplates") or ():
        claim["apiVersion"], claim["kind"] = "v1", "PersistentVolumeClaim"
        default_claim(claim)


def _validate(stateful_set: api.StatefulSet) -> Causes:
    spec = stateful_set.get("spec") or {}
    policy = spec.get("podManagementPolicy", "")
    if not policy:
        yield missing("spec.podManagementPolicy")
    elif policy not in enum("v1.PodManagementPolicyType"):
        yield invalid("spec.podManagementPolicy", policy, "must be 'OrderedReady' or 'Parallel'")
    yield from _validate_strategy(spec.get("updateStrategy") or {})
    retention = spec.get("persistentVolumeClaimRetentionPolicy")
    for field in ("whenDeleted", "whenScaled"):
        if retention is not None and retention.get(field) not in ("Delete", "Retain"):
            where = f"spec.persistentVolumeClaimRetentionPolicy.{field}"
            yield not_supported(where, retention.get(field, ""), ("Retain", "Delete"))
    immutable = spec if is_new(stateful_set) else {}  # in an update, a change of these fields is the only error
    for index, claim in enumerate(immutable.get("volumeClaimTemplates") or ()):
        yield from validate_claim_spec(claim.get("spec") or {}, f"spec.volumeClaimTemplates[{index}].spec")
    yield from fields_not_negative(spec, "spec", "replicas", "minReadySeconds")
    yield from not_negative((spec.get("ordinals") or {}).get("start"), "spec.ordinals.start")
    yield from optional(immutable.get("serviceName"), "spec.serviceName", check_dns1123_label)
    spec = {**spec, "template": _pod_template(spec)}
    yield from validate_selector_and_template(spec, "StatefulSet", "empty selector is invalid for statefulset", "")


def _pod_template(spec: api.StatefulSetSpec) -> api.PodTemplateSpec:
    """Returns the template to validate: with the volumes of volumeClaimTemplates, and without hostname and subdomain."""
    template = spec.get("template") or {}
    names = dict.fromkeys(
        (claim.get("metadata") or {}).get("name", "") for claim in spec.get("volumeClaimTemplates") or ()
    )
    pod = (template.get("spec") or {}).copy()
    pod.pop("hostname", None)
    pod.pop("subdomain", None)
    if names:
        volumes: list[api.Volume] = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in names]
        volumes += [volume for volume in pod.get("volumes") or () if volume.get("name", "") not in names]
        pod["volumes"] = volumes
    return {**template, "spec": pod}


def _validate_strategy(strategy: api.StatefulSetUpdateStrategy) -> list[Cause]:
    strategy_type, rolling, path = strategy.get("type", ""), strategy.get("rollingUpdate"), "spec.updateStrategy"
    if not strategy_type:
        return [missing(path)]
    if strategy_type == ON_DELETE:
        why = "only allowed for updateStrategy 'RollingUpdate'"
        return [] if rolling is None else [invalid(f"{path}.rollingUpdate", rolling, why)]
    if strategy_type != ROLLING_UPDATE:
        limits = None if rolling is None else as_go_struct(rolling, partition=0, maxUnavailable=None)
        return [
            invalid(path, {"Type": strategy_type, "RollingUpdate": limits}, "must be 'RollingUpdate' or 'OnDelete'")
        ]
    path, rolling = f"{path}.rollingUpdate", rolling or {}
    causes = not_negative(rolling.get("partition"), f"{path}.partition")
    unavailable = rolling.get("maxUnavailable")
    if unavailable is None:
        return causes
    path = f"{path}.maxUnavailable"
    causes += int_or_percent(unavailable, path)
    if percent_value(unavailable) == 0:
        causes.append(invalid(path, unavailable, "cannot be 0"))
    return causes + at_most_100_percent(unavailable, path)


_validate_immutable_fields = immutable_fields(
    "spec.selector", "spec.volumeClaimTemplates", "spec.serviceName", "spec.podManagementPolicy"
)
_IMMUTABLE_MESSAGE = (
    "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', "
    "'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden"
)


def _validate_update(stateful_set: api.StatefulSet, old: api.StatefulSet) -> list[Cause]:
    causes = _validate_immutable_fields(stateful_set, old)
    if causes and not is_enabled("StatefulSetFieldsImmutable"):
        return [forbidden("spec", _IMMUTABLE_MESSAGE)]
    return causes


_warnings_for_template = warnings_for_template()


def _warn(stateful_set: api.StatefulSet, old: api.StatefulSet | None) -> list[str]:
    """Only the warnings about the pod template depend on a change of the spec."""
    warnings, spec = _warnings_for_template(stateful_set, old), stateful_set.get("spec") or {}
    suffix = "" if old is None else ".Spec"  # kube-apiserver 1.34.3 names another path in an update
    for index, claim in enumerate(spec.get("volumeClaimTemplates") or ()):
        warnings += warnings_for_claim_spec(claim.get("spec") or {}, f"spec.volumeClaimTemplates[{index}]{suffix}")
    if spec.get("revisionHistoryLimit", 0) < 0:
        message = "a negative value retains all historical revisions; a value >= 0 is recommended"
        warnings.append(f"spec.revisionHistoryLimit: {message}")
    return warnings


RESOURCE = declare(
    "apps/v1 statefulsets",
    api.StatefulSet,
    check_name=check_dns1123_label,
    table=table_of(NAME, READY, AGE, *container_columns()),
    tracks_generation=True,
    empty_fields={"spec": {"replicas": 0}},
    scale=ScalePaths(),
    defaults=_default,
    prepare_create=empty_status,
    validate=_validate,
    validate_update=_validate_update,
    validate_status=status_counts_validator(
        "observedGeneration",
        "replicas",
        "updatedReplicas",
        "readyReplicas",
        "availableReplicas",
        "currentReplicas",
        "collisionCount",
    ),
    warn=_warn,
)
