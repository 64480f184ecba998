"""ReplicationController (v1): the older form of a ReplicaSet, with a plain map of labels as selector.

Upstream: pkg/registry/core/replicationcontroller.
"""

from __future__ import annotations

from apiserver.errors import Cause
from apiserver.objects import api
from apiserver.objects.kinds.apps import replica_set
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import not_negative
from apiserver.objects.kinds.pod_template.template import default_pod_template, validate_long_running_template
from apiserver.objects.kinds.resource import ScalePaths, field_reader
from apiserver.objects.kinds.strategy import empty_status
from apiserver.objects.kinds.tables import container_columns, format_labels, table_of, wide
from apiserver.objects.kinds.workloads import template_labels, validate_labels_match, warnings_for_template
from apiserver.objects.meta import NOTHING, check_long_name, missing


def _default(controller: api.ReplicationController) -> None:
    """Sets defaults. The selector and the labels default to the template's labels."""
    spec = controller.setdefault("spec", {})
    spec.setdefault("replicas", 1)
    template = spec.get("template")
    if template is None:
        return
    default_pod_template(template)
    labels = template["metadata"].get("labels")
    if labels:
        if not spec.get("selector"):
            spec["selector"] = dict(labels)
        if not controller["metadata"].get("labels"):
            controller["metadata"]["labels"] = dict(labels)


def _validate(controller: api.ReplicationController) -> list[Cause]:
    spec = controller.get("spec") or {}
    selector, template = spec.get("selector") or {}, spec.get("template")
    causes = not_negative(spec.get("minReadySeconds"), "spec.minReadySeconds")
    causes += [] if selector else [missing("spec.selector")]
    causes += not_negative(spec.get("replicas"), "spec.replicas")
    if template is None:
        return [*causes, missing("spec.template")]
    if not selector.items() <= template_labels(template).items():
        causes += validate_labels_match(NOTHING, template)
    return [*causes, *validate_long_running_template(template, "ReplicationController")]


_warnings_for_template = warnings_for_template(names_pods=True)


def _warn(controller: api.ReplicationController, old: api.ReplicationController | None) -> list[str]:
    """As in Kubernetes, the warnings of an update are about the old template."""
    return _warnings_for_template(controller, None) if old is None else _warnings_for_template(old, controller)


RESOURCE = declare(
    "v1 replicationcontrollers",
    api.ReplicationController,
    table=table_of(*replica_set.COLUMNS, *container_columns(), wide("Selector", "spec.selector", show=format_labels)),
    tracks_generation=True,
    scale=ScalePaths(selector_is_map=True),
    orphans_dependents=True,
    check_name=check_long_name,
    field_labels={"status.replicas": field_reader("status", "replicas", default="0")},
    defaults=_default,
    prepare_create=empty_status,
    validate=_validate,
    validate_status=replica_set.validate_status,
    warn=_warn,
)
