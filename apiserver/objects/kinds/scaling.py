"""The scale subresource (autoscaling/v1 Scale): reads and sets the desired replicas of a workload.

Upstream: pkg/apis/autoscaling.
"""

from __future__ import annotations

from apiserver.errors import Cause
from apiserver.objects.kinds.fields import not_negative
from apiserver.objects.kinds.metadata import Validator
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.kinds.strategy import no_causes
from apiserver.objects.kinds.tables import AGE, NAME, Table, column, table_of
from apiserver.objects.meta import Object, check_dns1123_subdomain, find_field, serialize_label_selector, set_field

_METADATA = ("name", "namespace", "uid", "resourceVersion", "creationTimestamp")
_VALIDATOR = Validator(no_causes, check_dns1123_subdomain, namespaced=True)
_TABLE = table_of(
    NAME._replace(column=NAME.column._replace(format="")),
    column("Desired", "spec.replicas", 0, "integer", description="The desired number of replicas."),
    column("Available", "status.replicas", 0, "integer", description="The observed number of replicas."),
    AGE,
)
_CUSTOM_TABLE = table_of(
    NAME,
    column("Desired", "spec.replicas", None, "integer", description="Number of desired replicas"),
    column("Available", "status.replicas", None, "integer", description="Number of actual replicas"),
    AGE._replace(column=AGE.column._replace(type="date")),
)


def scale_table(resource: Resource) -> Table:
    """Returns the columns that `kubectl get --subresource scale` shows for a resource."""
    return _CUSTOM_TABLE if resource.is_custom else _TABLE


def scale_of(resource: Resource, obj: Object) -> Object:
    """Returns the Scale of an object. The resource must define ScalePaths.

    As in Kubernetes, spec.replicas is omitted if it is 0.
    """
    paths = resource.scale
    assert paths is not None
    desired = find_field(obj, paths.spec_replicas, 0)
    status: Object = {"replicas": find_field(obj, paths.status_replicas, 0)}
    selector = find_field(obj, paths.selector) if paths.selector else None
    if selector is not None:
        selector = {"matchLabels": selector} if paths.selector_is_map else selector
        if text := selector if paths.selector_is_string else serialize_label_selector(selector):
            status["selector"] = text
    metadata = obj["metadata"]
    return {
        "kind": "Scale",
        "apiVersion": "autoscaling/v1",
        "metadata": {field: metadata[field] for field in _METADATA if field in metadata},
        "spec": {"replicas": desired} if desired else {},
        "status": status,
    }


def apply_scale(resource: Resource, obj: Object, scale: Object) -> None:
    """Sets the number of replicas from a Scale, in place."""
    assert resource.scale is not None
    set_field(obj, resource.scale.spec_replicas, find_field(scale, "spec.replicas", 0))


def validate_scale(resource: Resource, scale: Object) -> list[Cause]:
    """Validates a Scale. Its metadata is not stored, but must be valid for built-in kinds."""
    if resource.is_custom:
        return []  # the replicas are validated in the custom resource
    causes = _VALIDATOR(scale)
    return causes + not_negative(find_field(scale, "spec.replicas", 0), "spec.replicas")
