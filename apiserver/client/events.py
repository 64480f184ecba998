"""The event recorder: writes core/v1 Events in the background, with aggregation and rate limiting.

`EventRecorder.event` never blocks or fails. It queues up to MAX_QUEUED events and drops further ones with a warning. A
duplicate (the same message about the same object) increments the `count` of the queued Event, or of the stored one
while it is in the recorder's cache. Similar events are aggregated, and a spam filter limits the events per object. While
the server is unreachable, writes are retried every RETRY_S. Upstream: client-go tools/record.
"""

from __future__ import annotations

import asyncio
import logging
import uuid
from collections import OrderedDict
from dataclasses import dataclass

from apiserver.client.client import Client, Object
from apiserver.errors import ORDINARY_ERRORS, ServerUnreachableError, StatusError
from apiserver.objects import api
from apiserver.objects.meta import AnyObject, check_dns1123_subdomain, format_micro_time, format_time
from kvcluster.support.concurrency.failed_checks import report_bug
from kvcluster.support.concurrency.tasks import Tasks, finish_all
from kvcluster.support.timing.timers import LoopClock, TimerClock

log = logging.getLogger(__name__)

MAX_QUEUED = 10_000
"""Ten times client-go's maxQueuedEvents, so that the events of 10,000 pods that start together fit."""
MAX_CONCURRENT_WRITES = 64
"""Matches the scheduler's concurrent binds. With a lower limit, the scheduler's events pile up and are dropped."""
MAX_MESSAGE = 1024
"""The API's limit on the note of an Event (NoteLengthLimit). Longer messages are truncated."""
ATTEMPTS = 12
"""client-go's maxTriesPerEvent. An Event is dropped after an outage of two minutes."""
RETRY_S = 10.0
"""client-go's defaultSleepDuration."""


@dataclass(slots=True)
class _Queued:
    """An Event that is not written yet, with its count and its first and last times in seconds since the epoch."""

    event: Object
    first_s: float
    last_s: float
    count: int = 1


def _identify(obj: AnyObject) -> tuple[str, str, str, str]:
    metadata = obj["metadata"]
    return obj.get("kind", ""), metadata.get("namespace", ""), metadata["name"], metadata.get("uid", "")


