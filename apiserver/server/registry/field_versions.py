"""The version converter of the field manager: converts objects to the versions in which their managers own fields.

The field manager is synchronous, but a conversion webhook is not. A conversion that needs the webhook therefore
interrupts the computation. `run_with_conversions` calls the webhook, caches the result and starts the computation again.

Upstream: apimachinery/pkg/util/managedfields/internal/versionconverter.go.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from apiserver.errors import StatusError
from apiserver.features import is_enabled
from apiserver.objects.kinds.decoding import decode_object
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import FieldVersion, Object, check_typed, deep_copy, offload, sorted_json, wrap_integers
from apiserver.server.registry.resources import ServedResources

MAX_CONVERSIONS = 200
"""The maximum number of webhook calls in one run of the field manager.

Beyond it, the run fails. The run starts again after each call, so the limit ends it if the results never suffice.
"""


class _WebhookNeededError(Exception):
    """Interrupts the field manager until an object is converted."""

    def __init__(self, converter: VersionConverter, obj: Object, target: Resource) -> None:
        super().__init__(target.api_version)
        self.converter, self.obj, self.target = converter, obj, target


class VersionConverter:
    """Finds the versions of a resource for one write. `resource` is in the requested version."""

    __slots__ = ("_registry", "_resource", "_results", "_subresource")

    def __init__(self, registry: ServedResources, resource: Resource, subresource: str) -> None:
        self._registry = registry
        self._resource = resource
        self._subresource = subresource
        self._results: dict[tuple[str, str], Object | StatusError] = {}  # by target version and source object

    def __call__(self, api_version: str) -> FieldVersion | None:
        """Returns the FieldVersion for an apiVersion, or None. This implements `FindVersion`."""
        resource = self._resource
        if not resource.is_custom:
            target = self._find_builtin(api_version)
            if target is None:
                return None
            return FieldVersion(api_version, target.shape, partial(self._convert_builtin, target))
        target = resource.versions.get(api_version)
        if target is None:  # Kubernetes does not recognize such managers as obsolete
            raise StatusError(500, "", f"request to convert CR to an invalid group/version: {api_version}")
        # Only writes to /status know the reset fields of other versions (upstream: getStatusResetFields).
        is_reset = self._subresource == "status" and target.has_status and is_enabled("StatusResetsAllVersions")
        return FieldVersion(api_version, target.shape, partial(self._convert_custom, target), is_reset)

    def _find_builtin(self, api_version: str) -> Resource | None:
        """Returns a served version in the same API group, or None.

        Kubernetes does not look in other groups either, so an Event loses the managers that used its other API group.
        """
        versions, group = self._registry.versions_of(self._resource), self._resource.group
        return next(
            (version for version in versions if version.api_version == api_version and version.group == group), None
        )

    def _convert_builtin(self, target: Resource, obj: Object) -> Object:
        source = self._find_builtin(obj["apiVersion"])
        if source is None or source is target:
            return obj
        converted = target.from_hub(
            source.to_hub(_with_zero_values(source, wrap_integers(deep_copy(obj), source.schema)))
        )
        return _with_zero_values(target, converted)

    def _convert_custom(self, target: Resource, obj: Object) -> Object:
        """Converts a custom resource. It is not pruned, so a field unknown to the target version is an error."""
        if obj["apiVersion"] == target.api_version:
            return obj
        if target.conversion is None or obj.keys() == {"apiVersion", "kind"}:  # upstream: isEmptyUnstructuredObject
            converted = {**obj, "apiVersion": target.api_version}
        else:
            result = self._results.get((target.api_version, sorted_json(obj)))
            if result is None:
                raise _WebhookNeededError(self, obj, target)
            if isinstance(result, StatusError):
                raise result
            converted = result
        check_typed(target.shape, converted)
        return converted

    async def call_webhook(self, obj: Object, target: Resource) -> None:
        """Converts an object with the webhook, and caches the result or the error."""
        key = target.api_version, sorted_json(obj)
        try:
            self._results[key] = await self._registry.convert(obj, self._resource.versions[obj["apiVersion"]], target)
        except StatusError as error:
            self._results[key] = error


async def run_with_conversions[**P, T](
    size_bytes: int, function: Callable[P, T], *arguments: P.args, **named: P.kwargs
) -> T:
    """Calls a function that uses a VersionConverter, and reruns it after each webhook call that it needs.

    `size_bytes` is as in `offload`.
    """
    for _ in range(MAX_CONVERSIONS):
        try:
            return await offload(size_bytes, function, *arguments, **named)
        except _WebhookNeededError as needed:
            await needed.converter.call_webhook(needed.obj, needed.target)
    raise StatusError(500, "", f"the managedFields need more than {MAX_CONVERSIONS} conversions")


def _with_zero_values(resource: Resource, obj: Object) -> Object:
    """Adds to a partial object the zero values that its Go type would have. Pruning keeps fields with such values."""
    decode_object(obj, resource.schema, resource.version, resource.kind, field_validation="Ignore")
    return obj
