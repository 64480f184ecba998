"""Logic shared by mutating admission webhooks and policies: replacing the object, and reinvocation.

Upstream: apiserver/pkg/admission/plugin/webhook/mutating.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from apiserver.errors import Cause, StatusError, bad_request, invalid
from apiserver.objects import kinds  # loads the modules for OpenAPI on first use
from apiserver.objects.kinds import Resource, apply_scale, check_type_meta, find_type, restore
from apiserver.objects.meta import DecodeError, Object, decode_typed, deep_copy, equal_json
from apiserver.objects.meta import invalid as invalid_value
from apiserver.server.admission.chain import CREATE, Attributes, Reinvoke
from apiserver.server.admission.reviews import find_subresource_with_own_kind, request_kind

_PROTECTED_METADATA = (
    "creationTimestamp", "deletionGracePeriodSeconds", "deletionTimestamp", "generation", "managedFields",
    "resourceVersion",
)  # fmt: skip
"""Metadata that webhooks and policies cannot change."""


def decode_patched(attributes: Attributes, version: Resource, patched: Any, *, is_strict: bool = False) -> None:
    """Converts the result of a patch to canonical form, in place.

    `patched` has the form that `reviews.as_review_object` returns. With `is_strict`, an unknown field of a built-in kind is an
    error. Raises DecodeError, or StatusError Invalid.
    """
    if not isinstance(patched, dict):
        raise DecodeError("the result of the patch is not an object")
    subresource = find_subresource_with_own_kind(version, attributes.subresource)
    if subresource is None and version.is_custom:
        _decode_custom_metadata(attributes, version, patched)
        return
    expected = request_kind(version, attributes.subresource)
    try:
        check_type_meta(patched, expected["group"], expected["version"], expected["kind"])
    except StatusError as error:
        raise DecodeError(error.message.partition(": ")[2]) from None
    schema_name = version.schema_name if subresource is None else kinds.subresource_schema(version, subresource)
    if not schema_name:  # the options of a CONNECT request
        return
    unknown = decode_typed(patched, version.schema if subresource is None else find_type(schema_name))
    if unknown and is_strict:
        fields = ", ".join(f'unknown field "{path}"' for path in sorted(unknown))
        raise DecodeError(f"strict decoding error: {fields}")


def _decode_custom_metadata(attributes: Attributes, version: Resource, patched: Object) -> None:
    """Decodes only the metadata of a custom resource, and drops malformed metadata fields.

    Upstream decodes into an Unstructured, which also leaves the other fields unchanged.
    """
    api_version, kind = patched.get("apiVersion", ""), patched.get("kind")
    if not kind:
        raise DecodeError("Object 'Kind' is missing")
    if api_version != version.api_version:
        raise DecodeError(
            f'{api_version}, Kind={kind} is unstructured and is not suitable for converting to "{version.api_version}"'
        )
    if kind != version.kind:
        raise invalid(version.group, kind, attributes.name, [invalid_value("kind", kind, f"must be {version.kind}")])
    sent, patched["metadata"] = patched.get("metadata"), {}
    for name, value in sent.items() if isinstance(sent, dict) else ():
        with suppress(DecodeError):
            field = {name: value}
            decode_typed(field, find_type("meta.v1.ObjectMeta"))
            patched["metadata"].update(field)
    decode_typed(deep_copy(patched), version.schema)  # rejects malformed embedded objects


async def replace(attributes: Attributes, version: Resource, changed: Object) -> None:
    """Replaces the object with `changed`, which is in `version` and was decoded by `decode_patched`.

    Raises StatusError if protected metadata has changed. Errors of a conversion webhook propagate.
    """
    obj = attributes.obj
    if attributes.subresource == "scale":
        apply_scale(attributes.resource, obj, changed)
        return
    if find_subresource_with_own_kind(version, attributes.subresource) is None:
        changed.setdefault("metadata", {})
        if version.is_custom:
            version.defaults(changed)
            attributes.needs_pruning = True
        changed = await attributes.objects.convert(changed, version, attributes.resource)
        if not version.is_custom:
            attributes.resource.defaults(changed)
        _keep_metadata(attributes, changed)
    obj.clear()
    obj.update(changed)


def _keep_metadata(attributes: Attributes, converted: Object) -> None:
    """Restores metadata. Raises BadRequest or Invalid if the name, namespace or uid has changed."""
    original, metadata = attributes.obj["metadata"], converted["metadata"]
    if not metadata.get("namespace"):
        restore(metadata, original, "namespace")
    if metadata.get("namespace") != original.get("namespace"):
        raise bad_request("the namespace of the provided object does not match the namespace sent on the request")
    if attributes.operation == CREATE:
        metadata["uid"] = original["uid"]
        metadata["name"] = metadata.get("name") or (original["name"] if metadata.get("generateName") else "")
    else:
        causes: list[Cause] = [
            invalid_value(f"metadata.{field}", metadata.get(field), "field is immutable")
            for field in ("name", "uid")
            if metadata.get(field) != original.get(field)
        ]
        if causes:
            raise invalid(attributes.resource.group, attributes.resource.kind, attributes.name, causes)
    restore(metadata, original, *_PROTECTED_METADATA)


# Reinvocation ---------------------------------------------------------------------------------------------------------


class Reinvocation:
    """Tracks which webhooks or policies have run, and which must be reinvoked. Each is identified by a key."""

    def __init__(self) -> None:
        self.is_needed = False  # the object was mutated, so all plugins must run again
        self.waiting: set[object] = set()  # keys to reinvoke after a later change
        self.outdated: set[object] = set()  # waiting keys whose object has changed since

    def record_invocation(self, key: object, is_reinvocable: bool, is_changed: bool) -> None:
        """Records that a webhook or policy has run. `is_reinvocable` is true if its reinvocationPolicy is IfNeeded."""
        if is_changed:
            self.is_needed = True
            self.outdated |= self.waiting
            self.waiting.clear()
        if is_reinvocable:
            self.waiting.add(key)


Run = Callable[[Attributes, Callable[[object], bool], Reinvocation], Awaitable[None]]
"""A function that runs the webhooks or policies whose keys satisfy the predicate, and calls `record_invocation` for each."""


async def run_reinvocable(run: Run, attributes: Attributes) -> Reinvoke:
    """Runs all webhooks or policies. Returns the step that reinvokes the outdated ones."""
    first = Reinvocation()
    await run(attributes, lambda key: True, first)
    snapshot = deep_copy(attributes.obj) if first.waiting else None

    async def reinvoke(attributes: Attributes) -> None:
        wanted = first.outdated
        if first.waiting and not equal_json(attributes.obj, snapshot):  # another plugin has changed it
            wanted = wanted | first.waiting
        if wanted:
            await run(attributes, wanted.__contains__, Reinvocation())

    return Reinvoke(reinvoke, first.is_needed)
