"""The kind of the object that admission gets. A subresource may have its own, such as Scale."""

from __future__ import annotations

from apiserver.objects.kinds.resource import Resource, Subresource
from apiserver.objects.kinds.schemas import find_type
from apiserver.objects.meta import Object, Type
from apiserver.server.auth import DEFAULT_SECONDS

_TYPES = {
    "Binding": "core.v1.Binding",
    "Eviction": "policy.v1.Eviction",
    "Scale": "autoscaling.v1.Scale",
    "TokenRequest": "authentication.v1.TokenRequest",
}


def find_subresource_with_own_kind(version: Resource, subresource: str) -> Subresource | None:
    """Returns the subresource if its body has a different kind than the resource, such as Scale or Eviction."""
    declared = version.find_subresource(subresource)
    return None if declared is None or declared.kind == version.kind else declared


def request_kind(resource: Resource, subresource: str) -> Object:
    """Returns the kind of the body: a subresource may have its own kind, such as Scale."""
    declared = find_subresource_with_own_kind(resource, subresource)
    if declared is None:
        return {"group": resource.group, "version": resource.version, "kind": resource.kind}
    return {
        "group": declared.group or resource.group,
        "version": declared.version or resource.version,
        "kind": declared.kind,
    }


def set_body_defaults(body: Object) -> None:
    """Sets the defaults of a body that is not stored."""
    if body.get("kind") == "TokenRequest" and body["spec"].get("expirationSeconds") is None:
        body["spec"]["expirationSeconds"] = DEFAULT_SECONDS


def body_type(resource: Resource, subresource: str) -> Type:
    """Returns the type of the body of a create or update."""
    declared = find_subresource_with_own_kind(resource, subresource)
    return resource.schema if declared is None else find_type(_TYPES[declared.kind])
