"""ResourceQuota admission plugin: denies objects that would exceed a quota of their namespace.

The new usage is stored in the quota's status in the same transaction as the object, and only if the quota has not changed. So
concurrent writes, even on several servers, never exceed a quota, and a failed write does not count. The quota controller lowers
the usage after objects are deleted.

Upstream: apiserver/pkg/admission/plugin/resourcequota.
"""

from __future__ import annotations

from apiserver.objects.meta import Object, format_quantity, parse_quantity, quantity_family
from apiserver.objects.placement import (
    QUOTAS_IGNORE,
    RESOURCE_CLAIMS,
    DeviceObjects,
    add_usage,
    counted_resources,
    is_in_scope,
    missing_amounts,
    usage_of,
)
from apiserver.server.admission.chain import CREATE, UPDATE, Attributes, Companion, Plugin, PluginStep, reject

QUOTAS = "resourcequotas"
_CHANGING = ("services", "persistentvolumeclaims", "persistentvolumeclaims/status", "pods/resize")
"""The resources whose usage can change by an update."""


async def _charge(attributes: Attributes) -> list[Companion]:
    name = attributes.resource.full_name
    namespace = attributes.namespace
    objects = attributes.objects
    if not namespace or name in QUOTAS_IGNORE or not await objects.list_known(QUOTAS, namespace):
        return []
    quotas = [quota for quota in await objects.list_newest(QUOTAS, namespace) if _is_for(quota, name, attributes)]
    usage, before = await _usages(name, attributes) if quotas else ({}, {})
    changed = []
    for quota in quotas:
        more = _added(usage, before if _was_in_scope(quota, name, attributes) else {})
        new = _charged(attributes, quota, more)
        if new is not quota:
            changed.append(Companion(QUOTAS, new))
    return changed


async def _charge_moved_pod(attributes: Attributes) -> list[Companion]:
    """Only a change of activeDeadlineSeconds can move a pod into the scope of another quota."""
    had, has = ("activeDeadlineSeconds" in pod["spec"] for pod in (attributes.old or attributes.obj, attributes.obj))
    return await _charge(attributes) if has != had else []


def _was_in_scope(quota: Object, name: str, attributes: Attributes) -> bool:
    return attributes.old is not None and is_in_scope(quota, name, attributes.old)


def _hard(quota: Object) -> Object:
    """The limits in the status. A quota has no effect until the controller has copied its limits there."""
    return (quota.get("status") or {}).get("hard") or {}


def _is_for(quota: Object, name: str, attributes: Attributes) -> bool:
    """Whether the quota limits the object. Raises Forbidden if the object lacks a quantity, or the quota's usage is unknown."""
    limited = sorted(each for each in _hard(quota) if name in counted_resources(each))
    if not limited or not is_in_scope(quota, name, attributes.obj):
        return False
    if name == "pods" and not attributes.subresource and _was_in_scope(quota, name, attributes):
        return False  # only a resize changes what a pod uses
    title = quota["metadata"]["name"]
    missing = missing_amounts(attributes.obj, limited) if name == "pods" else {}
    if missing:
        what = "; ".join(f"{each} for: {','.join(sorted(names))}" for each, names in sorted(missing.items()))
        raise reject(attributes, f"failed quota: {title}: must specify {what}")
    used = quota["status"].get("used") or {}
    if any(each not in used for each in limited):
        raise reject(attributes, f"status unknown for quota: {title}, resources: {','.join(limited)}")
    return True


async def _usages(name: str, attributes: Attributes) -> tuple[Object, Object]:
    """The object's usage after and before the write."""
    now_s = attributes.objects.clock.now_s()
    devices = await _devices(attributes) if name == RESOURCE_CLAIMS else None
    usage = usage_of(name, attributes.obj, now_s, devices)
    return usage, usage_of(name, attributes.old, now_s, devices) if attributes.old else {}


def _added(usage: Object, before: Object) -> Object:
    """The increase in usage."""
    more = {each: parse_quantity(amount) - parse_quantity(before.get(each, "0")) for each, amount in usage.items()}
    return {each: format_quantity(amount, quantity_family(usage[each])) for each, amount in more.items() if amount > 0}


async def _devices(attributes: Attributes) -> DeviceObjects:
    known, namespace = attributes.objects.list_known, attributes.namespace
    classes = await known("deviceclasses.resource.k8s.io")
    pods = {pod["metadata"]["uid"]: pod for pod in await known("pods", namespace)}
    return DeviceObjects(classes, pods, await known(RESOURCE_CLAIMS, namespace))


def _charged(attributes: Attributes, quota: Object, more: Object) -> Object:
    """The quota with the added usage, or the same object if nothing is added. Raises Forbidden if the quota is exceeded."""
    hard, used = _hard(quota), quota["status"].get("used") or {}
    asked = {name: amount for name, amount in more.items() if name in hard}
    if not asked:
        return quota
    new = add_usage(used, asked)
    exceeded = sorted(name for name in asked if parse_quantity(new[name]) > parse_quantity(hard[name]))
    if exceeded:
        asked_text, used_text, hard_text = (
            ",".join(f"{name}={amounts.get(name, '0')}" for name in exceeded) for amounts in (asked, used, hard)
        )
        title = quota["metadata"]["name"]
        why = f"exceeded quota: {title}, requested: {asked_text}, used: {used_text}, limited: {hard_text}"
        raise reject(attributes, why)
    return {**quota, "status": {**quota["status"], "used": new}}


RESOURCE_QUOTA = Plugin(
    "ResourceQuota",
    account=(
        PluginStep(_charge, (CREATE,), if_any=QUOTAS),
        PluginStep(_charge, (UPDATE,), _CHANGING, if_any=QUOTAS),
        PluginStep(_charge_moved_pod, (UPDATE,), ("pods",), if_any=QUOTAS),
    ),
)