class EventRecorder:
    """Writes Events in the background. Use it to report what a controller does, for `kubectl describe`.

    Args:
        client: Sends the requests.
        component: The reporting component, shown in the From column of `kubectl describe`.
        clock: Supplies timestamps and retry timers. Defaults to the system clock.
        instance: The reporting instance. If set, Events have the newer form, with `eventTime` and `series` instead of
            `count`, two timestamps and `source`. Upstream's scheduler writes the newer form, and its controllers the
            older one.

    Example:

        recorder = EventRecorder(client, component="backup-controller")
        recorder.event(await client.get("nodes", "node-0"), "Normal", "BackedUp", "The backup completed.")
        await recorder.flushed()
    """

    def __init__(self, client: Client, *, component: str, clock: TimerClock | None = None, instance: str = "") -> None:
        self._client = client
        self._component = component
        self._instance = instance
        self._clock: TimerClock = clock if clock is not None else LoopClock()
        self._queue: OrderedDict[Key, _Queued] = OrderedDict()
        self._aggregator = EventAggregator()
        self._spam = SpamFilter()
        self._cache: OrderedDict[Key, tuple[str, int]] = OrderedDict()  # the name and count of each written Event
        queue = self._queue  # the handler must not refer to the recorder, which would be a reference cycle
        self._tasks = Tasks(on_failure=lambda error: queue.clear())  # the next event starts a new writer
        self._writer: asyncio.Task[None] | None = None
        self._sequence = 0
        self._dropping = False

    def event(
        self,
        obj: AnyObject,
        type: str,
        reason: str,
        message: str,
        *,
        action: str = "",
        field_path: str = "",
        related: AnyObject | None = None,
    ) -> None:
        """Queues an Event. It never blocks, and drops the Event if the queue is full.

        Args:
            obj: The involved object.
            type: "Normal" or "Warning".
            reason: A machine-readable reason in CamelCase.
            message: A human-readable description. It is truncated to 1024 characters.
            action: The action that was taken or that failed. The server requires it if the recorder has an `instance`.
            field_path: The involved field, such as "spec.containers{web}".
            related: A second object, such as the pod for which the involved pod is preempted.
        """
        if len(self._queue) >= MAX_QUEUED:
            if not self._dropping:
                log.warning(
                    "%s: %d events are waiting to be written; new ones are dropped", self._component, MAX_QUEUED
                )
            self._dropping = True
            return
        self._dropping = self._dropping and len(self._queue) > MAX_QUEUED // 2
        involved, now_s = _identify(obj), self._clock.monotonic_s()
        dedup_key = message = message[:MAX_MESSAGE]
        if not self._instance:
            dedup_key, message = self._aggregator.combine((*involved, type, reason), message, now_s)
            message = message[:MAX_MESSAGE]
        if not self._spam.try_take((*involved, type), now_s):
            return
        key = (*involved, field_path, type, reason, dedup_key)
        queued = self._queue.get(key)
        if queued is not None:
            queued.event["message"] = message
            queued.last_s = self._clock.now_s()
            queued.count += 1
            return
        built = self._build(obj, type, reason, message, action, field_path)
        if related is not None:
            built["related"] = reference_to(related)
        self._queue[key] = _Queued(built, self._clock.now_s(), self._clock.now_s())
        if self._writer is None or self._writer.done():
            self._writer = self._tasks.start(self._write(), f"events of {self._component}")

    def find_muted_until_s(self, obj: AnyObject) -> float:
        """Returns the monotonic time until which warnings about an object are dropped as spam. It may be in the past."""
        return self._spam.find_next_token_s((*_identify(obj), "Warning"), self._clock.monotonic_s())

    def build_first(self, obj: AnyObject, type: str, reason: str, message: str) -> Object:
        """Returns the Event that `event` would write for a first occurrence now, without writing it."""
        now_s = self._clock.now_s()
        return self._complete(_Queued(self._build(obj, type, reason, message, "", ""), now_s, now_s))

    def _complete(self, queued: _Queued) -> Object:
        return (
            queued.event
            | self._first_occurrence_fields(queued.first_s)
            | self._recurrence_fields(queued.count, queued.last_s)
        )

    async def flushed(self) -> None:
        """Waits until all queued events have been written or dropped."""
        while self._tasks:
            await self._tasks.wait()

    async def close(self) -> None:
        """Drops events that are not written yet."""
        self._queue.clear()
        await self._tasks.stop()
        self._writer = None

    def _new_name(self, involved: str) -> str:
        """Returns an Event name as client-go does: the object's name and the time in hexadecimal.

        A sequence number supplies the nanoseconds. If the result is too long or has a character such as ":", the name is
        a UUID. It is derived from that result, so that a run on a virtual clock is reproducible.
        """
        self._sequence += 1
        name = f"{involved}.{int(self._clock.now_s() * 1e6) * 1000 + self._sequence % 1000:x}"
        if check_dns1123_subdomain(name):
            return str(uuid.uuid5(uuid.NAMESPACE_DNS, name))
        return name

    def _build(self, obj: AnyObject, type: str, reason: str, message: str, action: str, field_path: str) -> Object:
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

    def _recurrence_fields(self, count: int, last_s: float) -> Object:
        """Returns the fields that change when the event recurs."""
        if not self._instance:
            return {"count": count, "lastTimestamp": format_time(last_s)}
        return {"series": {"count": count, "lastObservedTime": format_micro_time(last_s)}} if count > 1 else {}

    def _first_occurrence_fields(self, first_s: float) -> Object:
        if self._instance:
            return {"eventTime": format_micro_time(first_s)}
        return {"firstTimestamp": format_time(first_s), "source": {"component": self._component}}

    async def _write(self) -> None:
        while self._queue:
            await finish_all(*(self._try_write(*queued) for queued in self._next_events()))

    def _next_events(self) -> list[tuple[Key, _Queued]]:
        """Takes a batch of events about distinct objects, so that the events of one object are stored in order."""
        taken: dict[Key, tuple[Key, _Queued]] = {}
        while self._queue and len(taken) < MAX_CONCURRENT_WRITES:
            key = next(iter(self._queue))
            involved = key[:4]
            if involved in taken:
                break
            taken[involved] = key, self._queue.pop(key)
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
                    # While a virtual clock is stopped, two recorders generate the same names.
                    event["metadata"]["name"] = self._new_name(event["involvedObject"]["name"])
                    continue
                level = logging.WARNING if _is_callers_mistake(error) else logging.DEBUG
                log.log(level, "event %s %s: %s", event["reason"], event["message"], error)
            except ORDINARY_ERRORS as error:
                log.warning("event %s %s: %s", event["reason"], event["message"], error)
            except Exception as error:
                report_bug(f"events of {self._component}", error)
            return

    async def _write_one(self, key: Key, queued: _Queued) -> None:
        event, cached = queued.event, self._cache.get(key)
        if cached is not None:
            name, count = cached[0], cached[1] + queued.count
            patch = {**self._recurrence_fields(count, queued.last_s), "message": event["message"]}
            try:
                await self._client.patch("events", name, patch, event["metadata"]["namespace"], patch_type="strategic")
            except StatusError as error:
                if error.reason != "NotFound":
                    raise
            else:
                lru_put(self._cache, key, (name, count))
                return
        await self._client.create("events", self._complete(queued))
        lru_put(self._cache, key, (event["metadata"]["name"], queued.count))


