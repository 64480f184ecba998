"""Logic shared by mutating admission webhooks and policies: replacing the object, and reinvocation.

Upstream: apiserver/pkg/admission/plugin/webhook/mutating.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from apiserver.errors import Cause, StatusError, bad_request, internal_error, invalid
from apiserver.objects.kinds import Resource, apply_scale, decode_object, restore
from apiserver.objects.meta import Object, deep_copy
from apiserver.objects.meta import invalid as invalid_value
from apiserver.server.admission.chain import CREATE, Attributes, Reinvoke

_PROTECTED_METADATA = (
    "creationTimestamp", "deletionGracePeriodSeconds", "deletionTimestamp", "generation", "managedFields",
    "resourceVersion",
)  # fmt: skip
"""Metadata that webhooks and policies cannot change."""


async def replace(attributes: Attributes, version: Resource, changed: Object) -> None:
    """Replaces the object with `changed`, which is in `version` and has the form that `reviews.show` returns.

    Raises StatusError for an invalid object.
    """
    obj = attributes.obj
    if attributes.subresource == "scale":
        apply_scale(attributes.resource, obj, changed)
        return
    subresource_info = version.find_subresource(attributes.subresource)
    if subresource_info is not None and subresource_info.kind != version.kind:  # such as an Eviction
        obj.clear()
        obj.update(changed)
        return
    # The schema of another version does not prune a custom resource.
    decoded = deep_copy(changed) if version.is_custom and version is not attributes.resource else changed
    try:
        decode_object(decoded, version.schema, version.version, version.kind, field_validation="Ignore")
    except StatusError as error:
        raise internal_error(error.message) from None
    if version.is_custom:
        changed["metadata"] = decoded["metadata"]
        version.defaults(changed)
    converted = await attributes.objects.convert(changed, version, attributes.resource)
    if not version.is_custom:
        attributes.resource.defaults(converted)
    _keep_metadata(attributes, converted)
    obj.clear()
    obj.update(converted)


def _keep_metadata(attributes: Attributes, converted: Object) -> None:
    """Restores metadata. Raises BadRequest or Invalid if the name, namespace or uid has changed."""
    original, metadata = attributes.obj["metadata"], converted["metadata"]
    if metadata.get("namespace") != original.get("namespace"):
        raise bad_request("the namespace of the provided object does not match the namespace sent on the request")
    if attributes.operation == CREATE:
        metadata["uid"] = original["uid"]
        metadata["name"] = metadata.get("name") or original["name"]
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
        self.is_needed = False  # one has changed the object, so all plugins must run again
        self.waiting: set[object] = set()  # keys to reinvoke after a later change
        self.outdated: set[object] = set()  # waiting keys whose object has changed since

    def note(self, key: object, is_reinvoked: bool, is_changed: bool) -> None:
        """Records that a webhook or policy has run. `is_reinvoked` is true if its reinvocationPolicy is IfNeeded."""
        if is_changed:
            self.is_needed = True
            self.outdated |= self.waiting
            self.waiting.clear()
        if is_reinvoked:
            self.waiting.add(key)


Run = Callable[[Attributes, Callable[[object], bool], Reinvocation], Awaitable[None]]
"""A function that runs the webhooks or policies whose keys satisfy the predicate, and calls `note` for each."""


async def run_reinvocable(run: Run, attributes: Attributes) -> Reinvoke:
    """Runs all webhooks or policies. Returns the step that reinvokes the outdated ones."""
    first = Reinvocation()
    await run(attributes, lambda key: True, first)
    snapshot = deep_copy(attributes.obj) if first.waiting else None

    async def reinvoke(attributes: Attributes) -> None:
        wanted = first.outdated
        if first.waiting and attributes.obj != snapshot:  # another plugin has changed it
            wanted = wanted | first.waiting
        if wanted:
            await run(attributes, wanted.__contains__, Reinvocation())

    return Reinvoke(reinvoke, first.is_needed)
