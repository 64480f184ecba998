"""The event recorder: writes core/v1 Events in the background, with aggregation and rate limiting.

`EventRecorder.event` never blocks or fails. It queues up to MAX_QUEUED events and drops further ones with a warning. A
duplicate (the same message about the same object) increments the `count` of the queued Event, or of the stored one
while the recorder remembers it. Similar events are aggregated, and a spam filter limits the events per object. While
the server is unreachable, writes are retried every RETRY_S. Upstream: client-go tools/record.
"""

from __future__ import annotations

import asyncio
import logging
from collections import OrderedDict
from dataclasses import dataclass
from typing import TypeVar

from apiserver.client.client import Client, Object
from apiserver.client.timing import LoopClock, TimerClock
from apiserver.errors import ServerUnreachableError, StatusError
from apiserver.objects.meta import format_micro_time, format_time

log = logging.getLogger(__name__)

MAX_QUEUED = 10_000
MAX_CONCURRENT_WRITES = 64
"""Matches the scheduler's concurrent binds. With fewer writes, its events fall behind and are eventually dropped."""
MAX_MESSAGE = 1024
ATTEMPTS = 12
RETRY_S = 10.0


@dataclass(slots=True)
class _Queued:
    """An event that is not written yet: how often it happened, and when, in seconds since the epoch."""

    event: Object
    first_s: float
    last_s: float
    count: int = 1


class EventRecorder:
    """Writes Events in the background.

    Args:
        client: Sends the requests.
        component: The reporting component, shown in the From column of `kubectl describe`.
        clock: Supplies timestamps and retry timers. Defaults to the system clock.
        instance: The reporting instance. If set, Events have the newer form, with `eventTime` and `series` instead of
            `count`, two timestamps and `source`. Upstream's scheduler writes the newer form, and its controllers the
            older one.
    """

    def __init__(self, client: Client, *, component: str, clock: TimerClock | None = None, instance: str = "") -> None:
        self._client = client
        self._component = component
        self._instance = instance
        self._clock: TimerClock = clock if clock is not None else LoopClock()
        self._queue: OrderedDict[Key, _Queued] = OrderedDict()
        self._aggregator = EventAggregator()
        self._spam = SpamFilter()
        self._known: OrderedDict[Key, tuple[str, int]] = OrderedDict()  # name and count
        self._writer: asyncio.Task[None] | None = None
        self._sequence = 0
        self._dropping = False

    def event(
        self, obj: Object, type: str, reason: str, message: str, *, action: str = "", field_path: str = ""
    ) -> None:
        """Queues an Event. It never blocks, and drops the Event if the queue is full.

        Args:
            obj: The involved object.
            type: "Normal" or "Warning".
            reason: A machine-readable reason in CamelCase.
            message: A human-readable description. It is truncated to 1024 characters.
            action: The action that was taken or that failed.
            field_path: The involved field, such as "spec.containers{web}".
        """
        if len(self._queue) >= MAX_QUEUED:
            if not self._dropping:
                log.warning(
                    "%s: %d events are waiting to be written; new ones are dropped", self._component, MAX_QUEUED
                )
            self._dropping = True
            return
        self._dropping = self._dropping and len(self._queue) > MAX_QUEUED // 2
        metadata, now_s = obj["metadata"], self._clock.monotonic_s()
        about = (obj.get("kind", ""), metadata.get("namespace", ""), metadata["name"], metadata.get("uid", ""))
        known_by = message = message[:MAX_MESSAGE]
        if not self._instance:
            known_by, message = self._aggregator.combine((*about, type, reason), message, now_s)
            message = message[:MAX_MESSAGE]
        if not self._spam.try_take(about, now_s):
            return
        key = (*about, field_path, type, reason, known_by)
        queued = self._queue.get(key)
        if queued is not None:
            queued.event["message"] = message
            queued.last_s = self._clock.now_s()
            queued.count += 1
            return
        built = self._build(obj, type, reason, message, action, field_path)
        self._queue[key] = _Queued(built, self._clock.now_s(), self._clock.now_s())
        if self._writer is None:
            self._writer = asyncio.get_running_loop().create_task(self._write(), name=f"events of {self._component}")

    async def flushed(self) -> None:
        """Returns when all queued events have been written or given up."""
        while self._writer is not None:
            await asyncio.wait([self._writer])

    async def close(self) -> None:
        """Drops events that are not written yet."""
        self._queue.clear()
        if self._writer is not None:
            self._writer.cancel()
            await asyncio.wait([self._writer])

    def _new_name(self, about: str) -> str:
        """As in client-go: the object's name and a hexadecimal time, here with a sequence for the nanoseconds."""
        self._sequence += 1
        prefix = about[:220].rstrip("-.")  # "-." and ".." are not allowed
        return f"{prefix}.{int(self._clock.now_s() * 1e6) * 1000 + self._sequence % 1000:x}"

    def _build(self, obj: Object, type: str, reason: str, message: str, action: str, field_path: str) -> Object:
        metadata = obj["metadata"]
        return {
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"name": self._new_name(metadata["name"]), "namespace": metadata.get("namespace") or "default"},
            "involvedObject": reference_to(obj) | ({"fieldPath": field_path} if field_path else {}),
            "reason": reason,
            "message": message,
            "type": type,
            "action": action,
            "reportingComponent": self._component,
            "reportingInstance": self._instance,
        }

    def _times(self, count: int, last_s: float) -> Object:
        """The fields that change when the event happens again."""
        if not self._instance:
            return {"count": count, "lastTimestamp": format_time(last_s)}
        return {"series": {"count": count, "lastObservedTime": format_micro_time(last_s)}} if count > 1 else {}

    def _first(self, first_s: float) -> Object:
        if self._instance:
            return {"eventTime": format_micro_time(first_s)}
        return {"firstTimestamp": format_time(first_s), "source": {"component": self._component}}

    async def _write(self) -> None:
        try:
            while self._queue:
                await asyncio.gather(*(self._try_write(*each) for each in self._next_events()))
        finally:
            self._writer = None

    def _next_events(self) -> list[tuple[Key, _Queued]]:
        """Takes a batch of events about distinct objects, so that the events of one object are stored in order."""
        taken: dict[Key, tuple[Key, _Queued]] = {}
        while self._queue and len(taken) < MAX_CONCURRENT_WRITES:
            key = next(iter(self._queue))
            about = key[:4]
            if about in taken:
                break
            taken[about] = key, self._queue.pop(key)
        return list(taken.values())

    async def _try_write(self, key: Key, queued: _Queued) -> None:
        event, may_be_written = queued.event, False
        for _ in range(ATTEMPTS):
            try:
                await self._write_one(key, queued)
            except ServerUnreachableError as error:
                log.debug("event %s %s: %s", event["reason"], event["message"], error)
                may_be_written = True
                await self._clock.routine.sleep(RETRY_S)
                continue
            except StatusError as error:
                if error.reason == "AlreadyExists" and not may_be_written:
                    # While a virtual clock stands still, another recorder generates the same names.
                    event["metadata"]["name"] = self._new_name(event["involvedObject"]["name"])
                    continue
                # For example, a namespace that is being deleted accepts no events.
                log.debug("event %s %s: %s", event["reason"], event["message"], error)
            except Exception:
                log.exception("event %s %s", event["reason"], event["message"])
            return

    async def _write_one(self, key: Key, queued: _Queued) -> None:
        event, known = queued.event, self._known.get(key)
        if known is not None:
            name, count = known[0], known[1] + queued.count
            patch = {**self._times(count, queued.last_s), "message": event["message"]}
            try:
                await self._client.patch("events", name, patch, event["metadata"]["namespace"], patch_type="strategic")
            except StatusError as error:
                if error.reason != "NotFound":
                    raise
            else:
                remember(self._known, key, (name, count))
                return
        await self._client.create(
            "events", event | self._first(queued.first_s) | self._times(queued.count, queued.last_s)
        )
        remember(self._known, key, (event["metadata"]["name"], queued.count))


