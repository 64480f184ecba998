"""Derives the steps for the property `drift`, which delete or edit a dependent.

A *dependent* is an object that the operator has created for a sample, such as its Deployment.
"""

from __future__ import annotations

import base64
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from apiserver.client import Object, is_deleting
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.comparing.names import StableNames, learn_patterns
from apiserver.explore.comparing.predicates import TOPOLOGY_LABELS
from apiserver.explore.differences import SECRET, ObjectName
from apiserver.explore.paths import Path, Role, Segment, fields, format_path
from apiserver.explore.properties.samples import name_in_step
from apiserver.objects.meta.selectors import ALL_OBJECTS

SPARED_KINDS = ("Namespace", "CustomResourceDefinition", "PersistentVolumeClaim", "PersistentVolume")
"""The kinds of dependents that are never deleted or edited.

Nobody expects an operator to undo their deletion, which destroys data, or waits until they are no longer in use.
"""
EDITED = "edited-by-hand"
EDITED_IMAGE = f"registry.example.com/{EDITED}:1"
_EDITED_BASE64 = base64.b64encode(EDITED.encode()).decode()
_RULES = fields("rules")


class Drift(NamedTuple):
    """One deletion or edit of a dependent, which the operator should undo. An example is "delete service/blog".

    Attributes:
        name: The dependent's stable name.
        path: The edited field; empty for a deletion.
        step: The step; None if no step can name the dependent.
    """

    name: ObjectName
    path: Path
    step: Object | None

    @property
    def field(self) -> str:
        """The path as a report prints it."""
        return format_path(self.path)

    def stays_in(self, state: EndState) -> bool:
        """Returns whether the dependent exists, and its field has the value of the edit."""
        if self.name not in state.objects:
            return False
        value: Any = state.objects[self.name]
        for segment in self.path:
            if segment.is_item:
                value = next((item for item in value or () if item["name"] == segment.label), None)
            else:
                value = (value or {}).get(segment.label)
        if self.path == _RULES:
            return not value
        return value in (EDITED, EDITED_IMAGE, _EDITED_BASE64)


class Dependent(NamedTuple):
    """A dependent, and how a step names it.

    Attributes:
        name: Its stable name.
        versions: Its content in each reference.
        reference: What a step names, such as "services/blog", or "pods" with a selector; "" if no step can name it.
        selector: The label selector that finds it if its name is generated; otherwise "".
    """

    name: ObjectName
    versions: Sequence[Object]
    reference: str
    selector: str = ""

    def build_step(self, method: str, options: Object) -> Object | None:
        """Returns a step for this dependent with further keys; None if no step can name it."""
        if not self.reference:
            return None
        selection = {"label_selector": self.selector} if self.selector else {}
        return name_in_step(method, self.reference, self.name.namespace) | selection | options


def locate_dependents(references: Sequence[EndState], dependents: Collection[ObjectName]) -> Iterator[Dependent]:
    """Yields the dependents that are still needed, each with the way to name it in any run.

    Args:
        references: The states after the sample was created.
        dependents: The dependents in the first of them. Of those with one name, such as copies in each namespace, one is used.
    """
    patterns = learn_patterns(references)
    versions: defaultdict[ObjectName, list[Object]] = defaultdict(list)
    for state in references:
        names = StableNames(state, patterns)
        for name, obj in state.objects.items():
            if name in state.written:
                versions[names.translate(name)].append(obj)
    first, seen = references[0], set()
    names = StableNames(first, patterns)
    for name in sorted(dependents):
        stable, obj = names.translate(name), first.objects[name]
        if _is_finished(obj) or stable._replace(namespace="") in seen:
            continue
        seen.add(stable._replace(namespace=""))
        resource = ".".join(filter(None, (first.resources[name.group_kind].plural, name.group)))
        if stable == name:
            yield Dependent(stable, versions[stable], f"{resource}/{name.name}")
            continue
        labels = dict(set.intersection(*(set(_read_labels(version).items()) for version in versions[stable])))
        matching = {
            names.translate(other)
            for other, content in first.objects.items()
            if other._replace(name="") == name._replace(name="") and labels.items() <= _read_labels(content).items()
        }
        selector = ",".join(f"{key}={value}" for key, value in sorted(labels.items())) or ALL_OBJECTS
        is_unique = matching == {stable} and stable.namespace == name.namespace
        yield Dependent(stable, versions[stable], resource if is_unique else "", selector)


def derive_drifts(dependents: Iterable[Dependent]) -> Iterator[Drift]:
    """Yields a deletion for each dependent, and an edit if its kind has a field that its operator surely cares about."""
    for dependent in dependents:
        name = dependent.name
        if name.kind in SPARED_KINDS:
            continue
        yield Drift(name, (), dependent.build_step("delete", {"wait": False}))
        if not dependent.selector:
            for path, patch in _find_edits(name, dependent.versions)[:1]:
                yield Drift(name, path, dependent.build_step("patch", {"with": patch}))


def _read_labels(obj: Object) -> Object:
    """Returns the labels of an object, without the topology labels that a pod gets from its node."""
    labels = obj["metadata"].get("labels") or {}
    return {key: value for key, value in labels.items() if key not in TOPOLOGY_LABELS}


def _is_finished(obj: Object) -> bool:
    """Returns whether a pod or a Job has done its work, so that nothing needs it any more."""
    status = obj.get("status") or {}
    return is_deleting(obj) or status.get("phase") in ("Succeeded", "Failed") or "completionTime" in status


def _find_edits(name: ObjectName, versions: Sequence[Object]) -> list[tuple[Path, Object | list[Object]]]:
    """Returns the fields of a dependent that can be edited, each with the patch that edits it.

    Examples are a Deployment's image and a Service's selector. Replicas are never edited, since operators often leave
    those to an HPA.
    """
    obj = versions[0]
    if name.group == "apps" and "template" in obj.get("spec", {}):
        container = obj["spec"]["template"]["spec"]["containers"][0]["name"]
        patch = {"spec": {"template": {"spec": {"containers": [{"name": container, "image": EDITED_IMAGE}]}}}}
        containers = fields("spec", "template", "spec", "containers")
        return [((*containers, Segment(Role.ITEM, container), *fields("image")), patch)]
    if name.group_kind == ("", "Service") and obj["spec"].get("selector"):
        key = min(obj["spec"]["selector"])
        return [((*fields("spec", "selector"), Segment(Role.KEY, key)), {"spec": {"selector": {key: EDITED}}})]
    if name.group == "rbac.authorization.k8s.io" and obj.get("rules"):
        return [(_RULES, {"rules": []})]
    if name.group_kind in (SECRET, ("", "ConfigMap")) and not obj.get("immutable"):
        value = _EDITED_BASE64 if name.group_kind == SECRET else EDITED
        # A generated value cannot be restored, and the comparison would accept any.
        return [
            ((*fields("data"), Segment(Role.KEY, key)), {"data": {key: value}})
            for key, usual in sorted((obj.get("data") or {}).items())
            if all((version.get("data") or {}).get(key) == usual for version in versions)
        ]
    return []
