"""Validates updates of pods.

An update can change images, set or shorten activeDeadlineSeconds, add tolerations and remove scheduling gates. Neither
updates nor writes to /status can change the mirror pod annotation or the AppArmor annotations. pod_subresources.py has
the subresources that change other fields.

Upstream: pkg/apis/core/validation (ValidatePodUpdate).
"""

from __future__ import annotations

from typing import Literal

from apiserver.errors import Cause
from apiserver.objects import api
from apiserver.objects.kinds.fields import MAX_INT32
from apiserver.objects.kinds.pod_template.annotations import validate_annotation_changes, validate_pod_annotations
from apiserver.objects.kinds.pod_template.container_lists import REGULAR_AND_INIT
from apiserver.objects.kinds.strategy import restore
from apiserver.objects.meta import AnyObject, deep_copy, forbidden, invalid, missing, shown
from apiserver.objects.semantics.nodes import REQUIRED

_MUTABLE_FIELDS = (
    "`spec.containers[*].image`,`spec.initContainers[*].image`,"
    "`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),"
    "`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)"
)


def validate_update(pod: api.Pod, old: api.Pod) -> list[Cause]:
    spec, before = pod.get("spec") or {}, old.get("spec") or {}
    annotations, previous = pod["metadata"].get("annotations") or {}, old["metadata"].get("annotations") or {}
    causes: list[Cause] = []
    if annotations != previous:
        causes += validate_annotation_changes(annotations, previous, "metadata.annotations")
        if spec == before:  # otherwise the whole pod is validated
            causes += validate_pod_annotations(annotations, spec, "metadata.annotations")
    if spec == before:
        return causes
    for field in REGULAR_AND_INIT:
        containers = spec.get(field) or []
        if len(containers) != len(before.get(field) or []):
            return [*causes, forbidden(f"spec.{field}", "pod updates may not add or remove containers")]
        causes += [
            missing(f"spec.{field}[{index}].image")
            for index, container in enumerate(containers)
            if not container.get("image")
        ]
    problems = _validate_deadline(spec.get("activeDeadlineSeconds"), before.get("activeDeadlineSeconds"))
    causes += problems
    if problems and "activeDeadlineSeconds" in spec:
        return causes
    tolerations = {_without_toleration_seconds(toleration) for toleration in spec.get("tolerations") or ()}
    if any(
        _without_toleration_seconds(toleration) not in tolerations for toleration in before.get("tolerations") or ()
    ):
        why = "existing toleration can not be modified except its tolerationSeconds"
        causes.append(forbidden("spec.tolerations", why))
    gates = [gate.get("name") for gate in before.get("schedulingGates") or ()]
    last_indexes = {gate.get("name"): index for index, gate in enumerate(spec.get("schedulingGates") or ())}
    for name, index in last_indexes.items():
        if name not in gates:
            why = f"only deletion is allowed, but found new scheduling gate '{name}'"
            causes.append(forbidden(f"spec.schedulingGates[{index}].name", why))
    rest = _without_mutable_fields(spec, before)
    if gates:
        causes += _validate_only_narrowed(rest, before)
    if rest != before:
        why = f"pod updates may not change fields other than {_MUTABLE_FIELDS}\n{_diff(rest, before)}"
        causes.append(forbidden("spec", why))
    return causes


def _validate_deadline(new: int | None, old: int | None) -> list[Cause]:
    """Validates a change of activeDeadlineSeconds, which can only be set or shortened."""
    path = "spec.activeDeadlineSeconds"
    if new is None:
        return [] if old is None else [invalid(path, None, "must not update from a positive integer to nil value")]
    if not 0 <= new <= MAX_INT32:
        return [invalid(path, new, f"must be between 0 and {MAX_INT32}, inclusive")]
    return [] if old is None or new <= old else [invalid(path, new, "must be less than or equal to previous value")]


def _without_toleration_seconds(toleration: api.Toleration) -> frozenset[tuple[str, object]]:
    return frozenset(item for item in toleration.items() if item[0] != "tolerationSeconds")


def _without_mutable_fields(new: api.PodSpec, old: api.PodSpec) -> api.PodSpec:
    """Returns the new spec with the old values of all mutable fields. It equals the old spec if nothing else changed."""
    rest = deep_copy(new)
    for name in REGULAR_AND_INIT:
        for container, before in zip(rest.get(name) or (), old.get(name) or (), strict=True):
            restore(container, before, "image")
    restore(rest, old, "activeDeadlineSeconds", "tolerations", "schedulingGates")
    return rest


def _validate_only_narrowed(rest: api.PodSpec, old: api.PodSpec) -> list[Cause]:
    """Validates that an update of a pod with scheduling gates only narrows its node selector and node affinity.

    Resets those fields in `rest` to their old values, so that the caller does not report them as immutable.
    """
    causes: list[Cause] = []
    selector, before = rest.get("nodeSelector") or {}, old.get("nodeSelector") or {}
    if selector != before:
        if any(selector.get(key) != value for key, value in before.items()):
            why = "only additions to spec.nodeSelector are allowed (no mutations or deletions)"
            causes.append(invalid("spec.nodeSelector", selector, why))
        restore(rest, old, "nodeSelector")
    affinity, previous = rest.get("affinity") or {}, old.get("affinity") or {}
    if affinity.get("nodeAffinity") != previous.get("nodeAffinity"):
        causes += _validate_affinity_narrowed(affinity.get("nodeAffinity") or {}, previous.get("nodeAffinity") or {})
        if {**affinity, "nodeAffinity": None} == {**previous, "nodeAffinity": None}:
            restore(rest, old, "affinity")
    return causes


def _validate_affinity_narrowed(new: api.NodeAffinity, old: api.NodeAffinity) -> list[Cause]:
    where = f"spec.affinity.nodeAffinity.{REQUIRED}"
    terms = (new.get(REQUIRED) or {}).get("nodeSelectorTerms") or []
    before = (old.get(REQUIRED) or {}).get("nodeSelectorTerms") or []
    if not before:
        return []
    if len(terms) != len(before):
        why = "no additions/deletions to non-empty NodeSelectorTerms list are allowed"
        return [invalid(f"{where}.nodeSelectorTerms", terms, why)]
    return [
        invalid(f"{where}.nodeSelectorTerms[{index}]", term, "only additions are allowed (no mutations or deletions)")
        for index, (term, was) in enumerate(zip(terms, before, strict=True))
        if not _has_only_additions(term, was)
    ]


def _has_only_additions(term: api.NodeSelectorTerm, was: api.NodeSelectorTerm) -> bool:
    fields: tuple[Literal["matchExpressions", "matchFields"], ...] = ("matchExpressions", "matchFields")
    if not any(was.get(field) for field in fields):
        return not any(term.get(field) for field in fields)
    return all((term.get(field) or [])[: len(was.get(field) or [])] == (was.get(field) or []) for field in fields)


def _diff(new: AnyObject, old: AnyObject) -> str:
    lines = []
    for field in sorted({*new, *old}):
        before, after = old.get(field), new.get(field)
        if before != after:
            lines += [f' "{field}":', f"-  {shown(before)}", f"+  {shown(after)}"]
    return "\n".join(lines) + "\n"
