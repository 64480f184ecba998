"""Compares a replay with a recording of a kubelet. Everything counts, except what this module lists with a reason."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from tests.apiserver.nodes.statuses import key_of


class Uncompared(NamedTuple):
    """Something that is left out on both sides.

    Attributes:
        place: A pattern for the paths at which it is, such as "crash/finished: status/containerStatuses/main/imageID".
        text: A pattern for the part of a string that is left out. Without it, the whole value is.
    """

    place: str
    text: str = ""


UNCOMPARED = (
    # What containerd and runc write around the reason why a program cannot start depends on their versions.
    Uncompared(
        "",
        r"failed to (create containerd task|exec in container).*?failed: (unable to start container process: )?(?=exec:|args)"
        r"|: unknown$",
    ),
    # Which step of runc runs out of memory depends on the kernel and on the version of cgroups.
    Uncompared("^memory-in-millibytes/.*FailedCreatePodSandBox", r"(?<=unable to start container process: ).*"),
    # A kubelet's own cache of ConfigMaps is sometimes late on a busy host, or is already gone after a deletion.
    Uncompared(r"events/Warning FailedMount: .*(failed to sync \w+ cache|not registered$)"),
)


def assert_same(
    recorded: dict[str, Any], replayed: dict[str, Any], uncompared: Sequence[Uncompared] = UNCOMPARED
) -> None:
    differences = list_differences(recorded, replayed, uncompared)
    assert not differences, "\n".join(["", *differences])


def list_differences(recorded: dict[str, Any], replayed: dict[str, Any], uncompared: Sequence[Uncompared]) -> list[str]:
    """The first two arguments have the observations by the name of their scenario or kind of pod."""
    expected, actual = _select(recorded, uncompared), _select(replayed, uncompared)
    return [
        f"{path}\n    kubelet: {expected.get(path, 'nothing')}\n    ours:    {actual.get(path, 'nothing')}"
        for path in expected | actual
        if expected.get(path) != actual.get(path)
    ]


def _select(observations: dict[str, Any], uncompared: Sequence[Uncompared]) -> dict[str, str]:
    selected = {}
    for name, observation in observations.items():
        for path, value in _flatten(observation, name):
            patterns = [each.text for each in uncompared if re.search(each.place, path)]
            if "" in patterns:
                continue
            for pattern in patterns:
                path = re.sub(pattern, "", path)
                value = re.sub(pattern, "", value) if isinstance(value, str) else value
            selected[path] = repr(value)
    return selected


def _flatten(value: Any, path: str) -> Iterator[tuple[str, Any]]:
    """Yields each single value with its path. An event is part of its path, and the order of other lists is a value."""
    if isinstance(value, dict) and value:
        for key, item in value.items():
            yield from _flatten(item, f"{path}/{key}")
    elif path.endswith("events"):
        for event in value:
            yield f"{path}/{event}", "recorded"
    elif isinstance(value, list) and value:
        keys = [key_of(item, position) for position, item in enumerate(value)]
        yield path, " ".join(keys)
        for key, item in zip(keys, value, strict=True):
            yield from _flatten(item, f"{path}/{key}")
    else:
        yield path, value
