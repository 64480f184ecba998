"""Parses a pod's inter-pod affinity and anti-affinity terms.

Upstream: AffinityTerm in pkg/scheduler/framework.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from apiserver.objects import api
from apiserver.objects.meta import LabelSelector, label_selector_of

REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED: Final = "preferredDuringSchedulingIgnoredDuringExecution"

NamespaceLabels = Mapping[str, Mapping[str, str]]


class AffinityTerm(NamedTuple):
    """A parsed term of inter-pod affinity or anti-affinity."""

    is_anti: bool
    # The weight is 1 to 100 for a preferred term, negated for anti-affinity, and 0 for a required term.
    weight: int
    topology_key: str
    # Selects the other pods.
    selector: LabelSelector
    # The other pods are in these namespaces, or in those that match `namespace_selector`.
    namespaces: tuple[str, ...]
    namespace_selector: LabelSelector | None

    def matches(self, namespace: str, labels: Mapping[str, str], namespace_labels: NamespaceLabels) -> bool:
        """Returns whether the term selects a pod with these labels."""
        if namespace not in self.namespaces:
            of_namespace = self.namespace_selector
            if of_namespace is None or not of_namespace.matches(namespace_labels.get(namespace)):
                return False
        return self.selector.matches(labels)


def _parse(term: api.PodAffinityTerm, namespace: str, is_anti: bool, weight: int) -> AffinityTerm:
    namespace_selector = term.get("namespaceSelector")
    names = tuple(term.get("namespaces") or ())
    if not names and namespace_selector is None:
        names = (namespace,)
    return AffinityTerm(
        is_anti,
        -weight if is_anti else weight,
        term.get("topologyKey") or "",
        label_selector_of(term.get("labelSelector")),
        names,
        None if namespace_selector is None else label_selector_of(namespace_selector),
    )


def affinity_terms(affinity: api.Affinity, namespace: str) -> tuple[AffinityTerm, ...]:
    """Returns all affinity and anti-affinity terms of a pod in this namespace."""
    terms = []
    for rules, is_anti in ((affinity.get("podAffinity"), False), (affinity.get("podAntiAffinity"), True)):
        if not rules:
            continue
        terms += [_parse(term, namespace, is_anti, 0) for term in rules.get(REQUIRED) or ()]
        for weighted in rules.get(PREFERRED) or ():
            terms.append(
                _parse(weighted.get("podAffinityTerm") or {}, namespace, is_anti, int(weighted.get("weight") or 0))
            )
    return tuple(term for term in terms if term.topology_key)
