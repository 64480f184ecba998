"""A slow reference model of the scheduler, for differential tests.

It has no caches: for each pod it applies all rules of kube-scheduler's default profile to all nodes. `decide` returns all nodes
with the best score, since kube-scheduler picks one of them at random.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable
from typing import Any, NamedTuple

from apiserver.objects.meta import int_value, label_selector_of, milli_value
from apiserver.objects.semantics.nodes import node_matches, term_matches, tolerates

Object = dict[str, Any]
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
UNSCHEDULABLE = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}
DEFAULTS = {"cpu": 100, "memory": 200 << 20}
"""The requests that scores assume for containers without requests."""


class Verdict(NamedTuple):
    """A decision. `best` names the nodes with the highest score. If the pod fits nowhere, `reason` is set instead."""

    best: list[str]
    reason: str = ""
    score: int = 0


class Cluster(NamedTuple):
    """The cluster's objects. `pods` holds the bound pods."""

    nodes: list[Object]
    pods: list[Object]

    def pods_on(self, node: Object) -> list[Object]:
        return [pod for pod in self.pods if pod["spec"]["nodeName"] == node["metadata"]["name"]]


def _amount(resource: str, quantity: Any) -> int:
    return milli_value(quantity) if resource == "cpu" else int_value(quantity)


def _requested(pod: Object, resource: str, default: int = 0) -> int:
    total = 0
    for container in pod["spec"]["containers"]:
        requests = container.get("resources", {}).get("requests", {})
        total += _amount(resource, requests[resource]) if resource in requests else default
    return total


def _allocatable(node: Object, resource: str) -> int:
    return _amount(resource, node["status"]["allocatable"].get(resource, 0))


def _labels(obj: Object) -> dict[str, str]:
    return obj["metadata"].get("labels") or {}


# Filters: each returns the reasons why a pod cannot run on a node ----------------------------------------------------------


def _unschedulable(pod: Object, node: Object, cluster: Cluster) -> list[str]:
    excluded = node["spec"].get("unschedulable") and not tolerates(pod["spec"].get("tolerations", ()), UNSCHEDULABLE)
    return ["node(s) were unschedulable"] if excluded else []


def _taints(pod: Object, node: Object, cluster: Cluster) -> list[str]:
    for taint in node["spec"].get("taints", ()):
        if taint["effect"] != "PreferNoSchedule" and not tolerates(pod["spec"].get("tolerations", ()), taint):
            return ["node(s) had untolerated taint(s)"]
    return []


def _node_affinity(pod: Object, node: Object, cluster: Cluster) -> list[str]:
    fits = node_matches(pod["spec"], node["metadata"]["name"], _labels(node))
    return [] if fits else ["node(s) didn't match Pod's node affinity/selector"]


def _host_ports(pod: Object) -> set[int]:
    return {port["hostPort"] for container in pod["spec"]["containers"] for port in container.get("ports", ())}


def _ports(pod: Object, node: Object, cluster: Cluster) -> list[str]:
    if any(_host_ports(pod) & _host_ports(other) for other in cluster.pods_on(node)):
        return ["node(s) didn't have free ports for the requested pod ports"]
    return []


def _resources(pod: Object, node: Object, cluster: Cluster) -> list[str]:
    others = cluster.pods_on(node)
    reasons = ["Too many pods"] if len(others) >= _allocatable(node, "pods") else []
    for resource in ("cpu", "memory"):
        requested = _requested(pod, resource)
        if requested and requested > _allocatable(node, resource) - sum(
            _requested(other, resource) for other in others
        ):
            reasons.append(f"Insufficient {resource}")
    return reasons


HOSTNAME, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
DEFAULT_CONSTRAINTS = [{"topologyKey": HOSTNAME, "maxSkew": 3}, {"topologyKey": ZONE, "maxSkew": 5}]
"""The default constraints, for pods that have an owner but no constraints. They spread the pods of one owner."""


def _constraints(pod: Object, when: str) -> list[Object]:
    return [c for c in pod["spec"].get("topologySpreadConstraints", ()) if c["whenUnsatisfiable"] == when]


def _counts(pod: Object, constraint: Object, constraints: list[Object], node: Object) -> bool:
    """Returns whether the constraint counts the pods on this node."""
    if any(each["topologyKey"] not in _labels(node) for each in constraints):
        return False
    if constraint.get("nodeAffinityPolicy") != "Ignore" and _node_affinity(pod, node, Cluster([], [])):
        return False
    return constraint.get("nodeTaintsPolicy") != "Honor" or not _taints(pod, node, Cluster([], []))


