"""A step of the IgnoredObjects plugin: warns about fields that lack their effect, because their feature is missing here.

Only the author of a field is warned, and only once. So there is no warning for a pod that a controller creates from a template,
or for an update that keeps the field.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cache
from typing import Any, NamedTuple

from apiserver.features.support import MISSING
from apiserver.objects.kinds.features import expand_paths
from apiserver.server.admission.chain import CREATE, UPDATE, Attributes, PluginStep
from apiserver.server.admission.options import WriteOptions

MISSING_FEATURE = "this cluster lacks a part of the feature"
"""What each of these warnings contains."""
RESOURCES = (
    "pods",
    "pods/ephemeralcontainers",
    "podtemplates",
    "replicationcontrollers",
    "daemonsets.apps",
    "deployments.apps",
    "replicasets.apps",
    "statefulsets.apps",
    "cronjobs.batch",
    "jobs.batch",
    "csidrivers.storage.k8s.io",
)
"""The resources that have such fields. Their kinds would also match custom resources, such as another project's Job."""


class _Field(NamedTuple):
    """A field of a missing feature. `value` is "" if all its values lack their effect."""

    steps: list[str]
    value: str
    gate: str


@cache
def list_fields(kind: str) -> list[_Field]:
    fields = []
    for gate, gap in MISSING.items():
        for field in gap.fields:
            paths, _, value = field.partition("=")
            fields += [_Field(path.split("."), value, gate) for path in expand_paths(paths, kind)]
    return fields


def _find_uses(value: Any, steps: Sequence[str], wanted: str, path: str = "") -> Iterator[str]:
    """Yields each path below `value` at which the field has the wanted value, such as "spec.volumes[0].name"."""
    if value is None:
        return
    if not steps:
        text = str(value).lower() if isinstance(value, bool) else str(value)
        if wanted in ("", text):
            yield path.removeprefix(".")
    elif steps[0] == "*":
        for index, item in enumerate(value):
            yield from _find_uses(item, steps[1:], wanted, f"{path}[{index}]")
    else:
        yield from _find_uses(value.get(steps[0]), steps[1:], wanted, f"{path}.{steps[0]}")


async def _warn(attributes: Attributes) -> None:
    options = attributes.options
    if not isinstance(options, WriteOptions) or options.is_from_component:
        return
    for steps, value, gate in list_fields(attributes.resource.kind):
        path = next(_find_uses(attributes.obj, steps, value), None)
        if path is not None and not any(_find_uses(attributes.old, steps, value)):
            options.warn(f"{path}: {MISSING_FEATURE} {gate}: {MISSING[gate].what}")


MISSING_FEATURES = PluginStep(_warn, (CREATE, UPDATE), RESOURCES)
