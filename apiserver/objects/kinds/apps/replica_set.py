"""ReplicaSet (apps/v1): keeps a number of identical pods running.

Upstream: pkg/apis/apps/v1/defaults.go, pkg/apis/apps/validation, pkg/registry/apps/replicaset.
"""

from __future__ import annotations

from apiserver.errors import Cause
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import fields_not_negative, immutable_fields
from apiserver.objects.kinds.pod_template.template import default_pod_template
from apiserver.objects.kinds.resource import ScalePaths
from apiserver.objects.kinds.strategy import empty_status
from apiserver.objects.kinds.tables import AGE, NAME, column, table_of, workload_columns
from apiserver.objects.kinds.workloads import (
    status_counts_validator,
    validate_selector_and_template,
    warnings_for_template,
)


def _default(replica_set: api.ReplicaSet) -> None:
    spec = replica_set.setdefault("spec", {})
    spec.setdefault("replicas", 1)
    default_pod_template(spec.setdefault("template", {}))


def _validate(replica_set: api.ReplicaSet) -> list[Cause]:
    spec = replica_set.get("spec") or {}
    causes = fields_not_negative(spec, "spec", "replicas", "minReadySeconds")
    return causes + validate_selector_and_template(
        spec, "ReplicaSet", "empty selector is invalid for deployment", "invalid label selector"
    )


validate_status = status_counts_validator(
    "replicas",
    "fullyLabeledReplicas",
    "readyReplicas",
    "availableReplicas",
    "terminatingReplicas",
    "observedGeneration",
)

COLUMNS = (
    NAME,
    column("Desired", "spec.replicas", 0, "integer"),
    column("Current", "status.replicas", 0, "integer"),
    column("Ready", "status.readyReplicas", 0, "integer"),
    AGE,
)

RESOURCE = declare(
    "apps/v1 replicasets",
    api.ReplicaSet,
    table=table_of(*COLUMNS, *workload_columns()),
    tracks_generation=True,
    empty_fields={"spec": {"replicas": 0}},
    scale=ScalePaths(),
    defaults=_default,
    prepare_create=empty_status,
    validate=_validate,
    validate_update=immutable_fields("spec.selector"),
    validate_status=validate_status,
    warn=warnings_for_template(names_pods=True),
)
