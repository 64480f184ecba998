"""The checks of `drift` in which another client adds an annotation to a dependent, and the operator should keep it.

An example is `kubectl rollout restart`, which annotates the pod template of a workload. This module derives the steps, and
reads from the states and the requests of a run what has become of the annotations. It reads no clock and no cluster.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from apiserver.client import Object, is_deleting
from apiserver.explore import kopf
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.comparing.names import StableNames, learn_patterns
from apiserver.explore.differences import POD, ObjectName
from apiserver.explore.paths import Path, Role, Segment, fields
from apiserver.explore.properties.dependents import Dependent
from apiserver.server.interception import LoggedRequest
from apiserver.testing.operator.writes import is_write

WORKLOADS = (("apps", "Deployment"), ("apps", "StatefulSet"), ("apps", "DaemonSet"))
"""The kinds that `kubectl rollout restart` accepts."""
SHORT_LIVED = (POD, ("batch", "Job"))
"""The kinds that get no annotation, because operators replace such objects instead of updating them."""
NO_RECONCILE = "no request shows that the operator has reconciled the sample after the annotations were added"
NOT_REACHED = "no request shows that the operator's reconcile has reached {} after the annotations were added"
UPDATE_REJECTED = "the server has rejected the operator's last update of {}, which might have removed the annotation"
ALL_REPLACED = "the annotated objects were replaced, or were changed by another client than the operator"


class Annotation(NamedTuple):
    """An annotation that a check adds.

    Attributes:
        parents: The fields that lead to the `metadata` which gets it, such as ("spec", "template").
        key: Its key.
        value: Its value.
        complaint: The sentence for its removal. `{}` stands for the object.
    """

    parents: tuple[str, ...]
    key: str
    value: str
    complaint: str = ""

    @property
    def path(self) -> Path:
        return (*fields(*self.parents, "metadata", "annotations"), Segment(Role.KEY, self.key))

    @property
    def patch(self) -> Object:
        """The merge patch that adds it."""
        patch: Object = {"metadata": {"annotations": {self.key: self.value}}}
        for parent in reversed(self.parents):
            patch = {parent: patch}
        return patch

    def is_in(self, obj: Object) -> bool:
        value: Any = obj
        for segment in self.path:
            value = (value or {}).get(segment.label)
        return value is not None


ROLLOUT_RESTART = Annotation(
    ("spec", "template"),
    "kubectl.kubernetes.io/restartedAt",
    "2025-01-01T00:00:00Z",  # a fixed time keeps the steps of a check the same in each run
    "the operator undoes `kubectl rollout restart` of {}: kubectl reports success, but the restart is rolled back",
)
FOREIGN = Annotation(
    (),
    "other-tool.example.com/note",
    "added-by-another-client",
    "the operator removes another client's annotation from {}: what `kubectl annotate` or another tool adds is lost",
)
TRIGGER = Annotation((), "other-tool.example.com/reconcile", "requested")
"""The annotation that the sample gets, so that the operator reconciles it even if it does not watch its dependents.

A change of the spec would not do: it may rightly replace a pod template, and a restart with it.
"""


class Addition(NamedTuple):
    """An annotation for one dependent, and the step that adds it. `name` is the dependent's stable name."""

    name: ObjectName
    annotation: Annotation
    step: Object


class Fate(NamedTuple):
    """What has become of the additions of a check.

    Attributes:
        removed: The additions that the operator has removed.
        obstacle: Why the run proves nothing; "" if it has a result.
    """

    removed: Sequence[Addition] = ()
    obstacle: str = ""


def derive_additions(dependents: Iterable[Dependent]) -> Iterator[Addition]:
    """Yields a foreign annotation for each dependent that a step can name, and a restart for each workload among them."""
    for dependent in dependents:
        name, obj = dependent.name, dependent.versions[0]
        if name.group_kind in SHORT_LIVED:
            continue
        annotations = [FOREIGN]
        if name.group_kind in WORKLOADS and not obj["spec"].get("paused"):  # kubectl restarts no paused Deployment
            annotations.append(ROLLOUT_RESTART)
        for annotation in annotations:
            if step := dependent.build_step("patch", {"with": annotation.patch, "patch_type": "merge"}):
                yield Addition(name, annotation, step)


def find_fate(
    additions: Sequence[Addition],
    sample: ObjectName,
    references: Sequence[EndState],
    before: EndState,
    after: EndState,
    requests: Sequence[Sequence[LoggedRequest]],
) -> Fate:
    """Returns what has become of the additions of a check. An object that has got a new UID is left out.

    Args:
        additions: The additions.
        sample: The name of the sample.
        references: The states of the references, which show the generated parts of names.
        before: The state before the first addition.
        after: The state at the end of the check.
        requests: The operator's requests after each step of the check: after each addition, and then after each trigger.
    """
    names = StableNames(before, learn_patterns(references))
    removed, kept = [], []
    for addition in additions:
        for name in before.names_by_kind.get(addition.name.group_kind, ()):
            if names.translate(name) != addition.name or not _has_survived(name, before, after):
                continue
            if addition.annotation.is_in(after.objects[name]):
                kept.append(name)
            elif any(_has_updated(request, name, after) for of_step in requests for request in of_step):
                removed.append(addition)
    if removed:
        return Fate(removed)
    if not kept:
        return Fate(obstacle=ALL_REPLACED)
    since_last_addition = [request for of_step in requests[len(additions) - 1 :] for request in of_step]
    return Fate(obstacle=_find_missing_evidence(since_last_addition, sample, kept, after))


def _has_survived(name: ObjectName, before: EndState, after: EndState) -> bool:
    obj = after.objects.get(name)
    if obj is None or is_deleting(obj):
        return False
    return bool(obj["metadata"]["uid"] == before.objects[name]["metadata"]["uid"])


def _is_about(request: LoggedRequest, name: ObjectName, state: EndState) -> bool:
    """Returns whether a request names an object. A list does not, since an operator also sends one to fill its cache."""
    resource = state.resources.get(name.group_kind)
    if resource is None or (request.group, request.resource) != (name.group, resource.plural):
        return False
    return request.name == name.name and name.namespace in ("", request.namespace)


def _has_updated(request: LoggedRequest, name: ObjectName, state: EndState) -> bool:
    return request.verb in ("update", "patch") and request.status == 200 and _is_about(request, name, state)


def _find_missing_evidence(
    requests: Sequence[LoggedRequest], sample: ObjectName, dependents: Sequence[ObjectName], state: EndState
) -> str:
    """Returns why these requests do not show that the operator keeps the annotations of all dependents; "" if they do.

    Each dependent needs a request of its own, because a reconcile may stop halfway. A write of the sample stands in for
    those requests, because an operator with a cache sends none. A read of the sample is not enough, because an operator may
    then return early, for example if the generation is the same. With kopf, a write of the sample is not enough either: kopf
    records each change there, even if it calls no handler.
    """
    unreached = []
    for name in dependents:
        own = [request for request in requests if request.verb != "watch" and _is_about(request, name, state)]
        updates = [request for request in own if request.verb in ("update", "patch")]
        if updates and updates[-1].status >= 400:
            return UPDATE_REJECTED.format(name)
        if not own:
            unreached.append(name)
    has_written_sample = any(_is_about(request, sample, state) and is_write(request) for request in requests)
    if not unreached or (has_written_sample and not kopf.has_records(state.objects.get(sample, {}))):
        return ""
    return NO_RECONCILE if len(unreached) == len(dependents) else NOT_REACHED.format(unreached[0])
