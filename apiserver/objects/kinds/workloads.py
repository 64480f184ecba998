"""Validation and warnings that workloads share: the selector, the pod template and the status counters.

A workload is a kind that creates pods from a template: Deployment, StatefulSet, Job and others. It finds its pods by its
selector, which must therefore match the labels of the template.

Upstream: pkg/apis/apps/validation, pkg/registry/apps.
"""

from __future__ import annotations

import re
from collections.abc import Callable

from apiserver.errors import Cause, Causes, bad_request
from apiserver.objects import api
from apiserver.objects.kinds.fields import fields_not_negative
from apiserver.objects.kinds.pod_template.template import (
    is_spec_new_or_changed,
    validate_long_running_template,
    warnings_for_name,
    warnings_for_pod_template,
)
from apiserver.objects.kinds.selectors import parse_selector
from apiserver.objects.meta import NOTHING, AnyObject, LabelSelector, Object, find_field, invalid, missing

RECREATE, ROLLING_UPDATE, ON_DELETE = "Recreate", "RollingUpdate", "OnDelete"

_INTEGER = re.compile("[-+]?[0-9]{1,19}")
_NO_MATCH = "`selector` does not match template `labels`"


def read_number_annotation(obj: api.PartialObjectMetadata, key: str) -> int | None:
    """Returns the number in an annotation that replaces a field of old API versions, or None if it is absent.

    Raises BadRequest if it is no int64, because Kubernetes then cannot decode the object.
    """
    text = (obj["metadata"].get("annotations") or {}).get(key)
    if text is None:
        return None
    if _INTEGER.fullmatch(text) and -(2**63) <= int(text) < 2**63:
        return int(text)
    kind, why = obj.get("kind"), f'strconv.ParseInt: parsing "{text}": invalid syntax'
    raise bad_request(f'{kind} in version "v1" cannot be handled as a {kind}: {why}')


def template_labels(template: api.PodTemplateSpec) -> dict[str, str]:
    return (template.get("metadata") or {}).get("labels") or {}


def validate_labels_match(selector: LabelSelector, template: api.PodTemplateSpec) -> list[Cause]:
    """Rejects a template whose pods the selector does not match."""
    labels = template_labels(template)
    shown = dict(sorted(labels.items())) or None
    return [] if selector.matches(labels) else [invalid("spec.template.metadata.labels", shown, _NO_MATCH)]


def validate_selector_and_template(
    spec: api.DeploymentSpec | api.ReplicaSetSpec | api.StatefulSetSpec,
    kind: str,
    empty_message: str,
    invalid_message: str,
) -> list[Cause]:
    """Validates spec.selector and spec.template.

    `empty_message` is the error for an empty selector. `invalid_message` is the error for one that cannot be parsed, in
    which case the template is not validated.
    """
    template, given = spec.get("template") or {}, spec.get("selector")
    selector = NOTHING
    if given is None:
        causes = [missing("spec.selector")]
    else:
        selector, causes = parse_selector(given)
        if causes:
            shown: Object = {}
            if labels := given.get("matchLabels"):
                shown["matchLabels"] = labels
            if expressions := given.get("matchExpressions"):
                shown["matchExpressions"] = [{"key": "", "operator": "", **expression} for expression in expressions]
            cause = invalid("spec.selector", shown, invalid_message)
            return [*causes, cause._replace(message=cause.message.removesuffix(": "))]
        if selector.is_everything:
            causes.append(invalid("spec.selector", given, empty_message))
    return [*causes, *validate_labels_match(selector, template), *validate_long_running_template(template, kind)]


# Status -------------------------------------------------------------------------------------------------------------

_REPLICA_SUBSETS = ("fullyLabeledReplicas", "updatedReplicas", "readyReplicas", "availableReplicas", "currentReplicas")


def status_counts_validator(*fields: str) -> Callable[[AnyObject, AnyObject], Causes]:
    """Returns a validate_status hook that rejects negative `fields`, and replica counts above status.replicas."""

    def validate(obj: AnyObject, old: AnyObject) -> Causes:
        status, before = obj.get("status") or {}, old.get("status") or {}
        yield from fields_not_negative(status, "status", *fields)
        if "replicas" in fields:
            counts = {field: status.get(field, 0) for field in fields}
            for field in fields:
                if field in _REPLICA_SUBSETS and counts[field] > counts["replicas"]:
                    yield invalid(f"status.{field}", counts[field], "cannot be greater than status.replicas")
            available = counts["availableReplicas"]
            if available > counts["readyReplicas"]:
                yield invalid("status.availableReplicas", available, "cannot be greater than readyReplicas")
        now, was = status.get("collisionCount"), before.get("collisionCount")
        if was is not None and (now is None or now < was):
            yield invalid("status.collisionCount", now or 0, "cannot be decremented")

    return validate


# Warnings -----------------------------------------------------------------------------------------------------------


def warnings_for_template(
    path: str = "spec.template", *, names_pods: bool = False
) -> Callable[[api.PartialObjectMetadata, api.PartialObjectMetadata | None], list[str]]:
    """Returns a warn hook for the pod template at `path`. Set `names_pods` if pod names begin with the object's name."""

    def warn(obj: api.PartialObjectMetadata, old: api.PartialObjectMetadata | None) -> list[str]:
        if not is_spec_new_or_changed(obj, old):
            return []
        template = find_field(obj, path)
        named = warnings_for_name(obj, old, "Pod names and hostnames") if names_pods else []
        return named + (warnings_for_pod_template(template, path) if template else [])

    return warn
