"""What a scheduling cycle has decided for a pod, and the explanation of that decision.

A decision keeps the sets of nodes that the cycle has computed anyway (node_sets.py). No plugin is called again to explain it,
because the cluster has changed since, and a plugin with a state of its own could contradict itself.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from apiserver.scheduler.cache.node_sets import NodeSet, find_best, union, value_of
from apiserver.scheduler.framework import Status
from kvcluster.support.wording import join_first

MAX_BYTES = 8 * 2**20
"""The estimated memory for the decisions of one scheduler. Beyond it, the oldest decisions are forgotten."""
PARTITION_BYTES = 230
"""The memory of a small dict, in CPython 3.15."""
SET_BYTES = 60
"""The memory of a set of nodes in a dict, besides one bit for each node."""
MAX_REASONS = 3
MAX_VICTIMS = 20
"""An explanation names this many reasons of each filter, and this many victims. It counts the others."""


class Decision(NamedTuple):
    """One scheduling cycle of a pod.

    Attributes:
        node: The chosen node, or "" if no node fits.
        names: The name of the node in each slot at that time; "" for a free slot.
        feasible: The nodes on which the pod fits.
        rejected: The nodes that a filter has rejected, by status.
        scores: For each plugin, the feasible nodes by their weighted score. None if the nodes were not scored.
        best: The nodes with the highest sum of scores, if the nodes were scored.
        chosen: The one among them that was chosen.
        failure: Why the cycle ended without a result for any node, such as the error of a plugin. Otherwise "".
        setback: Why the pod has not been bound to the chosen node, such as a rejection in `permit`. Otherwise "".
        nominated: The node that `post_filter` has nominated for the pod, in this cycle or an earlier one. Otherwise "".
        victims: The pods that were preempted for the pod, in this cycle and in earlier ones.
    """

    node: str
    names: Sequence[str]
    feasible: NodeSet
    rejected: Mapping[Status, NodeSet]
    scores: Mapping[str, Mapping[int, NodeSet]] | None
    best: NodeSet
    chosen: NodeSet
    failure: str = ""
    setback: str = ""
    nominated: str = ""
    victims: tuple[str, ...] = ()

    def explain(self) -> str:
        """Says which plugin has decided for the chosen node, and which filters have rejected other nodes."""
        by_filter: dict[str, dict[Status, NodeSet]] = {}
        for status, nodes in self.rejected.items():
            if status.plugin:  # otherwise the nodes were outside the sample
                by_filter.setdefault(status.plugin, {})[status] = nodes
        rejections = []
        for plugin, by_status in by_filter.items():
            rejection = f"{plugin} rejected {self._name_some(union(by_status.values()))}"
            if not self.node:
                reasons = dict.fromkeys(reason for status in by_status for reason in status.reason.splitlines())
                rejection += f": {join_first(list(reasons), MAX_REASONS)}" if reasons else ""
            rejections.append(rejection)
        return "; ".join([*self._explain_choice(), *rejections, *self._explain_preemption()])

    def _explain_preemption(self) -> list[str]:
        sentences = []
        if self.victims:
            sentences.append(f"it preempted {join_first(self.victims, MAX_VICTIMS)}")
        if self.nominated and not self.node:
            sentences.append(f"it was nominated for {self.nominated}")
        return sentences

    def explain_node(self, name: str) -> str:
        """Says which filter has rejected a node, or which scores have decided against it."""
        if name == self.node or self.failure:
            return self.explain()
        if name not in self.names:
            return f"the cluster had no node {name} at that time"
        slot = self.names.index(name)
        status = value_of(self.rejected, slot)
        if status is not None and status.plugin:
            preemption = self._explain_preemption() if name == self.nominated else []
            return "; ".join([f"{status.plugin} rejected {name}: {status.reason}", *preemption])
        if not self.feasible & 1 << slot:
            return f"{name} was not examined, because percentageOfNodesToScore limits the search"
        if self.scores is None:
            return f"{name} fits too, but the pod was nominated for {self.node}"

        own, chosen = self.scores_of(name), self.scores_of(self.node)
        lead = sum(chosen.values()) - sum(own.values())
        if not lead:
            return f"{name} was as good, and the choice was random"
        losses = sorted((own[plugin] - chosen[plugin], plugin) for plugin in own if own[plugin] < chosen[plugin])
        causes = ", ".join(f"{plugin} {loss}" for loss, plugin in losses)
        return f"{name} fits too, but its score was {lead} lower: {causes}"

    def scores_of(self, name: str) -> dict[str, int]:
        """Returns the weighted scores of a node by plugin, or none if the node was not scored."""
        if self.scores is None or name not in self.names or not self.feasible & 1 << (slot := self.names.index(name)):
            return {}
        return {plugin: value_of(by_score, slot) or 0 for plugin, by_score in self.scores.items()}

    def _explain_choice(self) -> list[str]:
        if not self.node:
            return [self.failure or "no node fits"]
        if self.feasible.bit_count() == 1:
            return ["the only node that fits"]
        if self.scores is None:
            return ["it was nominated for this node"]

        # Only a plugin that tells the nodes apart can have decided. Each one is left out in turn.
        chosen = self.chosen
        rankings = {plugin: by_score for plugin, by_score in self.scores.items() if len(by_score) > 1}
        best = self.best
        decisive, tie_breaking = [], []
        for plugin in rankings:
            winners = find_best(self.feasible, [by_score for other, by_score in rankings.items() if other != plugin])
            if not winners & chosen:
                decisive.append(f"without {plugin}, it would have gone to {self._name_first(winners)}")
            elif winners & ~best:
                tie_breaking.append(f"without {plugin}, {self._name_some(winners & ~best)} would have been as good")
        reasons = decisive or tie_breaking
        if best != chosen:
            reasons.append(f"as good as {self._name_some(best ^ chosen)}, and chosen at random")
        if reasons:
            return reasons

        # Several plugins agree, so none of them was needed.
        runner_up = self._name_first(find_best(self.feasible ^ chosen, rankings.values()))
        own, other = self.scores_of(self.node), self.scores_of(runner_up)
        gains = sorted((other[plugin] - own[plugin], plugin) for plugin in own if own[plugin] > other[plugin])
        return [f"better than {runner_up}: {', '.join(f'{plugin} +{-gain}' for gain, plugin in gains)}"]

    def _name_first(self, nodes: NodeSet) -> str:
        return self.names[(nodes & -nodes).bit_length() - 1]

    def _name_some(self, nodes: NodeSet) -> str:
        others = nodes.bit_count() - 1
        if not others:
            return self._name_first(nodes)
        return f"{self._name_first(nodes)} and {others} other {'node' if others == 1 else 'nodes'}"


def build_failed_decision(failure: str) -> Decision:
    return Decision(node="", names=(), feasible=0, rejected={}, scores=None, best=0, chosen=0, failure=failure)


class DecisionLog:
    """The last decision for each pod, by its UID, within MAX_BYTES."""

    def __init__(self) -> None:
        self._decisions: OrderedDict[str, tuple[Decision, int]] = OrderedDict()
        self._size_bytes = 0
        self._last_names: Sequence[str] = ()

    def find(self, uid: str) -> Decision | None:
        entry = self._decisions.get(uid)
        return None if entry is None else entry[0]

    def forget(self, uid: str) -> None:
        if (entry := self._decisions.pop(uid, None)) is not None:
            self._size_bytes -= entry[1]

    def amend(self, uid: str, *, setback: str = "", nominated: str = "", victims: tuple[str, ...] = ()) -> None:
        """Adds what has happened after the scheduling cycle to the pod's last decision."""
        if (decision := self.find(uid)) is not None:
            victims = tuple(dict.fromkeys((*decision.victims, *victims)))
            self._store(
                uid, decision._replace(setback=setback, nominated=nominated or decision.nominated, victims=victims)
            )

    def add(self, uid: str, decision: Decision) -> None:
        """Replaces the pod's last decision. A preemption stays, because it explains the next decision too."""
        previous = self.find(uid)
        if previous is not None and previous.victims:
            decision = decision._replace(nominated=previous.nominated, victims=previous.victims)
        self._store(uid, decision)

    def _store(self, uid: str, decision: Decision) -> None:
        scores = decision.scores or {}
        sets = 3 + len(decision.rejected) + sum(map(len, scores.values()))
        size_bytes = (3 + len(scores)) * PARTITION_BYTES + sets * (SET_BYTES + len(decision.names) // 8)
        size_bytes += len(decision.failure) + len(decision.setback) + sum(map(len, decision.victims))
        if decision.names is not self._last_names:  # decisions share them until a node is added or removed
            self._last_names = decision.names
            size_bytes += 8 * len(decision.names)

        self.forget(uid)
        self._decisions[uid] = decision, size_bytes
        self._size_bytes += size_bytes
        while self._size_bytes > MAX_BYTES:
            self._size_bytes -= self._decisions.popitem(last=False)[1][1]
