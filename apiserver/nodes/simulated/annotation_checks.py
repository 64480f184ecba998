"""Finds the annotations for the simulation that have no effect, because their key is misspelled or their value is invalid."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from difflib import get_close_matches

from apiserver.nodes.simulated.annotations import (
    COMPLETE_AFTER,
    CPU_USAGE,
    EXIT_CODE,
    LOGS,
    MEMORY_USAGE,
    PREFIX,
    SIMULATE,
    START_AFTER,
    TERMINATE_AFTER,
    TERMINATION_CODE,
    TERMINATION_MESSAGE,
    is_exit_code,
    seconds_of,
)
from apiserver.nodes.simulated.containers.behaviors import SIMULATIONS
from apiserver.nodes.simulated.containers.container_logs import container_names
from apiserver.nodes.simulated.containers.node_images import LOADED_IMAGES
from apiserver.objects import api
from apiserver.objects.meta import milli_value
from apiserver.protocols.kubelet_socket import HOST_ANNOTATION, SOCKET_ANNOTATION

_DURATIONS = (START_AFTER, COMPLETE_AFTER, TERMINATE_AFTER)
_EXIT_CODES = (EXIT_CODE, TERMINATION_CODE)
_QUANTITIES = (CPU_USAGE, MEMORY_USAGE)
POD_KEYS = (SIMULATE, TERMINATION_MESSAGE, LOGS, *_DURATIONS, *_EXIT_CODES, *_QUANTITIES)
NODE_KEYS = (LOADED_IMAGES, SOCKET_ANNOTATION, HOST_ANNOTATION)


def validate_pod_annotations(pod: api.Pod) -> Iterator[str]:
    """Yields a message for each invalid annotation of a pod. An empty value is valid, and counts as missing."""
    for key, value in (pod["metadata"].get("annotations") or {}).items():
        if not _is_for_simulation(key, POD_KEYS):
            continue

        # Two annotations have a variant for one container, such as exit-code.NAME.
        name, _, container = key.removeprefix(PREFIX).partition(".")
        general_key = key
        if container and PREFIX + name in (EXIT_CODE, LOGS):
            general_key = PREFIX + name
            if container not in container_names(pod):
                yield f"{key}: the pod has no such container"

        if general_key not in POD_KEYS:
            yield _explain_unknown_key(key, POD_KEYS)
        elif not value:
            continue
        elif key == SIMULATE and value not in SIMULATIONS:
            yield f"{key}: {value!r} is unknown; valid values: {', '.join(SIMULATIONS)}"
        elif key in _DURATIONS and seconds_of(pod, key) is None:
            yield f"{key}: {value!r} is not a number of seconds"
        elif general_key in _EXIT_CODES and not is_exit_code(value):
            yield f"{key}: {value!r} is not an exit code"
        elif key in _QUANTITIES and not _is_usage(value):
            yield f"{key}: {value!r} is not a quantity, such as 250m or 64Mi"


def validate_node_annotations(node: api.Node) -> Iterator[str]:
    """Yields a message for each annotation of a simulated Node whose key is unknown."""
    for key in node["metadata"].get("annotations") or ():
        if key not in NODE_KEYS and _is_for_simulation(key, NODE_KEYS):
            yield _explain_unknown_key(key, NODE_KEYS)


def _is_for_simulation(key: str, known: Collection[str]) -> bool:
    """Returns whether a key has our prefix, or a known name after a misspelled prefix, as node.kvcluster/simulate has."""
    if "kvcluster" not in key:
        return False
    name = key.rpartition("/")[2].partition(".")[0]
    return key.startswith(PREFIX) or PREFIX + name in known


def _explain_unknown_key(key: str, known: Collection[str]) -> str:
    names = [known_key.removeprefix(PREFIX) for known_key in known]
    if nearest := get_close_matches(key.rpartition("/")[2], names, n=1):
        return f"{key}: the key is unknown; did you mean {PREFIX}{nearest[0]}?"
    return f"{key}: the key is unknown; valid names after {PREFIX}: {', '.join(names)}"


def _is_usage(value: str) -> bool:
    try:
        return milli_value(value) >= 0
    except ValueError:
        return False
