"""The scale subresource: reads and sets the replica count of any resource that declares a path for it.

The field managers that own the workload's replicas own those of the Scale: managedFields are converted in both
directions.

Upstream: apimachinery/pkg/util/managedfields/scalehandler.go, and the ScaleREST storages in pkg/registry.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from apiserver.errors import StatusError, bad_request, conflict, internal_error, invalid
from apiserver.objects.kinds.decoding import decode_object
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.kinds.scaling import apply_scale, scale_of, scale_table, validate_scale
from apiserver.objects.kinds.schemas import find_type
from apiserver.objects.meta import (
    FieldNode,
    Managed,
    Object,
    Owned,
    Shape,
    WriteContext,
    apply_configuration,
    decode_stored_entries,
    deep_copy,
    difference,
    encode_managed,
    find_field,
    format_time,
    has_field,
    parse_path,
    set_of_path,
    shape_of,
    update_entries,
    wrap_integers,
)
from apiserver.server.http import (
    Handlers,
    Request,
    RequestTarget,
    Response,
    object_or_table_response,
    parse_bool,
    patch_options,
    patch_type,
    read_apply_configuration,
    read_patch,
    read_subresource_body,
    requested_revision,
    write_options,
)
from apiserver.server.registry import (
    Projection,
    Registry,
    Write,
    WriteOptions,
    check_configuration,
    check_names,
    has_same_metadata,
)

SCALE_VERSION = "autoscaling/v1"
_SCHEMA = "autoscaling.v1.Scale"
_IN_SCALE: FieldNode = {"f:spec": {"f:replicas": {}}}
_UNSET = -(2**31)
"""A sentinel for the replicas of the Scale that is patched, if the custom resource has no replicas field."""

Edit = Callable[[Object, WriteContext], tuple[Object, list[Object] | None]]
"""A function from a Scale and its WriteContext to the desired Scale and its managedFields.

