"""Sums the usage of objects for the ResourceQuota controller, which counts a whole namespace after each finished pod."""

from __future__ import annotations

from collections import Counter

from apiserver.client import Object, Objects
from apiserver.objects import api
from apiserver.objects.meta import format_quantity, parse_quantity, quantity_format, sum_quantities
from apiserver.objects.semantics.quotas import DeviceObjects, is_in_scope, usage_of

Usage = tuple[tuple[str, str], ...]
"""The usage of one object, such as (("pods", "1"), ("requests.cpu", "10m"))."""


class UsageCounter:
    """Counts for one spec of a quota. It evaluates only the objects that have changed since its last count."""

    def __init__(self, quota: api.ResourceQuota) -> None:
        self.quota = quota
        # By resource name, and then by the UID and the resourceVersion of an object.
        self._known: dict[str, dict[tuple[str, str], Usage]] = {}

    def count(
        self, resource_name: str, objects: Objects, now_s: float, devices: DeviceObjects | None = None
    ) -> dict[str, str]:
        """Returns the total usage of all objects of a resource. The other arguments are those of `usage_of`."""
        known = self._known.get(resource_name, {})
        kept = self._known[resource_name] = {}
        usages: list[Usage] = []
        for counted in objects:
            metadata: api.ObjectMeta = counted["metadata"]
            version = (metadata.get("uid", ""), metadata.get("resourceVersion", ""))
            usage = known.get(version)
            if usage is None:
                usage = self._evaluate(resource_name, counted, now_s, devices)
            # The usage of a terminating pod depends on the time, and that of a ResourceClaim on other objects.
            if devices is None and "deletionTimestamp" not in metadata:
                kept[version] = usage
            usages.append(usage)

        # The pods of a workload have equal usages, so each distinct usage is parsed once.
        amounts: dict[str, list[str]] = {}
        for usage, count in Counter(usages).items():
            for name, amount in usage:
                product = format_quantity(parse_quantity(amount) * count, quantity_format(amount))
                amounts.setdefault(name, []).append(product)
        return {name: sum_quantities(*products) for name, products in amounts.items()}

    def _evaluate(self, resource_name: str, counted: Object, now_s: float, devices: DeviceObjects | None) -> Usage:
        if not is_in_scope(self.quota, resource_name, counted):
            return ()
        usage = usage_of(resource_name, counted, now_s, devices)
        return tuple((name, usage[name]) for name in self.quota["spec"]["hard"] if name in usage)
