"""ResourceQuota admission plugin: denies objects that would exceed a quota of their namespace.

The new usage is stored in the quota's status in the same transaction as the object, and only if the quota has not changed. So
concurrent writes, even on several servers, never exceed a quota, and a failed write does not count. The quota controller lowers
the usage after objects are deleted.

Upstream: apiserver/pkg/admission/plugin/resourcequota.
"""

from __future__ import annotations

from apiserver.objects import api
from apiserver.objects.meta import Object, format_quantity, parse_quantity, quantity_format
from apiserver.objects.semantics.quotas import (
    QUOTAS_IGNORE,
    RESOURCE_CLAIMS,
    DeviceObjects,
    add_usage,
    counted_resources,
    is_in_scope,
    missing_quantities,
    usage_of,
)
from apiserver.server.admission.chain import (
    CREATE,
    RESOURCE_QUOTAS,
    UPDATE,
    Attributes,
    Plugin,
    PluginStep,
    RelatedUpdate,
    reject,
)

_CHARGED_ON_UPDATE = ("services", "persistentvolumeclaims", "persistentvolumeclaims/status", "pods/resize")
"""The resources whose usage can change in an update."""


async def _charge(attributes: Attributes) -> list[RelatedUpdate]:
    name = attributes.resource.full_name
    namespace = attributes.namespace
    objects = attributes.objects
    if not namespace or name in QUOTAS_IGNORE or not await objects.list_cached(RESOURCE_QUOTAS, namespace):
        return []
    quotas = [
        quota for quota in await objects.list_newest(RESOURCE_QUOTAS, namespace) if _applies_to(quota, name, attributes)
    ]
    usage, before = await _usages(name, attributes) if quotas else ({}, {})
    changed = []
    for quota in quotas:
        delta = _usage_increase(usage, before if _was_in_scope(quota, name, attributes) else {})
        new = _add_usage(attributes, quota, delta)
        if new is not quota:
            changed.append(RelatedUpdate(RESOURCE_QUOTAS, dict(new)))
    return changed


async def _charge_moved_pod(attributes: Attributes[api.Pod]) -> list[RelatedUpdate]:
    """Charges a pod update that adds or removes activeDeadlineSeconds. No other update changes the quota scope."""
    had, has = ("activeDeadlineSeconds" in pod["spec"] for pod in (attributes.old or attributes.obj, attributes.obj))
    return await _charge(attributes) if has != had else []


def _was_in_scope(quota: api.ResourceQuota, name: str, attributes: Attributes) -> bool:
    return attributes.old is not None and is_in_scope(quota, name, attributes.old)


def _hard_limits(quota: api.ResourceQuota) -> dict[str, str]:
    """Returns the limits in the status. A quota has no effect until the controller has copied its limits there."""
    return (quota.get("status") or {}).get("hard") or {}


def _applies_to(quota: api.ResourceQuota, name: str, attributes: Attributes) -> bool:
    """Returns whether the quota limits the object.

    Raises Forbidden if the object omits a required quantity, or the quota's usage is unknown.
    """
    limited = sorted(resource_name for resource_name in _hard_limits(quota) if name in counted_resources(resource_name))
    if not limited or not is_in_scope(quota, name, attributes.obj):
        return False
    if name == "pods" and not attributes.subresource and _was_in_scope(quota, name, attributes):
        return False  # only a resize changes what a pod uses
    quota_name = quota["metadata"]["name"]
    missing = missing_quantities(attributes.obj, limited) if name == "pods" else {}
    if missing:
        details = "; ".join(
            f"{resource_name} for: {','.join(sorted(names))}" for resource_name, names in sorted(missing.items())
        )
        raise reject(attributes, f"failed quota: {quota_name}: must specify {details}")
    used = quota["status"].get("used") or {}
    if any(resource_name not in used for resource_name in limited):
        raise reject(attributes, f"status unknown for quota: {quota_name}, resources: {','.join(limited)}")
    return True


async def _usages(name: str, attributes: Attributes) -> tuple[Object, Object]:
    """Returns the object's usage after and before the write."""
    now_s = attributes.objects.clock.now_s()
    devices = await _devices(attributes) if name == RESOURCE_CLAIMS else None
    usage = usage_of(name, attributes.obj, now_s, devices)
    return usage, usage_of(name, attributes.old, now_s, devices) if attributes.old else {}


def _usage_increase(usage: Object, before: Object) -> Object:
    """Returns the increase in usage."""
    delta = {
        resource_name: parse_quantity(quantity) - parse_quantity(before.get(resource_name, "0"))
        for resource_name, quantity in usage.items()
    }
    return {
        resource_name: format_quantity(quantity, quantity_format(usage[resource_name]))
        for resource_name, quantity in delta.items()
        if quantity > 0
    }


async def _devices(attributes: Attributes) -> DeviceObjects:
    known, namespace = attributes.objects.list_cached, attributes.namespace
    classes = await known("deviceclasses.resource.k8s.io")
    pods = {pod["metadata"]["uid"]: pod for pod in await known("pods", namespace)}
    return DeviceObjects(classes, pods, await known(RESOURCE_CLAIMS, namespace))


def _add_usage(attributes: Attributes, quota: api.ResourceQuota, delta: Object) -> api.ResourceQuota:
    """Returns the quota with the added usage, or the same object if nothing is added.

    Raises Forbidden if the quota is exceeded.
    """
    hard, used = _hard_limits(quota), quota["status"].get("used") or {}
    requested = {name: quantity for name, quantity in delta.items() if name in hard}
    if not requested:
        return quota
    new = add_usage(used, requested)
    exceeded = sorted(name for name in requested if parse_quantity(new[name]) > parse_quantity(hard[name]))
    if exceeded:
        requested_list, used_list, hard_list = (
            ",".join(f"{name}={resource_list.get(name, '0')}" for name in exceeded)
            for resource_list in (requested, used, hard)
        )
        quota_name = quota["metadata"]["name"]
        message = f"exceeded quota: {quota_name}, requested: {requested_list}, used: {used_list}, limited: {hard_list}"
        raise reject(attributes, message)
    return {**quota, "status": {**quota["status"], "used": new}}


RESOURCE_QUOTA = Plugin(
    "ResourceQuota",
    account=(
        PluginStep(_charge, (CREATE,), only_if_exists=RESOURCE_QUOTAS),
        PluginStep(_charge, (UPDATE,), _CHARGED_ON_UPDATE, only_if_exists=RESOURCE_QUOTAS),
        PluginStep(_charge_moved_pod, (UPDATE,), ("pods",), only_if_exists=RESOURCE_QUOTAS),
    ),
)
