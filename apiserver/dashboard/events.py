"""Tells the page what happens in a cluster, as JSON objects. Each has some of these fields:

    objects   what the picture shows at the beginning, by key; what the page knew before is over
    changes   what has happened since then, the oldest first:
                time       seconds since the epoch
                objects    what is new in the picture, by key; null: no longer there
                actor, verb, object, detail, key, path
                           the line about it (activity.py), the key of its object, and the way of the change through the picture
                           (components.py); missing if there is nothing to tell
    unready   what stands in the way of objects: [{key, text}]
    rejected   the kinds that this user may not see
    store     the answer of GET /kvcluster/members (control.py); {} if the cluster is another one
    isSilent  whether the API server does not answer

There is one at least every BEAT_S seconds, so that the page notices when nobody tells it any more.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Iterable
from contextlib import AsyncExitStack
from typing import Any

from apiserver.client import Client, is_mirror, key_of
from apiserver.dashboard.components import find_path
from apiserver.dashboard.view_model import WATCHED, Scene, service_of
from apiserver.diagnosis.activity import describe_change
from apiserver.diagnosis.changes import Changes, ObjectChange
from apiserver.diagnosis.progress import Progress
from apiserver.errors import ServerUnreachableError, StatusError

BEAT_S = 1.0
ANSWER_S = 2.0
"""After this time without an answer, the API server is called silent."""
PAUSES = 10
"""Looking for reasons takes at most one part in so many of the time."""
MAX_UNREADY = 20

Message = dict[str, Any]


async def tell_story(client: Client, namespace: str | None = None) -> AsyncGenerator[Message, None]:
    """namespace: None for all. Raises StatusError if the user may see nothing."""
    async with AsyncExitStack() as stack:
        reading = asyncio.ensure_future(stack.enter_async_context(Changes(client, WATCHED, namespace)))
        try:
            while not (await asyncio.wait({reading}, timeout=BEAT_S))[0]:
                yield {}  # a large cluster takes longer
        finally:
            reading.cancel()
            await asyncio.wait({reading})
        changes = reading.result()
        scene = Scene(changes.present, changes.past)
        first = {"objects": dict(scene.items), "rejected": [*changes.rejected]}
        yield {**first, "changes": _tell(scene, changes.past)}
        batches = aiter(changes)
        batch = asyncio.ensure_future(anext(batches))
        next_beat_s = next_look_s = 0.0
        has_changed = True
        try:
            while True:
                message: Message = {}
                await asyncio.wait({batch}, timeout=max(next_beat_s - time.monotonic(), 0.0))
                if batch.done():
                    message["changes"] = _tell(scene, batch.result())
                    batch = asyncio.ensure_future(anext(batches))
                    has_changed = True
                began_s = time.monotonic()
                if began_s >= next_beat_s:
                    message |= await _look_at_store(client)
                    next_beat_s = time.monotonic() + BEAT_S
                if has_changed and began_s >= next_look_s:
                    message["unready"] = _find_unready(scene)
                    has_changed = False
                    next_look_s = began_s + max(BEAT_S, PAUSES * (time.monotonic() - began_s))
                if message not in ({}, {"changes": []}):
                    yield message
        finally:
            batch.cancel()


def _tell(scene: Scene, changes: Iterable[ObjectChange]) -> list[Message]:
    """Goes these changes on. Leaves out those of which nobody can see anything."""
    found: list[Message] = []
    for change in changes:
        objects = scene.apply(change)
        line = {} if change.kind == "Event" or is_mirror(change.object) else _describe(change)
        if objects or line:
            found.append({"time": change.time_s, "objects": objects, **line})
    return found


def _describe(change: ObjectChange) -> Message:
    activity = describe_change(change)
    if activity is None:
        return {}
    is_slice = change.kind == "EndpointSlice"  # the line is about its Service
    key = f"Service/{service_of(change.object)}" if is_slice else f"{change.kind}/{key_of(change.object)}"
    return {**activity._asdict(), "actor": activity.who, "key": key, "path": find_path(activity, change)}


async def _look_at_store(client: Client) -> Message:
    try:
        async with asyncio.timeout(ANSWER_S):
            return {"store": await client.raw("/kvcluster/members"), "isSilent": False}
    except StatusError as error:
        return {"store": {}, "isSilent": error.code >= 500}
    except (TimeoutError, ServerUnreachableError):
        return {"isSilent": True}


def _find_unready(scene: Scene) -> list[Message]:
    """Those of which something is wrong."""
    unready = Progress({kind: objects.values() for kind, objects in scene.objects.items()}).find_unready()
    return [
        {"key": f"{each.kind}/{key_of(each.object)}", "text": str(each)}
        for each in unready
        if not each.obstacle.is_working
    ][:MAX_UNREADY]
