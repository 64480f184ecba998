"""Groups the objects of a state by their stable names, so that they can be compared with those of another run.

For example, the three pods of a Deployment form the group "pod/web-*-*". names.py explains stable names.

Most objects of a cluster are never written, so each kind is grouped only when it is needed.
"""

from __future__ import annotations

from collections import Counter
from functools import cached_property

from apiserver.client import Object, is_deleting
from apiserver.explore.active_tolerances import Exclusion, Tolerances
from apiserver.explore.comparing.end_state import EndState, LifecycleEvent
from apiserver.explore.comparing.fields import Branch, build_tree
from apiserver.explore.comparing.names import GroupKind, NamePatterns, StableNames
from apiserver.explore.comparing.places import Place
from apiserver.explore.comparing.tokens import Tokenizer
from apiserver.explore.differences import POD, ObjectName
from apiserver.explore.tolerances import INCIDENTAL, RETIRED_OBJECT


class StableState:
    """The objects of one state, grouped by stable name, such as "pod/web-*-*".

    Attributes:
        state: The state itself.
        names: Translates the names of its objects.
        written: The groups in which an object was written during the run, unless they are excluded.
        history: The creates and deletes in each group.
        left_out: The groups with a written object that is not compared, each with the cause.
    """

    def __init__(self, state: EndState, patterns: NamePatterns, tolerances: Tolerances, *, has_placement: bool) -> None:
        self.state = state
        self.names = StableNames(state, patterns)
        self.written: set[ObjectName] = set()
        self.left_out: set[tuple[ObjectName, Exclusion]] = set()
        self._tolerances = tolerances
        self._has_placement = has_placement
        self._groups: dict[GroupKind, dict[ObjectName, list[Object]]] = {}
        self._trees: dict[ObjectName, list[Branch]] = {}
        self._living: dict[ObjectName, int] = {}
        self.history: dict[ObjectName, list[LifecycleEvent]] = {}
        for change in state.history:
            self.history.setdefault(self.names.translate(change.name), []).append(change)
        for name in state.written:
            stable = self.names.translate(name)
            if exclusion := self._find_exclusion(name):
                self.left_out.add((stable, exclusion))
                continue
            self.written.add(stable)
            if name in state.objects and self._is_retired(name):
                self.left_out.add((stable, RETIRED_OBJECT))

    def _find_exclusion(self, name: ObjectName) -> Exclusion | None:
        """Returns the mask or the tolerance that excludes a whole object, if any. A mask may use its real or its stable name."""
        return self._tolerances.find_exclusion(name) or self._tolerances.find_exclusion(self.names.translate(name))

    def _is_retired(self, name: ObjectName) -> bool:
        return self._tolerances.covers(RETIRED_OBJECT, name, self.state.objects[name])

    def _find_groups(self, kind: GroupKind) -> dict[ObjectName, list[Object]]:
        if kind not in self._groups:
            groups: dict[ObjectName, list[Object]] = {}
            living: dict[ObjectName, int] = {}
            for name in self.state.names_by_kind.get(kind, ()):
                stable, obj = self.names.translate(name), self.state.objects[name]
                if not is_deleting(obj):
                    living[stable] = living.get(stable, 0) + 1
                if not self._find_exclusion(name) and not self._is_retired(name):
                    groups.setdefault(stable, []).append(obj)
            self._living.update(living)
            self._groups[kind] = groups
        return self._groups[kind]

    def list_objects(self, name: ObjectName) -> list[Object]:
        """Returns the objects of a group that exist and are compared."""
        return self._find_groups(name.group_kind).get(name, [])

    def count_living(self, name: ObjectName) -> int:
        """Returns how many objects of a group are not being deleted, whether they are compared or not."""
        self._find_groups(name.group_kind)
        return self._living.get(name, 0)

    def list_trees(self, root: Place) -> list[Branch]:
        """Returns the objects of a group as trees."""
        if root.name not in self._trees:
            objects = self.list_objects(root.name)
            self._trees[root.name] = [build_tree(obj, root, self._tokenizer, self._tolerances) for obj in objects]
        return self._trees[root.name]

    @cached_property
    def _tokenizer(self) -> Tokenizer:
        is_literal = not self._tolerances.is_enabled(INCIDENTAL)
        return Tokenizer(self.state, self.names, is_literal=is_literal, has_placement=self._has_placement)

    @cached_property
    def outdated_inputs(self) -> Counter[tuple[ObjectName, ObjectName, bool]]:
        """Counts the running containers that started with an older version of a ConfigMap or Secret than the present one.

        The key is the pod's stable name, the stable name of the ConfigMap or Secret, and `PodInput.is_refreshed`.

        The count is 0 if all these containers started with the present version.
        """
        counts: Counter[tuple[ObjectName, ObjectName, bool]] = Counter()
        for name, pods in self._find_groups(POD).items():
            for pod in pods:
                if pod.get("status", {}).get("phase") != "Running":
                    continue
                for start in self.state.starts.get(pod["metadata"].get("uid"), {}).values():
                    for used in start.inputs:
                        if not self._find_exclusion(used.source):
                            source = self.names.translate(used.source)
                            key = (name, source, used.is_refreshed)
                            counts.setdefault(key, 0)
                            if used.is_outdated(self.state.objects):
                                counts[key] += 1
        return counts