def _count_selected(selector: Object, namespace: str, pods: list[Object]) -> int:
    if not selector:
        return 0
    chosen = label_selector_of(selector)
    return sum(
        pod["metadata"]["namespace"] == namespace
        and not pod["metadata"].get("deletionTimestamp")
        and chosen.matches(_labels(pod))
        for pod in pods
    )


def _spread_constraints(pod: Object, node: Object, cluster: Cluster) -> list[str]:
    constraints, namespace = _constraints(pod, "DoNotSchedule"), pod["metadata"]["namespace"]
    for constraint in constraints:
        key = constraint["topologyKey"]
        domains = {_labels(each)[key]: 0 for each in cluster.nodes if _counts(pod, constraint, constraints, each)}
        for each in cluster.nodes:
            if _counts(pod, constraint, constraints, each):
                domains[_labels(each)[key]] += _count_selected(
                    constraint["labelSelector"], namespace, cluster.pods_on(each)
                )
        if key not in _labels(node):
            return ["node(s) didn't match pod topology spread constraints (missing required label)"]
        lowest = 0 if len(domains) < constraint.get("minDomains", 1) else min(domains.values(), default=0)
        itself = _count_selected(constraint["labelSelector"], namespace, [pod])
        if domains.get(_labels(node)[key], 0) + itself - lowest > constraint["maxSkew"]:
            return ["node(s) didn't match pod topology spread constraints"]
    return []


def _terms(pod: Object, kind: str, strength: str) -> list[Object]:
    return pod["spec"].get("affinity", {}).get(kind, {}).get(strength, [])


def _selects(owner: Object, term: Object, pod: Object) -> bool:
    """Returns whether a term in the affinity of `owner` selects the pod."""
    names = term.get("namespaces") or [owner["metadata"]["namespace"]]
    return pod["metadata"]["namespace"] in names and label_selector_of(term["labelSelector"]).matches(_labels(pod))


def _in_same_domain(key: str, node: Object, other: Object) -> bool:
    """Returns whether two nodes have the same value of the label `key`."""
    return key in _labels(node) and _labels(node)[key] == _labels(other).get(key)


def _pod_affinity(pod: Object, node: Object, cluster: Cluster) -> list[str]:
    placed = [(other, host) for host in cluster.nodes for other in cluster.pods_on(host)]
    terms = _terms(pod, "podAffinity", REQUIRED)
    selected = [(other, host) for other, host in placed if all(_selects(pod, term, other) for term in terms)]
    if any(term["topologyKey"] not in _labels(node) for term in terms):
        return ["node(s) didn't match pod affinity rules"]
    if not all(any(_in_same_domain(term["topologyKey"], node, host) for _, host in selected) for term in terms):
        known = any(term["topologyKey"] in _labels(host) for term in terms for _, host in selected)
        if known or not all(_selects(pod, term, pod) for term in terms):
            return ["node(s) didn't match pod affinity rules"]
    for term in _terms(pod, "podAntiAffinity", REQUIRED):
        if any(
            _selects(pod, term, other) and _in_same_domain(term["topologyKey"], node, host) for other, host in placed
        ):
            return ["node(s) didn't match pod anti-affinity rules"]
    for other, host in placed:
        for term in _terms(other, "podAntiAffinity", REQUIRED):
            if _selects(other, term, pod) and _in_same_domain(term["topologyKey"], node, host):
                return ["node(s) didn't satisfy existing pods anti-affinity rules"]
    return []


UNRESOLVABLE = (
    "node(s) were unschedulable", "node(s) had untolerated", "node(s) didn't match Pod's node affinity",
    "node(s) didn't match pod affinity",
)  # fmt: skip
"""The prefixes of the reasons that preemption cannot resolve, because they do not depend on the node's pods."""
FILTERS = (_unschedulable, _taints, _node_affinity, _ports, _resources, _spread_constraints, _pod_affinity)

# Scores: each returns 0 to 100 for every node that fits ------------------------------------------------------------------


