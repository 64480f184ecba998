"""Device taint eviction: evicts pods whose devices have NoExecute taints, and updates the status of DeviceTaintRules.

A taint comes from the driver, in a ResourceSlice, or from a DeviceTaintRule. Tolerations are set on the ResourceClaim,
not on the pod, and tolerationSeconds counts from when the taint was added. As upstream, only tolerations that name the
effect NoExecute count here, although allocation accepts other matching tolerations too.

Upstream: pkg/controller/devicetainteviction.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import NamedTuple

from apiserver.client import Indexer, Informer, find_condition, is_deleting, key_of, split_key
from apiserver.controllers.controller import ControllerContext
from apiserver.controllers.node.taint_eviction import NO_EXECUTE, PodEviction
from apiserver.controllers.workload.pods import node_name_of
from apiserver.errors import ignoring
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.meta import format_time, parse_time
from apiserver.objects.semantics.devices import rule_selects, taint_rule_resource, taint_rule_version
from apiserver.objects.semantics.nodes import toleration_matches
from apiserver.objects.semantics.resource_claims import claim_devices, claim_names, is_reserved_for, uses_claims

STATUS_S = 10.0
"""The minimum interval between status updates of a DeviceTaintRule, in seconds. Upstream: ruleStatusPeriod."""
_IN_PROGRESS = "EvictionInProgress"
_POOL = "device-pool"


class RuleKey(NamedTuple):
    """The queue key of a DeviceTaintRule."""

    name: str


class DeviceTaintEvictionController(PodEviction[RuleKey]):
    """Evicts the pods of tainted devices. Queue keys are pods, and RuleKeys."""

    component = "device-taint-eviction-controller"
    event_reason = "DeviceTaintManagerEviction"
    disruption = ("DeletionByDeviceTaintManager", "Device Taint manager: deleting due to NoExecute taint")

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._claims = context.informers.informer(api.RESOURCE_CLAIMS)
        self._slices = context.informers.informer(api.RESOURCE_SLICES)
        self._rules: Indexer[api.DeviceTaintRule] = Indexer()
        self._evicted: Counter[str] = Counter()  # the number of evicted pods, by rule UID
        self._claims.store.add_index(_POOL, lambda claim: {_pool(device) for device in claim_devices(claim)})
        self._slices.store.add_index(_POOL, lambda resource_slice: (_pool_of(resource_slice),))
        self._pods.add_handler(on_add=self._on_pod_event, on_update=self._pod_updated)
        self._claims.add_handler(
            on_add=self._enqueue_consumers, on_update=self._claim_updated, on_delete=self._enqueue_consumers
        )
        self._slices.add_handler(
            on_add=self._on_slice_event, on_update=self._on_slice_event, on_delete=self._on_slice_event
        )
        if is_enabled("DRADeviceTaintRules"):
            # The served version depends on the cluster, so api.DEVICE_TAINT_RULES does not fit.
            rules: Informer[api.DeviceTaintRule] = context.informers.informer(taint_rule_resource())
            rules.add_handler(on_add=self._on_rule_event, on_update=self._rule_updated, on_delete=self._rule_deleted)
            self._rules = rules.store

    # ---- events that may change a pod's eviction time

    def _on_pod_event(self, pod: api.Pod) -> None:
        if node_name_of(pod) and claim_names(pod):
            self.enqueue(pod)

    def _pod_updated(self, old: api.Pod, pod: api.Pod) -> None:
        if uses_claims(pod) and (node_name_of(old) != node_name_of(pod) or claim_names(old) != claim_names(pod)):
            self._on_pod_event(pod)

    def _claim_updated(self, old: api.ResourceClaim, claim: api.ResourceClaim) -> None:
        if old.get("status") != claim.get("status"):
            self._enqueue_consumers(old)
            self._enqueue_consumers(claim)

    def _enqueue_consumers(self, claim: api.ResourceClaim) -> None:
        for key in _consumers(claim):
            self.queue.add(key)

    def _on_slice_event(self, *changed: api.ResourceSlice) -> None:
        pool = _pool_of(changed[0])
        devices = chain.from_iterable(
            _devices(resource_slice) for resource_slice in (*changed, *self._slices.store.by_index(_POOL, pool))
        )
        if any(_is_evicting(taint) for device in devices for taint in device.get("taints") or ()):
            for claim in self._claims.store.by_index(_POOL, pool):
                self._enqueue_consumers(claim)

    def _on_rule_event(self, rule: api.DeviceTaintRule) -> None:
        self.queue.add(RuleKey(key_of(rule)))
        if _is_evicting(rule["spec"]["taint"]):
            for claim in self._claims.list():
                self._enqueue_consumers(claim)

    def _rule_updated(self, old: api.DeviceTaintRule, rule: api.DeviceTaintRule) -> None:
        if old["spec"] != rule["spec"]:
            self._on_rule_event(old)
            self._on_rule_event(rule)

    def _rule_deleted(self, rule: api.DeviceTaintRule) -> None:
        self._evicted.pop(rule["metadata"]["uid"], None)
        self._on_rule_event(rule)

    # ---- pods

    async def reconcile(self, key: str | RuleKey) -> None:
        if isinstance(key, str):
            pod = self._pods.store.find(key)
            # Unlike the taint of a node, that of a device spares a terminating pod.
            if pod is not None and not is_deleting(pod):
                await self._reconcile_pod(key)
        elif (rule := self._rules.find(key.name)) is not None:
            await self._update_rule_status(rule)

    def _remaining_s(self, pod: api.Pod, planned_s: float | None) -> float | None:
        evictions = list(self._eviction_times(pod, self._evicting_rules()))
        self._requeue_rules(evictions)
        return min(evict_s for evict_s, _ in evictions) - self._clock.now_s() if evictions else None

    async def _evict(self, pod: api.Pod) -> None:
        evictions = list(self._eviction_times(pod, self._evicting_rules()))
        await super()._evict(pod)
        self._evicted.update({rule["metadata"]["uid"] for _, rule in evictions if rule is not None})
        self._requeue_rules(evictions)

    def _requeue_rules(self, evictions: list[tuple[float, api.DeviceTaintRule | None]]) -> None:
        for _, rule in evictions:
            if rule is not None:
                self.queue.add_after(RuleKey(key_of(rule)), STATUS_S)

    def _evicting_rules(self) -> list[api.DeviceTaintRule]:
        return [rule for rule in self._rules.objects() if _is_evicting(rule["spec"]["taint"])]

    def _eviction_times(
        self, pod: api.Pod, rules: list[api.DeviceTaintRule]
    ) -> Iterator[tuple[float, api.DeviceTaintRule | None]]:
        """Yields the eviction time (seconds since the epoch) and the source rule for each taint of the pod's devices.

        The `rules` are treated as if their effect were NoExecute.
        """
        if not node_name_of(pod):
            return
        for name in claim_names(pod):
            claim = self._claims.get(name, pod["metadata"]["namespace"])
            if claim is None or not is_reserved_for(claim, pod):
                continue
            for device in claim_devices(claim):
                for taint, rule in self._taints(device, rules):
                    stay_s = _tolerated_s(device.get("tolerations") or (), taint)
                    if stay_s is not None:
                        added = taint.get("timeAdded")
                        yield (parse_time(added) if added else 0.0) + stay_s, rule

    def _taints(
        self, allocated: api.DeviceRequestAllocationResult, rules: list[api.DeviceTaintRule]
    ) -> Iterator[tuple[api.DeviceTaint, api.DeviceTaintRule | None]]:
        names = allocated["driver"], allocated["pool"], allocated["device"]
        for device in self._published_devices(_pool(allocated)):
            if device["name"] == allocated["device"]:
                yield from ((taint, None) for taint in device.get("taints") or () if _is_evicting(taint))
        for rule in rules:
            if rule_selects(rule, *names):
                yield {**rule["spec"]["taint"], "effect": NO_EXECUTE}, rule

    def _published_devices(self, pool: str) -> Iterator[api.Device]:
        """Returns the devices in the newest generation of a pool's ResourceSlices."""
        slices = self._slices.store.by_index(_POOL, pool)
        newest = max((resource_slice["spec"]["pool"]["generation"] for resource_slice in slices), default=0)
        return chain.from_iterable(
            _devices(resource_slice)
            for resource_slice in slices
            if resource_slice["spec"]["pool"]["generation"] == newest
        )

    # ---- the status of DeviceTaintRules

    async def _update_rule_status(self, rule: api.DeviceTaintRule) -> None:
        metadata, now_s = rule["metadata"], self._clock.now_s()
        old = find_condition(rule, _IN_PROGRESS) or {}
        if old.get("observedGeneration") == metadata["generation"]:
            remaining_s = parse_time(old["lastTransitionTime"]) + STATUS_S - now_s
            if remaining_s > 0:
                self.queue.add_after(RuleKey(key_of(rule)), remaining_s)
                return
        status, reason, message = self._describe_rule(rule)
        evicted = self._evicted[metadata["uid"]]
        if evicted:
            message = f"{message} {_count(evicted, 'pod')} evicted since starting the controller.".lstrip()
        condition: api.Condition = {
            "type": _IN_PROGRESS,
            "status": status,
            "reason": reason,
            "message": message,
            "observedGeneration": metadata["generation"],
        }
        if condition == {field: value for field, value in old.items() if field != "lastTransitionTime"}:
            return
        condition["lastTransitionTime"] = format_time(now_s)
        applied: api.DeviceTaintRule = {
            "apiVersion": taint_rule_version(),
            "kind": "DeviceTaintRule",
            "metadata": {"name": metadata["name"], "uid": metadata["uid"]},
            "status": {"conditions": [condition]},
        }
        with ignoring("NotFound"):
            await self._client.apply(
                taint_rule_resource(), applied, field_manager=self.component, force=True, subresource="status"
            )

    def _describe_rule(self, rule: api.DeviceTaintRule) -> tuple[str, str, str]:
        """Returns the status, reason and message of the rule's condition EvictionInProgress."""
        effect = rule["spec"]["taint"]["effect"]
        if effect not in (NO_EXECUTE, "None"):
            return "False", "OtherEffect", "Eviction only happens for the NoExecute effect."
        pods = [split_key(key)[0] for key in self._pods_to_evict(rule)]
        where = "1 namespace" if len(set(pods)) == 1 else f"{len(set(pods))} different namespaces"
        if effect == NO_EXECUTE:
            if pods:
                need = "needs" if len(pods) == 1 else "need"
                return "True", "PodsPendingEviction", f"{_count(len(pods), 'pod')} {need} to be evicted in {where}."
            return "False", "Completed" if self._evicted[rule["metadata"]["uid"]] else "NotStarted", ""
        published, allocated = self._count_devices(rule)
        message = (
            f"{_count(published, 'published device')} selected. {_count(allocated, 'allocated device')} selected. "
            f"{_count(len(pods), 'pod')} would be evicted in {where} if the effect was NoExecute. "
            "This information will not be updated again. Recreate the DeviceTaintRule to trigger an update."
        )
        return "False", "NoEffect", message

    def _pods_to_evict(self, rule: api.DeviceTaintRule) -> Iterator[str]:
        """Yields the keys of the pods that the rule evicts and that are not yet being deleted."""
        for key in dict.fromkeys(chain.from_iterable(map(_consumers, self._claims.list()))):
            pod = self._pods.store.find(key)
            if (
                pod is not None
                and not is_deleting(pod)
                and any(evicting_rule is rule for _, evicting_rule in self._eviction_times(pod, [rule]))
            ):
                yield key

    def _count_devices(self, rule: api.DeviceTaintRule) -> tuple[int, int]:
        """Returns the numbers of published and of allocated devices that the rule selects."""
        pools = {_pool_of(resource_slice): resource_slice["spec"] for resource_slice in self._slices.list()}
        published = sum(
            1
            for pool, spec in pools.items()
            for device in self._published_devices(pool)
            if rule_selects(rule, spec["driver"], spec["pool"]["name"], device["name"])
        )
        allocated = chain.from_iterable(map(claim_devices, self._claims.list()))
        return published, sum(
            1
            for allocation in allocated
            if rule_selects(rule, allocation["driver"], allocation["pool"], allocation["device"])
        )