def reference_to(obj: Object) -> Object:
    """The ObjectReference of an object."""
    metadata = obj["metadata"]
    reference = {
        "apiVersion": obj.get("apiVersion", ""),
        "kind": obj.get("kind", ""),
        "name": metadata["name"],
        "namespace": metadata.get("namespace", ""),
        "uid": metadata.get("uid", ""),
        "resourceVersion": metadata.get("resourceVersion", ""),
    }
    return {name: value for name, value in reference.items() if value or name in ("kind", "name", "uid")}


# Limits ----------------------------------------------------------------------------------------------------------------

PREFIX = "(combined from similar events): "
SIMILAR = 10
SIMILAR_S = 600.0
BURST = 25
REFILL_S = 300.0
MAX_KNOWN = 4096
"""Number of objects whose events are counted."""

Key = tuple[str, ...]
V = TypeVar("V")


class EventAggregator:
    """Aggregates similar events about an object.

    Once there are SIMILAR distinct messages with one reason, further ones become one Event: PREFIX and the latest
    message.
    """

    def __init__(self) -> None:
        self._known: OrderedDict[Key, tuple[set[str], float]] = OrderedDict()  # messages, and the time of the last one

    def combine(self, key: Key, message: str, now_s: float) -> tuple[str, str]:
        """Returns what identifies the Event, and its message. key: object, type and reason."""
        messages, last_s = self._known.get(key, (set(), now_s))
        if now_s - last_s > SIMILAR_S:
            messages = set()
        remember(self._known, key, (messages, now_s))
        if len(messages) < SIMILAR - 1 or message in messages:
            messages.add(message)
            return message, message
        return PREFIX, PREFIX + message


class SpamFilter:
    """A token bucket for each object: BURST events, and then one every REFILL_S."""

    def __init__(self) -> None:
        self._known: OrderedDict[Key, tuple[float, float]] = OrderedDict()

    def try_take(self, key: Key, now_s: float) -> bool:
        tokens, then_s = self._known.get(key, (float(BURST), now_s))
        tokens = min(tokens + (now_s - then_s) / REFILL_S, float(BURST))
        allowed = tokens >= 1.0
        remember(self._known, key, (tokens - 1.0 if allowed else tokens, now_s))
        return allowed


def remember(known: OrderedDict[Key, V], key: Key, value: V) -> None:
    """Sets an entry and makes it the newest one. Above MAX_KNOWN, the oldest one is dropped."""
    known[key] = value
    known.move_to_end(key)
    if len(known) > MAX_KNOWN:
        known.popitem(last=False)
