"""Finds the pods that a selector may select, and the pods whose affinity terms may select a pod, without a scan of all pods."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping

from apiserver.objects.meta import LabelSelector
from apiserver.objects.meta.selectors import IN, MANY_VALUES
from apiserver.scheduler.cache.pod_info import PodInfo, PodKey

Pods = dict[PodKey, PodInfo]
Label = tuple[str, str]

ANY_LABEL = ("", "")
"""The index key of the affinity terms that require no particular label. A real label key is never empty."""


def _required_labels(selector: LabelSelector) -> list[list[Label]]:
    """Returns a list of labels for each requirement of the form `key in (values)`. A selected pod has one of each list."""
    alternatives = []
    for key, operator, values in selector.requirements:
        if operator == IN and len(values) < MANY_VALUES:
            alternatives.append([(key, value) for value in values])
    return alternatives


def _term_labels(pod: PodInfo) -> list[Label]:
    """Returns labels, of which every pod that the pod's affinity terms select has at least one."""
    labels: list[Label] = []
    for term in pod.terms:
        alternatives = _required_labels(term.selector)
        labels += alternatives[0] if alternatives else [ANY_LABEL]
    return list(dict.fromkeys(labels))


def _add(index: dict[Hashable, Pods], keys: Iterable[Hashable], pod: PodInfo) -> None:
    for key in keys:
        index.setdefault(key, {})[pod.key] = pod


def _remove(index: dict[Hashable, Pods], keys: Iterable[Hashable], pod: PodInfo) -> None:
    for key in keys:
        pods = index[key]
        del pods[pod.key]
        if not pods:
            del index[key]


class PodIndex:
    """The pods that have a node, including assumed pods.

    The searches may return too many pods, so the caller still has to match each of them.

    Attributes:
        all: All pods, by key.
    """

    def __init__(self) -> None:
        self.all: Pods = {}
        self._by_owner: dict[Hashable, Pods] = {}
        self._by_label: dict[Hashable, Pods] = {}
        self._by_term_label: dict[Hashable, Pods] = {}

    def add(self, pod: PodInfo) -> None:
        self.all[pod.key] = pod
        _add(self._by_label, pod.labels.items(), pod)
        if pod.owner:
            _add(self._by_owner, [pod.owner], pod)
        if pod.terms:
            _add(self._by_term_label, _term_labels(pod), pod)

    def remove(self, pod: PodInfo) -> None:
        del self.all[pod.key]
        _remove(self._by_label, pod.labels.items(), pod)
        if pod.owner:
            _remove(self._by_owner, [pod.owner], pod)
        if pod.terms:
            _remove(self._by_term_label, _term_labels(pod), pod)

    def find_owned(self, owner: str) -> Pods:
        """Returns the pods of the controller with this UID. Do not modify the result."""
        return self._by_owner.get(owner, {})

    def find_selected(self, selector: LabelSelector) -> Pods:
        """Returns at least the pods that match the selector, from its most selective requirement. Do not modify the result."""
        if selector.is_nothing:
            return {}
        fewest: list[Pods] | None = None
        for labels in _required_labels(selector):
            groups = [self._by_label.get(label, {}) for label in labels]
            if fewest is None or sum(map(len, groups)) < sum(map(len, fewest)):
                fewest = groups
        if fewest is None:
            return self.all
        candidates: Pods = {}
        for pods in fewest:
            candidates.update(pods)
        return candidates

    def find_selecting(self, labels: Mapping[str, str]) -> Pods:
        """Returns at least the pods with an affinity term that selects these labels."""
        candidates: Pods = {}
        for label in [ANY_LABEL, *labels.items()]:
            candidates.update(self._by_term_label.get(label, {}))
        return candidates