def _normalized(raw: list[int]) -> list[int]:
    top = max(raw)
    return [value * 100 // top if top else 0 for value in raw]


def _taint_scores(pod: Object, nodes: list[Object], cluster: Cluster) -> list[int]:
    def count(node: Object) -> int:
        soft = [taint for taint in node["spec"].get("taints", ()) if taint["effect"] == "PreferNoSchedule"]
        return sum(not tolerates(pod["spec"].get("tolerations", ()), taint) for taint in soft)

    return [100 - share for share in _normalized([count(node) for node in nodes])]


def _node_affinity_scores(pod: Object, nodes: list[Object], cluster: Cluster) -> list[int]:
    affinity = pod["spec"].get("affinity", {}).get("nodeAffinity", {})
    terms = affinity.get(PREFERRED, ())
    return _normalized(
        [
            sum(t["weight"] for t in terms if term_matches(t["preference"], node["metadata"]["name"], _labels(node)))
            for node in nodes
        ]
    )


def _least_allocated(pod: Object, nodes: list[Object], cluster: Cluster) -> list[int]:
    def score(node: Object) -> int:
        shares = []
        for resource, default in DEFAULTS.items():
            allocatable = _allocatable(node, resource)
            used = sum(_requested(each, resource, default) for each in [pod, *cluster.pods_on(node)])
            if allocatable:
                shares.append(max(allocatable - used, 0) * 100 // allocatable)
        return sum(shares) // len(shares) if shares else 0

    return [score(node) for node in nodes]


def _balanced_allocation(pod: Object, nodes: list[Object], cluster: Cluster) -> list[int]:
    if not any(_requested(pod, resource) for resource in DEFAULTS):
        return [0] * len(nodes)

    def evenness(node: Object, pods: list[Object]) -> int:
        used = {name: sum(_requested(each, name) for each in pods) for name in DEFAULTS}
        shares = [min(used[name] / _allocatable(node, name), 1.0) for name in DEFAULTS if _allocatable(node, name)]
        mean = sum(shares) / len(shares) if shares else 0.0
        deviation = math.sqrt(sum((share - mean) ** 2 for share in shares) / len(shares)) if shares else 0.0
        if len(shares) == 2:
            deviation = abs(shares[0] - shares[1]) / 2  # the same value without rounding errors
        return int((1 - deviation) * 100)

    def score(node: Object) -> int:
        others = cluster.pods_on(node)
        return 50 + (50 + evenness(node, [pod, *others]) - evenness(node, others)) // 2

    return [score(node) for node in nodes]


def _owner(pod: Object) -> str:
    return next((each["uid"] for each in pod["metadata"].get("ownerReferences", ())), "")


def _is_sibling(pod: Object, constraint: Object, other: Object) -> bool:
    if "labelSelector" in constraint:
        return bool(_count_selected(constraint["labelSelector"], pod["metadata"]["namespace"], [other]))
    return _owner(other) == _owner(pod) and other["metadata"]["namespace"] == pod["metadata"]["namespace"]


def _spread_scores(pod: Object, nodes: list[Object], cluster: Cluster) -> list[int]:
    constraints = needed = _constraints(pod, "ScheduleAnyway")
    if _owner(pod) and not pod["spec"].get("topologySpreadConstraints"):
        constraints, needed = DEFAULT_CONSTRAINTS, []
    if not constraints:
        return [0] * len(nodes)
    scored = [node for node in nodes if all(each["topologyKey"] in _labels(node) for each in needed)]
    raw = {node["metadata"]["name"]: 0.0 for node in scored}
    for constraint in constraints:
        key = constraint["topologyKey"]
        factor = math.log(len({_labels(node).get(key) for node in scored}) + 2)
        for node in [each for each in scored if key in _labels(each)]:
            hosts = [each for each in cluster.nodes if _labels(each).get(key) == _labels(node)[key]]
            if key != HOSTNAME:
                hosts = [host for host in hosts if _counts(pod, constraint, needed, host)]
            found = sum(_is_sibling(pod, constraint, other) for host in hosts for other in cluster.pods_on(host))
            raw[node["metadata"]["name"]] += found * factor + constraint["maxSkew"] - 1
    rounded = {name: round(value) for name, value in raw.items()}
    top, low = max(rounded.values(), default=0), min(rounded.values(), default=0)
    score = {name: 100 * (top + low - value) // top if top else 100 for name, value in rounded.items()}
    return [score.get(node["metadata"]["name"], 0) for node in nodes]


def _image_scores(pod: Object, nodes: list[Object], cluster: Cluster) -> list[int]:
    def size(node: Object, name: str) -> int:
        return sum(image["sizeBytes"] for image in node["status"].get("images", ()) if name in image["names"])

    scores = []
    for node in nodes:
        total = 0
        for container in pod["spec"]["containers"]:
            name = f"{container.get('image', '')}:latest"
            share = sum(size(each, name) > 0 for each in cluster.nodes) / len(cluster.nodes)
            total += int(size(node, name) * share)
        low, high = 23 << 20, (1000 << 20) * len(pod["spec"]["containers"])
        scores.append(100 * (min(max(total, low), high) - low) // (high - low))
    return scores


def _pod_affinity_scores(pod: Object, nodes: list[Object], cluster: Cluster) -> list[int]:
    raw = [0] * len(nodes)

    def add(weight: int, key: str, host: Object) -> None:
        for index, node in enumerate(nodes):
            raw[index] += weight * _in_same_domain(key, node, host)

    for host in cluster.nodes:
        for other in cluster.pods_on(host):
            for one, another in ((pod, other), (other, pod)):
                for kind, sign in (("podAffinity", 1), ("podAntiAffinity", -1)):
                    for each in _terms(one, kind, PREFERRED):
                        if _selects(one, each["podAffinityTerm"], another):
                            add(sign * each["weight"], each["podAffinityTerm"]["topologyKey"], host)
            for term in _terms(other, "podAffinity", REQUIRED):
                if _selects(other, term, pod):
                    add(1, term["topologyKey"], host)
    low, width = min(raw), max(raw) - min(raw)
    return [int(100 * ((value - low) / width)) if width else 0 for value in raw]


SCORES: list[tuple[int, Callable[[Object, list[Object], Cluster], list[int]]]] = [
    (3, _taint_scores),
    (2, _node_affinity_scores),
    (1, _least_allocated),
    (2, _spread_scores),
    (2, _pod_affinity_scores),
    (1, _image_scores),
    (1, _balanced_allocation),
]


def _reasons_against(pod: Object, node: Object, cluster: Cluster) -> list[str]:
    """Returns the reasons of the first filter that excludes the node."""
    return next((found for check in FILTERS if (found := check(pod, node, cluster))), [])


# Preemption ---------------------------------------------------------------------------------------------------------------


def _priority(pod: Object) -> int:
    return int(pod["spec"].get("priority", 0))


def _victims(pod: Object, node: Object, cluster: Cluster) -> list[Object] | None:
    """Returns the fewest victims that let the pod fit, the most important first, or None if no removal helps."""
    others = [other for other in cluster.pods_on(node) if _priority(other) < _priority(pod)]
    others.sort(key=_priority, reverse=True)
    removed = list(others)

    def fits() -> bool:
        return not _reasons_against(
            pod, node, Cluster(cluster.nodes, [each for each in cluster.pods if each not in removed])
        )

    if not others or not fits():
        return None
    for other in others:
        removed.remove(other)
        if not fits():
            removed.append(other)
    return removed


def preempt(pod: Object, nodes: list[Object], pods: list[Object]) -> dict[str, list[str]]:
    """Returns the names of the victims on each of the best nodes, for a pod that fits nowhere."""
    cluster = Cluster(nodes, pods)
    found = {}
    for node in nodes:
        reasons = _reasons_against(pod, node, cluster)
        if reasons and not any(reason.startswith(UNRESOLVABLE) or "missing" in reason for reason in reasons):
            victims = _victims(pod, node, cluster)
            if victims is not None:
                found[node["metadata"]["name"]] = victims
    ranks = {
        name: (_priority(victims[0]), sum(_priority(victim) + 2**31 for victim in victims), len(victims))
        for name, victims in found.items()
    }
    best = min(ranks.values(), default=None)
    return {name: [v["metadata"]["name"] for v in found[name]] for name, rank in ranks.items() if rank == best}


def decide(pod: Object, nodes: list[Object], pods: list[Object]) -> Verdict:
    """Chooses the nodes for a pod, given the bound `pods`."""
    if not nodes:
        return Verdict([], "no nodes available to schedule pods")
    cluster = Cluster(nodes, pods)
    fitting, reasons = [], Counter[str]()
    for node in nodes:
        against = _reasons_against(pod, node, cluster)
        reasons.update(against)
        if not against:
            fitting.append(node)
    if not fitting:
        counted = ", ".join(sorted(f"{count} {reason}" for reason, count in reasons.items()))
        return Verdict([], f"0/{len(nodes)} nodes are available: {counted}.")
    totals = [0] * len(fitting)
    for weight, rule in SCORES:
        totals = [total + weight * score for total, score in zip(totals, rule(pod, fitting, cluster), strict=True)]
    best = max(totals)
    names = [node["metadata"]["name"] for node, total in zip(fitting, totals, strict=True) if total == best]
    return Verdict(names, score=best)
