"""Expands `$(NAME)` in a pod's spec, for real and simulated nodes, and limits the size of the result.

A variable can refer to the variable before it several times, so a small spec could expand to gigabytes.

Upstream: third_party/forked/golang/expansion, which has no limit.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from apiserver.nodes.pods.container_fields import (
    SPEC_FIELDS,
)
from apiserver.nodes.runtime import RuntimeFailure
from apiserver.objects import api

CONFIG_ERROR = "CreateContainerConfigError"
MAX_EXPANSION = 4 * 1024 * 1024
"""The characters that references may add to the variables of a pod, and again to its commands and to its probes.

Each container has an equal share, and does not start if it needs more. For comparison, Linux by default starts no program
with more than 2 MiB of arguments and variables, or with more than 128 KiB in one of them.
"""
REFERENCE_SIZE = 100
"""What a reference counts besides its value, because replacing it takes time even if the value is empty."""

_REFERENCE = re.compile(r"\$\$|\$\(([^()]*)\)")


class SizeLimit:
    """Counts the characters that references add to one or several values."""

    def __init__(self, max_characters: int) -> None:
        self._max_characters = max_characters
        self._characters = 0

    def add(self, characters: int) -> None:
        """Raises RuntimeFailure if the limit is exceeded."""
        self._characters += characters
        if self._characters > self._max_characters:
            message = f"the expansion of variables exceeds the limit of {self._max_characters} characters"
            raise RuntimeFailure(CONFIG_ERROR, message)


def max_expansion_of(pod: api.Pod) -> int:
    """Returns the share of MAX_EXPANSION that each container of the pod has."""
    count = sum(len(pod["spec"].get(field) or ()) for field in SPEC_FIELDS)
    return MAX_EXPANSION // max(count, 1)


def expand(template: str, variables: Mapping[str, str], limit: SizeLimit | None = None) -> str:
    """Replaces `$(NAME)` by the variable's value, and `$$` by `$`. Unknown names stay as they are.

    Raises RuntimeFailure before it builds a result that exceeds `limit`, which is MAX_EXPANSION by default.
    """
    size = limit or SizeLimit(MAX_EXPANSION)

    def replace(match: re.Match[str]) -> str:
        name = match[1]
        size.add(REFERENCE_SIZE + len(variables.get(name, "")))
        return "$" if name is None else variables.get(name, match[0])

    return _REFERENCE.sub(replace, template)


def expand_words(words: Iterable[str], variables: Mapping[str, str], limit: SizeLimit) -> list[str]:
    """Expands a command or its arguments. Raises RuntimeFailure if all words together exceed `limit`."""
    return [expand(word, variables, limit) for word in words]


def referenced_names(template: str) -> set[str]:
    return set(_REFERENCE.findall(template)) - {""}


def variables_for_probes(container: api.Container) -> dict[str, str]:
    """Returns the variables to which the command of an exec probe can refer: those of `env`, as the spec has them.

    A reference within a value is not expanded, and a variable with `valueFrom` is empty.

    Upstream: ExpandContainerCommandOnlyStatic in pkg/kubelet/container.
    """
    return {variable["name"]: variable.get("value") or "" for variable in container.get("env") or ()}
