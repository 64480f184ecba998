"""What a cluster knows beside an awaited object: near names, the labels that exist, and the problems of related objects."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from difflib import SequenceMatcher, get_close_matches

from apiserver.client import Client, Object, ResourceName, ServedResource
from apiserver.client.resources import name_selector
from apiserver.diagnosis.verdicts import Problem
from apiserver.objects.meta import AnyObject
from apiserver.objects.meta.selectors import parse_label_selector

MAX_EXAMPLES = 3
MIN_SIMILARITY = 0.75
"""For difflib. It accepts two swapped letters in a name of five, but not "web" for "db"."""
GENERATED_LABELS = (
    "pod-template-hash",
    "controller-revision-hash",
    "controller-uid",
    "pod-template-generation",
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
)
"""The ends of the keys of labels that Kubernetes adds. They are shown only if the selector has them."""
CONFUSED_RESOURCES = (
    [ResourceName("apps", "v1", plural) for plural in ("deployments", "statefulsets", "daemonsets")],
    [ResourceName("batch", "v1", plural) for plural in ("jobs", "cronjobs")],
    [ResourceName("", "v1", plural) for plural in ("configmaps", "secrets")],
)
"""Groups of resources of which a test may name the wrong one."""


def describe_near_names(plural: str, name: str, objects: Sequence[Object]) -> str:
    """Names the objects whose names resemble that of an absent one. They may be its siblings, so it draws no conclusion."""
    names = sorted(obj["metadata"]["name"] for obj in objects)
    near = get_close_matches(name, names, n=MAX_EXAMPLES, cutoff=MIN_SIMILARITY)
    near += [other for other in names if other not in near and (_extends(other, name) or _extends(name, other))]
    return f"{plural} with a similar name: {', '.join(near[:MAX_EXAMPLES])}" if near else ""


def _extends(longer: str, shorter: str) -> bool:
    return longer.startswith((f"{shorter}-", f"{shorter}.")) or longer.endswith(f"-{shorter}")


async def describe_other_kinds(client: Client, resource: ServedResource, name: str, namespace: str | None) -> str:
    """Names an object of a similar kind that has the name of an absent one."""
    for group in CONFUSED_RESOURCES:
        if resource.name not in group:
            continue
        for other in group:
            matches, _ = await client.list_all(other, namespace, field_selector=name_selector(name))
            if matches:
                return f"{other.plural}/{name} exists"
    return ""


def describe_labels(plural: str, selector: str, objects: Sequence[Object]) -> str:
    """Lists the labels of the objects that a selector does not match, the most similar first."""
    parsed = parse_label_selector(selector)
    label_sets = {
        _format_labels(labels, selector)
        for obj in objects
        if not parsed.matches(labels := obj["metadata"].get("labels") or {})
    }
    ranked = sorted(label_sets, key=lambda labels: (-SequenceMatcher(None, selector, labels).ratio(), labels))
    return f"the labels of the other {plural}: {'; '.join(ranked[:MAX_EXAMPLES])}" if ranked else ""


def _format_labels(labels: Mapping[str, str], selector: str) -> str:
    pairs = [
        f"{key}={value}"
        for key, value in sorted(labels.items())
        if key in selector or not key.endswith(GENERATED_LABELS)
    ]
    return ",".join(pairs) or "none"


def is_related(problem: Problem, name: str, selector: str) -> bool:
    """Returns whether the object of a problem may be the one that creates or fills the awaited objects.

    Controllers derive names from that of the owner, as in "web-0" and "data-web-0", and labels from its template.
    """
    if not selector:
        owner = problem.object["metadata"]["name"]
        return not name or f"-{owner}-" in f"-{name}-"
    parsed = parse_label_selector(selector)
    values = {value for term in selector.split(",") for value in term.split("=")[1:]}
    return problem.object["metadata"]["name"] in values or any(map(parsed.matches, _list_labels(problem.object)))


def _list_labels(obj: AnyObject) -> list[Mapping[str, str]]:
    """Returns the labels of an object and of its templates."""
    labels = [(obj.get("metadata") or {}).get("labels") or {}]
    spec = obj.get("spec")
    for field in ("template", "jobTemplate"):
        if isinstance(spec, dict) and isinstance(template := spec.get(field), dict):
            labels += _list_labels(template)
    return labels
