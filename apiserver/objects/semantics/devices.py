"""DRA devices: CEL selectors, such as `device.attributes["gpu.example.com"].model == "a"`, and taints.

`device_expressions` is imported lazily, because most clusters have no device selectors.

Upstream: dynamic-resource-allocation/cel and dynamic-resource-allocation/resourceslice/tracker.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from typing import Protocol, cast

from apiserver.features import FeatureSet, current_features, is_enabled
from apiserver.objects import api

MAX_SELECTOR_COST = 1_000_000
"""The limit for the estimated cost of a selector, and for the cost of each evaluation.

It is upstream's CELSelectorExpressionMaxCost.
"""
MAX_SELECTORS = 1024
"""Cache size for compiled selectors. Claims from one template share theirs; an evicted one is compiled again."""


class DeviceSelector(Protocol):
    """A compiled CEL selector. `cost` is the estimated worst-case cost of an evaluation."""

    cost: float

    def matches(self, driver: str, device: api.Device) -> bool:
        """Whether the selector matches a device, an entry of `spec.devices` in a ResourceSlice of this driver.

        Raises ValueError if the selector cannot be evaluated, for example because an attribute is missing. An
        evaluation takes a few microseconds: cache the result if the same device is checked often.
        """


def device_selector(expression: str) -> DeviceSelector:
    """Compiles a selector. Raises ValueError with Kubernetes' message."""
    return _device_selector(expression, current_features())


@lru_cache(MAX_SELECTORS)
def _device_selector(expression: str, _features: FeatureSet) -> DeviceSelector:
    from apiserver.objects.semantics.device_expressions import compile_selector  # noqa: PLC0415 - CEL is slow to load

    return compile_selector(expression, MAX_SELECTOR_COST)


# Taints ----------------------------------------------------------------------------------------------------------------


def device_taints(
    resource_slice: api.ResourceSlice,
    device: api.Device,
    rules: Iterable[api.DeviceTaintRule],
) -> list[api.DeviceTaint]:
    """Returns all taints of a device, from its driver and from the DeviceTaintRules in `rules`.

    `device` is an entry of `spec.devices` of the ResourceSlice. A taint has key, value, effect and timeAdded.

    Device taints are tolerated like node taints: see `tolerates`. Callers check the effect: NoSchedule and NoExecute
    prevent allocation, NoExecute also evicts pods, and other effects are ignored.
    """
    spec = resource_slice["spec"]
    driver, pool = spec["driver"], spec["pool"]["name"]
    of_rules = [rule["spec"]["taint"] for rule in rules if rule_selects(rule, driver, pool, device["name"])]
    return [*(device.get("taints") or ()), *of_rules]


def taint_rule_version() -> str:
    """Returns the apiVersion of DeviceTaintRules in the current cluster."""
    return "resource.k8s.io/v1" if is_enabled("DeviceTaintRulesInV1") else "resource.k8s.io/v1beta2"


def taint_rule_resource() -> api.Resource[api.DeviceTaintRule]:
    """Returns the resource of DeviceTaintRules in the current cluster, for a client."""
    return cast("api.Resource[api.DeviceTaintRule]", f"{taint_rule_version()}/devicetaintrules")


def rule_selects(rule: api.DeviceTaintRule, driver: str, pool: str, device_name: str) -> bool:
    """Whether a DeviceTaintRule applies to a device. An empty selector selects all devices, a missing one none."""
    selector = rule["spec"].get("deviceSelector")
    if selector is None:
        return False
    given = (("driver", driver), ("pool", pool), ("device", device_name))
    return all(selector.get(field) in (None, value) for field, value in given)
