"""Helpers shared by several subresources: success responses, pod conditions, and admission."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from apiserver.objects.meta import (
    Object,
    WriteContext,
    create_entries,
    find_condition,
    format_time,
    join_api_version,
    shape_of,
)
from apiserver.server.admission import body_type, request_kind
from apiserver.server.http import Request, RequestTarget, Response, object_response
from apiserver.server.registry import Registry, WriteOptions, ensure_namespace, wipe_system_fields


def created_response(request: Request) -> Response:
    """Returns the Status response to a binding or an eviction."""
    status = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201}
    return object_response(request, status, 201)


async def admit_creation(
    registry: Registry,
    target: RequestTarget,
    body: Object,
    options: WriteOptions,
    check: Callable[[Object], Awaitable[None]],
) -> None:
    """Runs the steps of a create for a body that is not stored, such as an Eviction, which they may change.

    `check` takes the place of validation, between mutating and validating admission. Raises StatusError.
    """
    resource, subresource = target.resource, target.subresource
    metadata = body.setdefault("metadata", {})
    if subresource not in ("binding", "token"):  # their UID is a precondition
        wipe_system_fields(metadata)
    ensure_namespace(metadata, target.namespace)
    # The response does not have a Binding or an Eviction, and the scheduler sends many.
    if subresource not in ("binding", "eviction") or registry.may_be_reviewed("CREATE", resource, subresource):
        _track_fields(target, body, options.manager, format_time(registry.clock.now_s()))
    name = target.name or metadata.get("name", "")
    await registry.admit("CREATE", resource, target.namespace, name, subresource, body, options, check)


def _track_fields(target: RequestTarget, body: Object, manager: str, now: str) -> None:
    """Sets the kind and the managedFields of a body."""
    kind = request_kind(target.resource, target.subresource)
    body["apiVersion"], body["kind"] = join_api_version(kind["group"], kind["version"]), kind["kind"]
    body["metadata"].pop("managedFields", None)
    writer = WriteContext(manager, body["apiVersion"], target.subresource, now)
    if entries := create_entries(shape_of(body_type(target.resource, target.subresource)), body, writer):
        body["metadata"]["managedFields"] = entries


def set_condition_true(pod: Object, condition_type: str, now: str, **fields: object) -> None:
    """Replaces or adds a condition of the pod's status, which is True and has the given other fields."""
    status = pod.setdefault("status", {})
    condition: Object = {"type": condition_type, "status": "True", "lastProbeTime": None, **fields}
    old = find_condition(pod, condition_type)
    condition["lastTransitionTime"] = old.get("lastTransitionTime") if old and old.get("status") == "True" else now
    conditions = status.get("conditions") or []
    status["conditions"] = (
        [condition if other is old else other for other in conditions] if old else [*conditions, condition]
    )


async def admit_connection(registry: Registry, request: Request, target: RequestTarget, fields: Object) -> Object:
    """Runs admission for exec, attach, port-forward and proxy requests (operation CONNECT).

    `fields` are those of the options object, such as PodExecOptions. Returns that object, which webhooks may
    change. Raises StatusError if a plugin denies the request.
    """
    resource, subresource = target.resource, target.subresource
    declared = resource.find_subresource(subresource)
    assert declared is not None
    options = WriteOptions(user=request.user, warn=request.warnings.append, annotations=request.annotations)
    connect_options = {"kind": declared.kind, "apiVersion": "v1", **fields}
    await registry.admit("CONNECT", resource, target.namespace, target.name, subresource, connect_options, options)
    return connect_options
