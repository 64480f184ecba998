"""Moves the timestamps that clients take from the real time onto the cluster's clock.

A real cluster and its clients have the same time. A virtual clock breaks that: after `advance(hours=20)`,
`kubectl certificate approve` writes a time that is 20 hours old for the cluster, so the request would be deleted at once.

The rule: a new timestamp that is within a minute of the real time means "now", and is stored as the cluster's time of the
write. Any other timestamp is stored as it was written, because tests backdate on purpose.

The result is in the stored object. So the components need no rule of their own, and a restore restarts no period.
Each kind declares the fields to which the rule applies, in `Resource.client_timestamps`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import Object, parse_time
from kvcluster.support.caches import make_room
from kvcluster.support.timing.clock import Clock
from kvcluster.support.timing.virtual_clock import VirtualClock

MAX_DISTANCE_S = 60.0
"""How far from the real time a timestamp may be to mean "now". It is the timeout of a request."""
PRECISION_S = 1.0
"""The precision of Kubernetes' timestamps. A clock that is nearer than this to the real time shows the real time."""
MAX_REMEMBERED = 10_000
"""The replaced timestamps that are remembered. If a client sends a forgotten one again, it counts as a new one."""

EACH = "*"
"""In a path, each item of a list or each value of a map."""

_IDENTIFYING_FIELDS = ("name", "type", "status", "key", "value", "effect")
"""The fields that identify a container, a device, a condition or a taint, even if its list is reordered.

A condition with another status is another condition, because a fast test stamps both in the same second of real time.
"""

Location = tuple[object, ...]
"""The keys that lead to a timestamp. An item of a list has the values of its identifying fields as its key."""


def has_own_time(clock: Clock, real_s: float) -> bool:
    """Returns whether a clock differs from the real time `real_s`, in seconds since the epoch.

    A manual clock always does. Otherwise the stored timestamp would depend on whether the test has run for a second yet.
    """
    if isinstance(clock, VirtualClock) and clock.mode == "manual":
        return True
    return abs(clock.now_s() - real_s) >= PRECISION_S


class ClientTimestamps:
    """Applies the rule, and remembers its replacements, so that a client can send the same manifest twice."""

    def __init__(self) -> None:
        self._replacements: dict[
            tuple[str, Location, str], str
        ] = {}  # by UID, location and the timestamp as it was sent

    def translate(self, resource: Resource, obj: Object, old: Object | None, now: str, real_s: float) -> None:
        """Replaces the new timestamps of `obj` that show the real time. It mutates only the top level of `obj`.

        Args:
            resource: The resource, whose `client_timestamps` name the fields.
            obj: The object that a client writes.
            old: The stored object, or None for a create.
            now: The cluster's time of the write.
            real_s: The real time of the write, in seconds since the epoch.
        """
        uid = (old or obj)["metadata"].get("uid", "")
        paths = [field.split(".") for field in resource.client_timestamps]
        stored = {found for path in paths for found in _find(old, path, ())}

        def choose(location: Location, sent: str) -> str:
            # A client that reads, changes and writes an object sends its old timestamps back.
            if (location, sent) in stored:
                return sent

            # A client that applies its manifest again sends a timestamp that was replaced before.
            replacement = self._replacements.get((uid, location, sent))
            if replacement is not None and (location, replacement) in stored:
                return replacement

            if not _is_near(sent, real_s):
                return sent
            make_room(self._replacements, MAX_REMEMBERED)
            self._replacements[uid, location, sent] = now
            return now

        for path in paths:
            obj.update(_replace(obj, path, (), choose))


def _is_near(timestamp: str, real_s: float) -> bool:
    try:
        return abs(parse_time(timestamp) - real_s) <= MAX_DISTANCE_S
    except ValueError:
        return False  # such as the empty string


def _list_children(value: Any, step: str) -> list[tuple[Any, object]]:
    """Returns the index or key of each child that one step of a path selects, with its key in a Location."""
    if isinstance(value, list) and step == EACH:
        return [(index, _identify(item)) for index, item in enumerate(value) if isinstance(item, dict)]
    if isinstance(value, dict):
        return [(key, key) for key in value if step in (EACH, key)]
    return []


def _identify(item: Object) -> tuple[str, ...]:
    return tuple(str(item.get(field) or "") for field in _IDENTIFYING_FIELDS)


def _find(value: Any, path: list[str], location: Location) -> Iterator[tuple[Location, str]]:
    """Yields the timestamps at a path, with their locations."""
    if not path:
        if isinstance(value, str):
            yield location, value
        return
    for index, key in _list_children(value, path[0]):
        yield from _find(value[index], path[1:], (*location, key))


def _replace(value: Any, path: list[str], location: Location, choose: Callable[[Location, str], str]) -> Any:
    """Returns `value` with the chosen timestamps at a path. It copies what it changes, which the cache may share."""
    if not path:
        return choose(location, value) if isinstance(value, str) else value
    result = value
    for index, key in _list_children(value, path[0]):
        child = _replace(value[index], path[1:], (*location, key), choose)
        if child is not value[index]:
            if result is value:
                result = value.copy()
            result[index] = child
    return result
