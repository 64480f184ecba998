"""Logic shared by mutating admission webhooks and policies: replacing the object, and reinvocation.

Upstream: apiserver/pkg/admission/plugin/webhook/mutating.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from apiserver.errors import StatusError, invalid
from apiserver.objects.kinds.decoding import check_type_meta
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.kinds.schemas import find_type
from apiserver.objects.kinds.strategy import USER_METADATA
from apiserver.objects.meta import DecodeError, Object, decode_typed, deep_copy, equal_json
from apiserver.objects.meta import invalid as invalid_value
from apiserver.server.admission.chain import CONNECT, EMPTY_VALUES, Attributes, Reinvoke
from apiserver.server.admission.kinds import body_type, find_subresource_with_own_kind, request_kind, set_body_defaults
from apiserver.server.admission.matching import objects_in
from apiserver.server.admission.options import WriteOptions
from apiserver.server.admission.reviews import as_review_object

_CONNECT_OPTIONS = {"kind", "apiVersion", "stdin", "stdout", "stderr", "tty", "container", "command", "ports", "path"}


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
    if version.is_custom and not is_strict:  # its Scale stays unstructured until `VersionedObjects.commit`
        return
    expected = request_kind(version, attributes.subresource)
    try:
        check_type_meta(patched, expected["group"], expected["version"], expected["kind"])
    except StatusError as error:
        raise DecodeError(error.message.partition(": ")[2]) from None
    if attributes.operation == CONNECT:  # the published types lack the options of such requests
        for field in patched.keys() - _CONNECT_OPTIONS:
            del patched[field]
        return
    unknown = decode_typed(patched, body_type(version, attributes.subresource))
    if unknown and is_strict:
        fields = ", ".join(f'unknown field "{path}"' for path in sorted(unknown))
        raise DecodeError(f"strict decoding error: {fields}")


def _decode_custom_metadata(attributes: Attributes, version: Resource, patched: Object) -> None:
    """Decodes only the metadata of a custom resource, and drops malformed metadata fields. Empty ones stay.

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
            patched["metadata"].update({name: value} if value in EMPTY_VALUES else field)
    decode_typed(deep_copy(patched), version.schema)  # rejects malformed embedded objects


class VersionedObjects:
    """The objects of a request, in the version of the webhook or policy that runs.

    As upstream, a custom resource that was changed is converted back only by `commit`, or if the version changes.
    """

    def __init__(self, attributes: Attributes) -> None:
        self.obj: Object | None = None
        self.old: Object | None = None
        self._attributes = attributes
        self._version: Resource | None = None
        self._is_changed = False

    async def convert(self, version: Resource) -> None:
        """Sets `obj` and `old` to the objects as reviews have them. Errors of a conversion webhook propagate."""
        if self._version is None or (version is not self._version and not _has_own_kind(self._attributes)):
            await self.commit()
            attributes, self._version = self._attributes, version
            obj, old = await objects_in(version, attributes)
            self.obj, self.old = as_review_object(attributes, obj, version), as_review_object(attributes, old, version)

    async def replace(self, changed: Object) -> None:
        """Replaces the object with `changed`, which `decode_patched` has decoded, and sets its defaults."""
        attributes, version = self._attributes, self._version
        assert version is not None
        if attributes.operation != CONNECT:
            changed.setdefault("metadata", {})
        attributes.is_patched = self._is_changed = True
        self.obj = changed
        if version.is_custom and _has_own_kind(attributes):
            return
        if version.conversion is not None:
            version.defaults(changed)
        else:
            await self.commit()
            self._version = None
            await self.convert(version)

    async def commit(self) -> None:
        """Makes the changed object the object of the request."""
        if not self._is_changed:
            return
        attributes, version, changed = self._attributes, self._version, self.obj
        assert version is not None
        assert changed is not None
        if not _has_own_kind(attributes):
            if version.is_custom:
                version.defaults(changed)
            changed = await attributes.objects.convert(changed, version, attributes.resource)
            if not version.is_custom:
                attributes.resource.defaults(changed)
        elif not version.is_custom:
            set_body_defaults(changed)
        else:
            try:
                decode_typed(changed, body_type(version, attributes.subresource))
            except DecodeError as error:
                raise StatusError(
                    500, "", f"unable to convert unstructured object to autoscaling/v1, Kind=Scale: {error.converted}"
                ) from None
        attributes.obj.clear()
        attributes.obj.update(changed)
        self._is_changed = False


def _has_own_kind(attributes: Attributes) -> bool:
    return find_subresource_with_own_kind(attributes.resource, attributes.subresource) is not None


# Reinvocation ---------------------------------------------------------------------------------------------------------


def is_always_changed(attributes: Attributes) -> bool:
    """Returns whether Kubernetes takes any patch for a change, even one without effect. That is true only of the first.

    If the request sets a field of a built-in kind, its managedFields entry has a new time, whose nanoseconds get lost in
    JSON. The Scale of a custom resource changes its Go type.
    """
    resource, obj, old = attributes.resource, attributes.obj, attributes.old
    if attributes.is_patched or attributes.operation == CONNECT:
        return False
    if resource.is_custom:
        return _has_own_kind(attributes)
    managers = [entry.get("manager") for entry in obj["metadata"].get("managedFields") or ()]
    assert isinstance(attributes.options, WriteOptions)
    is_untracked = resource.lifetime_s and attributes.options.is_from_component  # an Event without managedFields
    if attributes.options.manager not in managers and not is_untracked:
        return False
    if old is None:
        return True
    unowned = resource.status_reset_fields if attributes.subresource == "status" else {}
    if not attributes.subresource:
        unowned = resource.reset_fields or {"f:status": {}}
    fields = {name: value for name, value in obj.items() if f"f:{name}" not in unowned}
    metadata = {name: obj["metadata"][name] for name in USER_METADATA if name in obj["metadata"]}
    return _sets_fields({**fields, "metadata": metadata}, old)


def _sets_fields(new: Any, old: Any) -> bool:
    """Returns whether `new` adds or changes a value. Removals do not count."""
    if isinstance(new, dict) and isinstance(old, dict):
        return any(name not in old or _sets_fields(value, old[name]) for name, value in new.items())
    return bool(new != old)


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
            self.record_change()
        if is_reinvocable:
            self.waiting.add(key)

    def record_change(self) -> None:
        self.outdated |= self.waiting
        self.waiting.clear()


Run = Callable[[Attributes, Callable[[object], bool], Reinvocation], Awaitable[None]]
"""A function that runs the webhooks or policies whose keys satisfy the predicate, and calls `record_invocation` for each."""


async def run_reinvocable(run: Run, attributes: Attributes) -> Reinvoke:
    """Runs all webhooks or policies. Returns the step that reinvokes the outdated ones."""
    state = Reinvocation()
    await run(attributes, lambda key: True, state)
    snapshot = deep_copy(attributes.obj) if state.waiting else None

    async def reinvoke(attributes: Attributes) -> None:
        if state.waiting and not equal_json(attributes.obj, snapshot):  # another plugin has changed it
            state.record_change()
        # A change in this round outdates the later ones that are still waiting.
        await run(attributes, state.outdated.__contains__, state)

    return Reinvoke(reinvoke, state.is_needed)
