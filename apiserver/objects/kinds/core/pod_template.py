"""PodTemplate (v1): a pod template as a standalone object.

Upstream: pkg/registry/core/podtemplate.
"""

from __future__ import annotations

from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.pod_template.template import default_pod_template, validate_pod_template
from apiserver.objects.kinds.tables import NAME, column, container_columns, format_labels, table_of
from apiserver.objects.kinds.workloads import warnings_for_template

RESOURCE = declare(
    "v1 podtemplates",
    api.PodTemplate,
    table=table_of(
        NAME,
        *container_columns("template", priority=0),
        column(
            "Pod Labels", "template.metadata.labels", show=format_labels, description="The labels for the pod template."
        ),
    ),
    tracks_generation=True,
    returns_deleted=True,
    defaults=lambda obj: default_pod_template(obj.setdefault("template", {})),
    validate=lambda obj: validate_pod_template(obj.get("template") or {}, "template"),
    warn=warnings_for_template("template"),
)
