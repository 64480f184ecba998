"""The steps that delete or edit a *dependent*: an object that the operator has created for a sample."""

from __future__ import annotations

import base64
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from apiserver.client import Object, is_deleting
from apiserver.diagnosis.differences import join_path
from apiserver.explore.comparing.end_state import SECRET, EndState
from apiserver.explore.comparing.names import StableNames, learn_patterns
from apiserver.explore.differences import ObjectName
from apiserver.explore.properties.samples import name_in_step

SPARED_KINDS = ("Namespace", "CustomResourceDefinition", "PersistentVolumeClaim", "PersistentVolume")
"""Nobody expects an operator to undo the deletion of these, which destroys data, or waits for their users."""
EDITED = "edited-by-hand"
EDITED_IMAGE = f"registry.example.com/{EDITED}:1"


class Drift(NamedTuple):
    """One way to damage a dependent.

    Attributes:
        name: The dependent's stable name.
        field: The edited field; "" for a deletion.
        step: The step; None if no step can name the dependent.
    """

    name: ObjectName
    field: str
    step: Object | None

    @property
    def path(self) -> str:
        """The edited field, for `Tolerances.is_excluded`."""
        return self.field


def derive_drifts(references: Sequence[EndState], dependents: Collection[ObjectName]) -> Iterator[Drift]:
    """Yields a deletion for each dependent, and an edit if its kind has a field that its operator surely cares about.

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
        if name.kind in SPARED_KINDS or _is_finished(obj) or stable._replace(namespace="") in seen:
            continue
        seen.add(stable._replace(namespace=""))
        resource = ".".join(filter(None, (first.resources[name.group_kind].plural, name.group)))
        if stable == name:
            reference = f"{resource}/{name.name}"
            yield Drift(stable, "", name_in_step("delete", reference, name.namespace) | {"wait": False})
            for field, patch in _find_edits(name, versions[stable])[:1]:
                yield Drift(stable, field, name_in_step("patch", reference, name.namespace) | {"with": patch})
            continue
        labels = dict(set.intersection(*(set(_read_labels(version).items()) for version in versions[stable])))
        matching = {
            names.translate(other)
            for other, content in first.objects.items()
            if other._replace(name="") == name._replace(name="") and labels.items() <= _read_labels(content).items()
        }
        selector = ",".join(f"{key}={value}" for key, value in sorted(labels.items()))
        step = name_in_step("delete", resource, name.namespace) | {"label_selector": selector, "wait": False}
        yield Drift(stable, "", step if matching == {stable} and stable.namespace == name.namespace else None)


def _read_labels(obj: Object) -> Object:
    """Omits the labels that a pod gets from its node."""
    labels = obj["metadata"].get("labels") or {}
    return {key: value for key, value in labels.items() if not key.startswith("topology.kubernetes.io/")}


def _is_finished(obj: Object) -> bool:
    """Returns whether a pod or a Job has done its work, so that nothing needs it any more."""
    status = obj.get("status") or {}
    return is_deleting(obj) or status.get("phase") in ("Succeeded", "Failed") or "completionTime" in status


def _find_edits(name: ObjectName, versions: Sequence[Object]) -> list[tuple[str, Object | list[Object]]]:
    """Returns fields with their patches. Replicas are not among them, since operators often leave those to an HPA."""
    obj = versions[0]
    if name.group == "apps" and "template" in obj.get("spec", {}):
        container = obj["spec"]["template"]["spec"]["containers"][0]["name"]
        patch = {"spec": {"template": {"spec": {"containers": [{"name": container, "image": EDITED_IMAGE}]}}}}
        return [(f"spec.template.spec.containers[{container}].image", patch)]
    if name.group_kind == ("", "Service") and obj["spec"].get("selector"):
        key = min(obj["spec"]["selector"])
        return [(join_path("spec.selector", key), {"spec": {"selector": {key: EDITED}}})]
    if name.group == "rbac.authorization.k8s.io" and obj.get("rules"):
        return [("rules", {"rules": []})]
    if name.group_kind in (SECRET, ("", "ConfigMap")) and not obj.get("immutable"):
        value = base64.b64encode(EDITED.encode()).decode() if name.group_kind == SECRET else EDITED
        # A generated value cannot be restored, and the comparison would accept any.
        return [
            (join_path("data", key), {"data": {key: value}})
            for key, usual in sorted((obj.get("data") or {}).items())
            if all((version.get("data") or {}).get(key) == usual for version in versions)
        ]
    return []