def _consumers(claim: api.ResourceClaim) -> Iterator[str]:
    """Yields the keys of the pods that an allocated ResourceClaim is reserved for."""
    if claim_devices(claim):
        for user in claim["status"].get("reservedFor") or ():
            if user["resource"] == api.PODS and not user.get("apiGroup"):
                yield f"{claim['metadata']['namespace']}/{user['name']}"


def _devices(resource_slice: api.ResourceSlice) -> list[api.Device]:
    return resource_slice["spec"].get("devices") or []


def _pool(allocated: api.DeviceRequestAllocationResult) -> str:
    return f"{allocated['driver']}/{allocated['pool']}"


def _pool_of(resource_slice: api.ResourceSlice) -> str:
    spec = resource_slice["spec"]
    return f"{spec['driver']}/{spec['pool']['name']}"


def _is_evicting(taint: api.DeviceTaint | api.DeviceToleration) -> bool:
    return taint.get("effect") == NO_EXECUTE


def _tolerated_s(tolerations: Iterable[api.DeviceToleration], taint: api.DeviceTaint) -> float | None:
    """Returns the seconds for which the taint is tolerated after it was added, or None for no limit."""
    times = [
        toleration.get("tolerationSeconds")
        for toleration in tolerations
        if _is_evicting(toleration) and toleration_matches(toleration, taint)
    ]
    limits = [max(float(time_s), 0.0) for time_s in times if time_s is not None]
    return min(limits, default=0.0) if len(limits) == len(times) else None


def _count(number: int, noun: str) -> str:
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"
