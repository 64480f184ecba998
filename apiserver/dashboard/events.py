"""The dashboard's event stream. Each message is a JSON object with some of these fields:

    objects   the initial view model, by key; it replaces the client's previous state
    changes   the changes since then, oldest first:
                time       such as "17:04:05". The server formats all times of the page, so they have one time zone
                revision   the store revision, which identifies the change after a reconnect
                objects    the updated view model items, by key; null for a removed item
                actor, verb, object, detail, key, path
                           the activity line (activity.py), the key of its object, and the change's path through
                           the components (components.py); absent for uninteresting changes
                store      the members and the stopped components after an incident (incidents.py)
    problems  why objects are not ready, and the warnings (problems.py)
    problemsByNamespace  the same list for each namespace
    others    short items for the objects that are not watched, such as ConfigMaps, by key (unwatched.py)
    unsearched  the kinds that are missing from `others`, because they could not be listed
    scope     the only namespace that the dashboard shows; "" if it shows all
    timeZone  the name of the time zone, such as "CET"
    rejected  the kinds that this user may not read
    store     the response of GET /kvcluster/members (control.py); {} if the cluster has no such endpoint
    outage    why the objects may be stale (liveness.py); "" if they are live

A message is sent at least every HEARTBEAT_S seconds, so that the browser can detect a dead connection.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncGenerator, AsyncIterator, Iterable
from contextlib import AsyncExitStack, closing
from datetime import UTC, datetime
from typing import Any

from apiserver.client import Client, is_mirror, key_of
from apiserver.dashboard.components import find_path
from apiserver.dashboard.incidents import Incidents
from apiserver.dashboard.liveness import Liveness
from apiserver.dashboard.problems import find_crash_problems, summarize_by_namespace, summarize_problems
from apiserver.dashboard.starting import find_end_of_start
from apiserver.dashboard.states import read_circumstances
from apiserver.dashboard.unwatched import UnwatchedObjects
from apiserver.dashboard.view_model import WATCHED, ViewModel
from apiserver.diagnosis.activity import describe_change
from apiserver.diagnosis.changes import Changes, ObjectChange
from apiserver.diagnosis.crash_logs import BackgroundCrashLogs
from apiserver.diagnosis.health import Health
from apiserver.errors import ServerUnreachableError, StatusError
from apiserver.objects.meta import format_local_time
from apiserver.objects.semantics.services import service_key_of
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.timing import unpatched

HEARTBEAT_S = 1.0
"""Each heartbeat polls the cluster's health. So this is both the delay until an outage shows, and the rate of that load."""
IDLE_FACTOR = 10
"""A rate limit: diagnosing unready objects may take at most 1/IDLE_FACTOR of the time.

In a large cluster, the list of problems is therefore updated less often.
"""

Message = dict[str, Any]


