"""What a scheduler decides about one pod, and which differences between two decisions count."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from tests.apiserver.differential.fields import differing_fields


class Decision(NamedTuple):
    """The result of one attempt to schedule a pod. Pods are named "namespace/name".

    Attributes:
        node: The chosen node, or "".
        scores: The weighted scores of all feasible nodes, by node and plugin. It is empty if there was only one node to
            choose: the only feasible node, or the node for which the pod was nominated.
        message: The message of the condition PodScheduled, if no node is feasible.
        nominated: The nominated node after the attempt, or "".
        victims: The pods that are preempted.
        candidates: The victims on each node where preemption would help.
    """

    node: str = ""
    scores: Mapping[str, Mapping[str, int]] = {}
    message: str = ""
    nominated: str = ""
    victims: Sequence[str] = ()
    candidates: Mapping[str, Sequence[str]] = {}


def compare(real: Decision, ours: Decision) -> list[str]:
    """Describes the differences. The choice among the nodes with the highest score is random, and is no difference."""
    totals = {node: sum(scores.values()) for node, scores in real.scores.items()}
    if ours.node in totals and totals[ours.node] == totals[real.node]:
        ours = ours._replace(node=real.node)
    return [str(difference) for difference in differing_fields(_comparable(real), _comparable(ours))]


def _comparable(decision: Decision) -> dict[str, object]:
    """Drops the scores of 0, because a plugin may either skip a pod or give 0 to all nodes."""
    scores = {}
    for node, by_plugin in decision.scores.items():
        scores[node] = {plugin: score for plugin, score in by_plugin.items() if score}
    return decision._asdict() | {"scores": scores, "victims": list(decision.victims)}
