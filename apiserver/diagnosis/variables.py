"""Warns about `$(NAME)` in a container's `env` that comes before the definition of NAME.

The kubelet expands the list from top to bottom, and silently leaves such a reference as it is.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from apiserver.diagnosis.dangling import is_exempt
from apiserver.diagnosis.dependents import list_containers, template_of
from apiserver.diagnosis.kinds import POD, Kind, KubeObject, is_kind
from apiserver.diagnosis.known_objects import WORKLOADS, KnownObjects
from apiserver.diagnosis.verdicts import Obstacle, Severity
from apiserver.nodes.pods.variable_references import referenced_names
from apiserver.objects import api

_OF_SERVICE = re.compile(r".+_(?:SERVICE_HOST|SERVICE_PORT(?:_.+)?|PORT_[0-9]+_[A-Z_]+)")
"""The variables that the kubelet sets for Services. A reference finds them wherever it stands."""


def check_variable_order(known: KnownObjects, kind: str, obj: KubeObject) -> Iterator[Obstacle]:
    """Warns about each early reference, unless `envFrom` defines the name or may define it."""
    for container, referrer, name in _list_early_references(kind, obj):
        sources = (
            (prefix, known.find(Kind(source_kind), obj["metadata"]["namespace"], source_name) or {})
            for source_kind, source_name, prefix in _list_sources(container)
            if name.startswith(prefix)
        )
        if not any("keys" not in source or name.removeprefix(prefix) in source["keys"] for prefix, source in sources):
            summary = f'the variable {referrer} of container "{container["name"]}" keeps the text $({name})'
            yield Obstacle(summary, f"{name} is not defined above it", obj, Severity.WARNING, "unexpanded variable")


def list_needed_sources(kind: str, obj: KubeObject) -> Iterator[tuple[str, str, str]]:
    """Yields (kind, namespace, name) of the ConfigMaps and Secrets whose keys `check_variable_order` needs."""
    for container, _, _ in _list_early_references(kind, obj):
        for source_kind, name, _ in _list_sources(container):
            yield source_kind, obj["metadata"]["namespace"], name


def _list_early_references(kind: str, obj: KubeObject) -> Iterator[tuple[api.Container, str, str]]:
    """Yields a container, the name of one of its variables, and a name in its value that `env` defines too late."""
    if kind not in WORKLOADS or is_exempt(kind, obj):
        return
    for container in list_containers(obj if is_kind(obj, kind, POD) else template_of(kind, obj)):
        variables = container.get("env") or ()
        undefined = {variable["name"] for variable in variables}
        for variable in variables:
            for name in sorted(referenced_names(variable.get("value") or "") & undefined):
                if not _OF_SERVICE.fullmatch(name):
                    yield container, variable["name"], name
            undefined.discard(variable["name"])


def _list_sources(container: api.Container) -> Iterator[tuple[str, str, str]]:
    """Yields the kind, the name and the prefix of each entry of `envFrom`."""
    for source in container.get("envFrom") or ():
        for kind, reference in (("ConfigMap", source.get("configMapRef")), ("Secret", source.get("secretRef"))):
            if reference:
                yield kind, reference.get("name", ""), source.get("prefix", "")