async def stream_events(client: Client, namespace: str | None = None) -> AsyncGenerator[Message]:
    """Yields the messages for a namespace, or for all if it is None. Raises StatusError if nothing is readable."""
    failures: list[Exception] = []
    tasks = Tasks(failures.append, expected=(StatusError, ServerUnreachableError))
    async with AsyncExitStack() as stack:
        changes = Changes(client, WATCHED, namespace)
        liveness = Liveness(client, changes)
        reading = tasks.start(stack.enter_async_context(changes), "dashboard lists")
        try:
            while not (await asyncio.wait({reading}, timeout=HEARTBEAT_S))[0]:
                yield await liveness.poll()  # a large cluster is loading, or the store has no quorum
        finally:
            await tasks.stop()
        reading.result()
        model = ViewModel(changes.present, changes.past, unpatched.time())
        first = {
            "objects": dict(model.items),
            "rejected": [kind for kind, error in changes.rejected.items() if error.code == 403],
            "scope": namespace or "",
            "timeZone": datetime.fromtimestamp(unpatched.time(), UTC).astimezone().tzname(),
        }
        yield {**first, "changes": _apply_changes(model, changes.past)}
        batches = aiter(changes)
        batch = tasks.start(_read_batch(batches), "dashboard changes")
        next_heartbeat_s = next_diagnosis_s = 0.0
        has_changed = True
        next_problem_s = math.inf  # when the next starting object becomes a problem, on the cluster's clock
        revision = max((change.revision for change in changes.past), default=0)
        incidents = Incidents()
        sent_index: Message = {}
        logs = stack.enter_context(closing(BackgroundCrashLogs(client)))
        unwatched = UnwatchedObjects(client, namespace, model.objects)
        tasks.start(unwatched.run(), "dashboard polling")
        try:
            while not failures:
                message: Message = {}
                await asyncio.wait({batch}, timeout=max(next_heartbeat_s - unpatched.monotonic(), 0.0))
                if batch.done():
                    message["changes"] = _apply_changes(model, batch.result())
                    revision = max([revision, *(change.revision for change in batch.result())])
                    batch = tasks.start(_read_batch(batches), "dashboard changes")
                    has_changed = True
                started_s = unpatched.monotonic()
                if started_s >= next_heartbeat_s:
                    was_down = liveness.health.store.get("down")
                    message |= await liveness.poll()
                    health = liveness.health
                    has_changed |= health.store.get("down") != was_down
                    if health.outage:
                        unwatched.note_outage()
                    if health.has_responded and (health.store or not health.outage):
                        observed = _observe(model, incidents, message["store"], revision)
                        if observed:
                            message["changes"] = [*message.get("changes", ()), *observed]
                        has_changed |= bool(observed) or model.circumstances.now_s >= next_problem_s
                    next_heartbeat_s = unpatched.monotonic() + HEARTBEAT_S
                if (has_changed or logs.has_new_lines or unwatched.has_changed) and started_s >= next_diagnosis_s:
                    problems, next_problem_s = _find_problems(model, unwatched, logs, liveness.health)
                    message |= problems
                    has_changed = False
                    next_diagnosis_s = started_s + max(HEARTBEAT_S, IDLE_FACTOR * (unpatched.monotonic() - started_s))
                if unwatched.search_index is not sent_index:
                    if unwatched.search_index != sent_index:
                        message |= unwatched.search_index
                    sent_index = unwatched.search_index
                if message not in ({}, {"changes": []}):
                    yield message
            raise failures[0]
        finally:
            await tasks.stop()


async def _read_batch(batches: AsyncIterator[Iterable[ObjectChange]]) -> Iterable[ObjectChange]:
    return await anext(batches)


def _apply_changes(model: ViewModel, changes: Iterable[ObjectChange]) -> list[Message]:
    """Applies changes to the view model, and returns messages for those with a visible effect."""
    messages: list[Message] = []
    for change in changes:
        objects = model.apply(change)
        line = {} if change.kind == "Event" or is_mirror(change.object) else _describe(change)
        if objects or line:
            time = format_local_time(change.time_s)[11:19]
            messages.append({"time": time, "revision": change.revision, "objects": objects, **line})
    return messages


def _observe(model: ViewModel, incidents: Incidents, store: Message, revision: int) -> list[Message]:
    """Applies a report of the store to the view model, and returns messages like `_apply_changes`."""
    objects = model.observe(read_circumstances(store, unpatched.time()))
    time = format_local_time(model.circumstances.now_s)[11:19]
    lines = incidents.find(store) or ([{}] if objects else [])
    return [
        {"time": time, "revision": revision, "objects": objects if line is lines[0] else {}, **line} for line in lines
    ]


def _describe(change: ObjectChange) -> Message:
    activity = describe_change(change)
    if activity is None:
        return {}
    is_slice = change.kind == "EndpointSlice"  # the activity line names the slice's Service
    key = f"Service/{service_key_of(change.object)}" if is_slice else f"{change.kind}/{key_of(change.object)}"
    return {**activity._asdict(), "actor": activity.actor_label, "key": key, "path": find_path(activity, change)}


def _find_problems(
    model: ViewModel, unwatched: UnwatchedObjects, logs: BackgroundCrashLogs, health: Health
) -> tuple[Message, float]:
    """Returns the fields about problems, and the time at which the next starting object becomes a problem."""
    diagnosis, now_s = unwatched.diagnose(), model.circumstances.now_s
    timed = [(find_end_of_start(problem, model.objects), problem) for problem in diagnosis.problems]
    problems = [problem for due_s, problem in timed if due_s <= now_s]
    problems = logs.annotate([*problems, *find_crash_problems(model, problems)])
    down = health.store.get("down", [])
    mirrors = {f"pod/etcd-{line.partition(' ')[0]} -n kube-system" for line in down}  # a member has a row of its own
    problems = [problem for problem in problems if problem.name not in mirrors]
    fields = {
        "problems": summarize_problems(problems, diagnosis.unlisted, down),
        "problemsByNamespace": summarize_by_namespace(problems, diagnosis.unlisted, down),
    }
    return fields, min((due_s for due_s, _ in timed if due_s > now_s), default=math.inf)