def _is_callers_mistake(error: StatusError) -> bool:
    """Returns whether an Event is invalid or not permitted. It is normal that a terminating namespace accepts none."""
    causes = (error.details or {}).get("causes") or ()
    if any(cause.get("reason") == "NamespaceTerminating" for cause in causes):
        return False
    return error.code in (400, 403, 422)


def reference_to(obj: AnyObject) -> api.ObjectReference:
    """Returns the ObjectReference of an object."""
    metadata = obj["metadata"]
    reference: api.ObjectReference = {
        "apiVersion": obj.get("apiVersion", ""),
        "kind": obj.get("kind", ""),
        "name": metadata["name"],
        "namespace": metadata.get("namespace", ""),
        "uid": metadata.get("uid", ""),
        "resourceVersion": metadata.get("resourceVersion", ""),
    }
    if not reference["apiVersion"]:
        del reference["apiVersion"]
    if not reference["namespace"]:
        del reference["namespace"]
    if not reference["resourceVersion"]:
        del reference["resourceVersion"]
    return reference


# Aggregation and rate limiting -----------------------------------------------------------------------------------------

PREFIX = "(combined from similar events): "
AGGREGATE_MAX_EVENTS = 10
"""client-go's defaultAggregateMaxEvents."""
AGGREGATE_INTERVAL_S = 600.0
"""client-go's defaultAggregateIntervalInSeconds."""
BURST = 25
"""client-go's defaultSpamBurst. Further events of that type about the object are dropped."""
REFILL_S = 300.0
"""The inverse of client-go's defaultSpamQPS."""
MAX_CACHED = 4096
"""The capacity of each LRU cache.

It is client-go's maxLruCacheEntries. The duplicate of an evicted entry becomes a new Event.
"""

Key = tuple[str, ...]


class EventAggregator:
    """Aggregates similar events about an object.

    Once there are AGGREGATE_MAX_EVENTS distinct messages with one reason, further events are combined into one Event,
    whose message is PREFIX followed by the latest message.
    """

    def __init__(self) -> None:
        # the distinct messages, and the time of the last one
        self._cache: OrderedDict[Key, tuple[set[str], float]] = OrderedDict()

    def combine(self, key: Key, message: str, now_s: float) -> tuple[str, str]:
        """Returns the Event's deduplication key and its message. `key` is the object, type and reason."""
        messages, last_s = self._cache.get(key, (set(), now_s))
        if now_s - last_s > AGGREGATE_INTERVAL_S:
            messages = set()
        lru_put(self._cache, key, (messages, now_s))
        if len(messages) < AGGREGATE_MAX_EVENTS - 1 or message in messages:
            messages.add(message)
            return message, message
        return PREFIX, PREFIX + message


class SpamFilter:
    """A token bucket for each object and event type: BURST events, and then one every REFILL_S.

    So normal events never suppress a warning, as in kube-controller-manager 1.34.3.
    """

    def __init__(self) -> None:
        self._cache: OrderedDict[Key, tuple[float, float]] = OrderedDict()

    def try_take(self, key: Key, now_s: float) -> bool:
        bucket = tokens, then_s = self._cache.get(key, (float(BURST), now_s))
        tokens = min(tokens + (now_s - then_s) / REFILL_S, float(BURST))
        allowed = tokens >= 1.0
        # A rejection leaves the bucket as it is, so that the number of rejections does not affect the rounding.
        lru_put(self._cache, key, (tokens - 1.0, now_s) if allowed else bucket)
        return allowed

    def find_next_token_s(self, key: Key, now_s: float) -> float:
        """Returns the time from which `try_take` succeeds. It may be in the past."""
        tokens, then_s = self._cache.get(key, (float(BURST), now_s))
        return then_s + (1.0 - tokens) * REFILL_S


def lru_put[V](cached: OrderedDict[Key, V], key: Key, value: V) -> None:
    """Sets an entry of an LRU cache. Above MAX_CACHED entries, the least recently set one is evicted."""
    cached[key] = value
    cached.move_to_end(key)
    if len(cached) > MAX_CACHED:
        cached.popitem(last=False)