If the returned managedFields are None, the caller computes them.
"""


async def get_scale(registry: Registry, request: Request, target: RequestTarget) -> Response:
    revision = requested_revision(request.query) if request.query.get("resourceVersion") else None
    stored = await registry.get(target.resource, target.namespace, target.name, revision)
    replicas = target.resource.scale.spec_replicas if target.resource.scale is not None else ""
    if target.resource.is_custom and find_field(stored.obj, replicas) is None:
        raise internal_error(f'the spec replicas field ".{replicas}" does not exist')
    return _respond(registry, request, target, scale_of(target.resource, stored.obj))


async def put_scale(registry: Registry, request: Request, target: RequestTarget) -> Response:
    options = write_options(request, "UpdateOptions")
    sent = await read_subresource_body(request, _SCHEMA, "autoscaling", options.field_validation)
    sent.setdefault("metadata", {})
    check_names(target.resource, sent["metadata"], target.namespace, target.name)
    scale = await _write_scale(
        registry, target, lambda live, writer: (deep_copy(sent), None), options.write, is_replaced=True
    )
    return _respond(registry, request, target, scale)


async def patch_scale(registry: Registry, request: Request, target: RequestTarget) -> Response:
    kind = patch_type(request.headers.get("content-type", ""), is_custom=target.resource.is_custom)
    options = patch_options(request, kind)
    schema = find_type(_SCHEMA)
    if kind == "apply":
        config = await read_apply_configuration(request, options.field_validation)
        check_configuration(config, SCALE_VERSION, "Scale")
        edit = _apply_to_scale(target, config, force=parse_bool(request.query, "force"))
    else:
        decoded_patch = await read_patch(kind, request.body, schema)

        def edit(live: Object, writer: WriteContext) -> tuple[Object, list[Object] | None]:
            scale: Object = decoded_patch.apply(live)
            if not isinstance(scale, dict) or scale.get("metadata") is None:
                raise bad_request("the result of the patch is not an object with metadata")
            try:
                warnings = decode_object(
                    scale, schema, "v1", "Scale", decoded_patch.duplicates, options.field_validation
                )
            except StatusError as error:
                raise decoded_patch.rejection(error, live) from None
            request.warnings.extend(warnings)
            check_names(target.resource, scale["metadata"], target.namespace, target.name)
            return scale, None

    scale = await _write_scale(registry, target, edit, options.write)
    return _respond(registry, request, target, scale)


def _respond(registry: Registry, request: Request, target: RequestTarget, scale: Object) -> Response:
    return object_or_table_response(request, scale, scale_table(target.resource), registry.clock.now_s())


async def _write_scale(
    registry: Registry, target: RequestTarget, edit: Edit, options: WriteOptions, *, is_replaced: bool = False
) -> Object:
    """Writes and returns the Scale. `is_replaced` is as in Write. Raises Conflict, Invalid or the errors of `edit`."""
    resource = target.resource

    def change(live: Object) -> Object:
        writer = WriteContext(options.manager, SCALE_VERSION, "scale", format_time(registry.clock.now_s()))
        scale, entries = edit(deep_copy(live), writer)
        metadata = scale.setdefault("metadata", {})
        metadata.pop("managedFields", None)
        if entries is None:
            entries = update_entries(_scale_shape(), live, scale, writer)
        if entries:
            metadata["managedFields"] = entries
        return scale

    write = Write(
        resource,
        target.namespace,
        target.name,
        change,
        "scale",
        options._replace(tracks_fields=False),
        is_replaced=is_replaced,
        sets_defaults=False,
        projection=Projection(partial(_extract, resource), partial(_merge, resource), partial(scale_of, resource)),
    )
    stored = await registry.update(write)
    return scale_of(resource, stored.obj)


def _extract(resource: Resource, workload: Object) -> Object:
    """Returns the Scale of a workload, with the managedFields entries that own the replicas."""
    assert resource.scale is not None
    scale = scale_of(resource, workload)
    if resource.is_custom and find_field(workload, resource.scale.spec_replicas) is None:
        scale["spec"]["replicas"] = _UNSET
    parents = decode_stored_entries(workload["metadata"].get("managedFields"))
    if entries := encode_managed(_to_scale_entries(resource, parents)):
        scale["metadata"]["managedFields"] = entries
    return scale


def _merge(resource: Resource, old: Object, scale: Object) -> Object:
    """Returns the workload with the replicas of a Scale, and their owners. Raises BadRequest, Invalid or Conflict."""
    assert resource.scale is not None
    workload: Object = deep_copy(old)
    metadata, sent = workload["metadata"], scale["metadata"]
    if resource.is_custom and find_field(scale, "spec.replicas") == _UNSET:
        raise bad_request(f'the spec replicas field ".{resource.scale.spec_replicas}" cannot be empty')
    if causes := validate_scale(resource, scale):
        raise invalid("autoscaling", "Scale", metadata["name"], causes)
    if not resource.is_custom and sent.get("uid") not in (None, "", metadata["uid"]):
        message = f"Precondition failed: UID in precondition: {sent['uid']}, UID in object meta: {metadata['uid']}"
        raise conflict(resource.group, f"{resource.plural}/scale", metadata["name"], message)
    if sent.get("resourceVersion"):
        metadata["resourceVersion"] = sent["resourceVersion"]
    apply_scale(resource, workload, scale)
    parents = decode_stored_entries(metadata.pop("managedFields", None))
    owners = decode_stored_entries(sent.get("managedFields"))
    if entries := encode_managed(_to_workload_entries(resource, parents, owners)):
        metadata["managedFields"] = entries
    return workload


def _apply_to_scale(target: RequestTarget, config: Object, *, force: bool) -> Edit:
    """Returns the `edit` function for a server-side apply.

    For a custom resource, Kubernetes fails whenever its field manager converts a Scale (upstream: crConverter).
    """
    is_custom = target.resource.is_custom

    def edit(live: Object, writer: WriteContext) -> tuple[Object, list[Object] | None]:
        if is_custom and not live["metadata"].get("managedFields"):
            raise _conversion_error("failed to create manager for existing fields: failed to convert live object", "/")
        scale, entries = apply_configuration(_scale_shape(), live, config, writer, force=force)
        scale = wrap_integers(deep_copy(scale), find_type(_SCHEMA))
        decode_object(scale, find_type(_SCHEMA), "v1", "Scale", field_validation="Ignore")
        is_changed = find_field(scale, "spec.replicas", 0) != find_field(live, "spec.replicas", 0)
        if is_custom and (is_changed or not has_same_metadata(scale, live)):
            metadata = config.get("metadata") or {}
            raise _conversion_error(
                "failed to convert new object", f"{metadata.get('namespace', '')}/{metadata.get('name', '')}"
            )
        check_names(target.resource, scale["metadata"], target.namespace, target.name)
        return scale, entries

    return edit


def _conversion_error(prefix: str, name: str) -> StatusError:
    reason = f"request to convert CR to an invalid group/version: {SCALE_VERSION}"
    return StatusError(500, "", f"{prefix} ({name}; {SCALE_VERSION}, Kind=Scale) to proper version: {reason}")


def _scale_shape() -> Shape:
    return shape_of(find_type(_SCHEMA))


def _replicas_path(resource: Resource, api_version: str) -> tuple[str, ...]:
    """Returns the path of the replicas in a version of the resource, or () if that version cannot be scaled."""
    version = resource.versions.get(api_version) if resource.is_custom else resource
    if version is None or version.scale is None:
        return ()
    return tuple(f"f:{step}" for step in parse_path(version.scale.spec_replicas))


def _to_scale_entries(resource: Resource, parents: Managed) -> Managed:
    """Returns the managedFields entries that own the replicas, converted to entries of a Scale."""
    return {
        manager._replace(api_version=SCALE_VERSION if manager.api_version else ""): Owned(
            _IN_SCALE, owned.time, SCALE_VERSION
        )
        for manager, owned in parents.items()
        if has_field(owned.fields, _replicas_path(resource, owned.api_version))
    }


def _to_workload_entries(resource: Resource, parents: Managed, scales: Managed) -> Managed:
    """Returns the workload's managedFields entries, with the ownership of the replicas taken from the Scale's entries.

    As in Kubernetes, the replicas that an Update manager keeps become a second entry, and new entries have no time: both
    follow from the apiVersion, which is part of such a manager's identity. A manager keeps the replicas as long as it
    owns any field of the Scale.
    """
    remaining = dict(scales)
    managed: Managed = {}
    for manager, owned in parents.items():
        if resource.is_custom and owned.api_version not in resource.versions:
            continue
        path = _replicas_path(resource, owned.api_version)
        if has_field(owned.fields, path):
            if manager not in remaining:
                rest = difference(owned.fields, set_of_path(path))
                if rest:
                    managed[manager] = owned._replace(fields=rest)
                continue
            del remaining[manager]
        managed[manager] = owned
    api_version = resource.api_version
    for manager, owned in remaining.items():
        if not has_field(owned.fields, ("f:spec", "f:replicas")):
            continue
        time = parents[manager].time if manager in parents else ""
        managed[manager] = Owned(set_of_path(_replicas_path(resource, api_version)), time, api_version)
    return managed


HANDLERS: Handlers = {"scale": {"get": get_scale, "update": put_scale, "patch": patch_scale}}
