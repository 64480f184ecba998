"""The three lists of containers in a PodSpec.

The constants have literal types, so that mypy knows the type of `spec.get(field)` in a loop over them.

Upstream: pkg/api/pod/util.go (VisitContainers).
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal

from apiserver.objects import api

ContainerList = Literal["initContainers", "containers", "ephemeralContainers"]
RegularOrInit = Literal["containers", "initContainers"]

CONTAINER_LISTS: tuple[ContainerList, ...] = ("initContainers", "containers", "ephemeralContainers")
REGULAR_AND_INIT: tuple[RegularOrInit, ...] = ("containers", "initContainers")


def containers_of(spec: api.PodSpec, path: str) -> Iterator[tuple[api.Container, str]]:
    """Yields the containers of all three lists, each with its field path. `path` is that of the spec."""
    for field in CONTAINER_LISTS:
        for index, container in enumerate(spec.get(field) or ()):
            yield container, f"{path}.{field}[{index}]"
