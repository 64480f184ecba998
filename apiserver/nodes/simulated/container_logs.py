r"""Logs of simulated containers: what the node has assumed, what the command writes, and the pod's annotations.

    web started                              only if the node does not know what the container writes
    simulated node: assuming that …          what the exit of the container rests on (Behavior.assumptions)
    hello                                    the output of `echo hello`, once the container has run that far

    nodes.kvcluster/logs: "one\ntwo"         for every container of the pod
    nodes.kvcluster/logs.NAME: "three"       for one container, appended to those lines

A test can append to an annotation while a client follows the log, and the client gets the new line. The time of a line is the
time at which it was written or added.

A log is built from the pod when it is first read, and updated from then on. At most MAX_LOGS logs of at most MAX_LINES lines
are kept; a dropped log is built again when it is read. callbacks.py serves the logs that test callbacks supply.
"""

from __future__ import annotations

import asyncio
from collections import Counter, OrderedDict, deque
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from math import inf
from typing import NamedTuple

from apiserver.client import Object, TimerClock
from apiserver.nodes.reports.assumptions import Outcome, build_assumption
from apiserver.nodes.reports.log_query import LogQuery, RejectedError, waiting_error
from apiserver.nodes.simulated.annotations import ASSUMING, FROM_NODE
from apiserver.nodes.simulated.behaviors import Behavior, explain_unknown_outcome
from apiserver.nodes.simulated.command_outcomes import COMMAND, NO_INPUTS, Inputs, predict_output
from apiserver.nodes.simulated.shell import MAX_COST, UNKNOWN, Budget, Output
from apiserver.objects.meta import format_micro_time, parse_time

LOGS = "nodes.kvcluster/logs"
MAX_ASSUMPTIONS = 5
"""The assumptions in that line, which a person should still read. Further ones are counted."""
CONTAINER_FIELDS = ("containers", "initContainers", "ephemeralContainers")
MAX_LINES = 10_000
"""The lines that are kept of one log; older ones are dropped, as by rotation.

A container that crashes forever must not fill the memory.
"""
MAX_LOGS = 1_000
"""The logs that are kept.

Only those that a client has read count; beyond it, the least recently read is closed and dropped.
"""


class LogLine(NamedTuple):
    time_s: float
    message: str
    end: str = "\n"  # "" after `echo -n`

    def encode(self, timestamps: bool) -> bytes:
        stamp = f"{format_micro_time(self.time_s).replace('Z', '000Z')} " if timestamps else ""
        return f"{stamp}{self.message}{self.end}".encode("utf-8", "replace")


class Log:
    """The log of one container, across restarts.

    Attributes:
        annotated: The annotation values that are already in the log.
        pending: The lines that the command has not written yet.
        run: The container's start time and restart count.
        total: The number of lines since the last start.
    """

    __slots__ = ("annotated", "changed", "is_closed", "lines", "pending", "previous", "run", "total")

    def __init__(self) -> None:
        self.run: tuple[str, int] | None = None
        self.annotated = ""
        self.is_closed = False
        self.total = 0
        self.lines: deque[LogLine] = deque(maxlen=MAX_LINES)
        self.pending: deque[LogLine] = deque()
        self.previous: deque[LogLine] | None = None
        self.changed = asyncio.Event()

    def append(self, line: LogLine) -> None:
        self.lines.append(line)
        self.total += 1

    def release(self, until_s: float) -> None:
        """Appends the pending lines up to this time."""
        while self.pending and self.pending[0].time_s <= until_s:
            self.append(self.pending.popleft())

    def wake(self) -> None:
        self.changed.set()
        self.changed = asyncio.Event()


class ContainerLogs:
    """The logs of all pods of a fleet. The two callbacks return the Behavior and the Inputs of each container by name."""

    def __init__(
        self,
        clock: TimerClock,
        find_behaviors: Callable[[Object], Mapping[str, Behavior]],
        find_inputs: Callable[[Object], Mapping[str, Inputs]] = lambda pod: {},
    ) -> None:
        self._find_inputs = find_inputs
        self._clock = clock
        self._find_behaviors = find_behaviors
        self._logs: OrderedDict[tuple[str, str], Log] = OrderedDict()

    def pod_changed(self, pod: Object) -> None:
        """Updates the pod's cached logs."""
        uid = pod["metadata"]["uid"]
        for name in _container_names(pod):
            log = self._logs.get((uid, name))
            if log is not None:
                self._update(log, pod, name, self._clock.now_s())

    def inputs_changed(self, pod: Object) -> None:
        """Replaces the lines that the pod's running containers have not written yet."""
        for name in _container_names(pod):
            log = self._logs.get((pod["metadata"]["uid"], name))
            running = ((_find_status(pod, name) or {}).get("state") or {}).get("running")
            if log is not None and running is not None:
                lines = Counter(self._lines_of_run(pod, name, running, MAX_COST))
                lines.subtract(log.lines)
                log.pending = deque(sorted(lines.elements(), key=lambda line: line.time_s))
                log.wake()

    def on_pod_deleted(self, pod: Object) -> None:
        """Closes the pod's logs, and finishes the requests that follow them."""
        for name in _container_names(pod):
            log = self._logs.pop((pod["metadata"]["uid"], name), None)
            if log is not None:
                log.is_closed = True
                log.wake()

    def open(self, pod: Object, container: str, query: LogQuery) -> AsyncIterator[bytes]:
        """Returns the log in chunks. Raises RejectedError at once if it cannot be read."""
        status = check_started(pod, container, previous=query.previous)
        waiting = (status.get("state") or {}).get("waiting")
        log = self._find(pod, container)
        log.release(self._clock.now_s())
        if query.previous:
            # If a container waits for its next start, its last run is both the current and the previous one.
            lines = log.lines if waiting is not None else log.previous or deque()
            return read_log(log, query._replace(follow=False), lines, self._clock)
        return read_log(log, query, log.lines, self._clock)

    def _find(self, pod: Object, container: str) -> Log:
        key = (pod["metadata"]["uid"], container)
        log = self._logs.get(key)
        if log is None:
            log = self._logs[key] = Log()
            self._update(log, pod, container, 0.0)
            while len(self._logs) > MAX_LOGS:
                _, oldest = self._logs.popitem(last=False)
                oldest.is_closed = True
                oldest.wake()
        self._logs.move_to_end(key)
        return log

    def _update(self, log: Log, pod: Object, container: str, now_s: float) -> None:
        status = _find_status(pod, container) or {}
        state, last_exit = status.get("state") or {}, (status.get("lastState") or {}).get("terminated")
        terminated = state.get("terminated") or (last_exit if "waiting" in state else None)
        current = state.get("running") or terminated
        if not current or not current.get("startedAt"):
            return
        started = current["startedAt"]
        run = (started, status.get("restartCount", 0))
        if run != log.run:
            if log.run is not None:
                if last_exit is not None:
                    log.release(_end_of(last_exit))
                log.previous = log.lines
                log.lines = deque(maxlen=MAX_LINES)
                log.annotated = ""
                log.total = 0
            elif last_exit is not None and last_exit is not terminated:
                log.previous = deque(self._lines_of_run(pod, container, last_exit, MAX_COST // 2), maxlen=MAX_LINES)
            log.run = run
            log.pending = deque(self._lines_of_run(pod, container, current, MAX_COST))
        if terminated is None:
            log.release(max(self._clock.now_s(), parse_time(started)))
        else:
            log.release(_end_of(terminated))
            log.pending.clear()
        annotated = _log_from_annotations(pod, container)
        if annotated != log.annotated:
            fresh = annotated.removeprefix(log.annotated) if annotated.startswith(log.annotated) else annotated
            for message in fresh.removeprefix("\n").split("\n"):
                log.append(LogLine(max(now_s, parse_time(started)), message))
            log.annotated = annotated
        log.is_closed = terminated is not None
        log.wake()

    def _lines_of_run(self, pod: Object, name: str, state: Object, max_cost: int) -> Iterator[LogLine]:
        """Yields the lines of one run of a container, whose `state` is that of `running` or `terminated`.

        The commands of the pod's containers share `max_cost` equally. But a command that is known to exit gets at least
        what its prediction has cost, so that its output is not cut off.
        """
        behaviors, started_s = self._find_behaviors(pod), parse_time(state["startedAt"])
        prediction = behaviors[name].predictions.get(COMMAND)
        if prediction is None or prediction.assumptions:
            yield LogLine(started_s, f"{name} started")
        if behaviors[name].assumed is Outcome.UNKNOWN:
            assumption = build_assumption(pod, find_container(pod, name), Outcome.UNKNOWN)
            yield LogLine(started_s, FROM_NODE + explain_unknown_outcome(assumption))
            # The predicted output is left out, because it may end with a line such as "all tests have passed".
            # A script that runs for a while before the budget is used up, such as a counter, never gets to its end.
            if prediction is None or not 0 < prediction.abandoned_s < inf:
                return
        if assumptions := behaviors[name].assumptions:
            yield LogLine(started_s, ASSUMING + _join(assumptions))
        if prediction is None:
            return
        budget_limit = max_cost // sum(COMMAND in behavior.predictions for behavior in behaviors.values())
        if prediction.end.after_s < inf:
            budget_limit = max(budget_limit, prediction.cost)
        inputs = self._find_inputs(pod).get(name, NO_INPUTS)
        outputs = predict_output(pod, find_container(pod, name), prediction, inputs, started_s, Budget(budget_limit))
        yield from _split_into_lines(outputs, started_s, _end_of(state))


def _split_into_lines(outputs: list[Output], started_s: float, end_s: float) -> Iterator[LogLine]:
    """Yields the lines that a command has written from `started_s` to `end_s`."""
    unfinished: list[str] = []  # the pieces of a line that has no newline yet
    time_s = started_s
    for output in outputs:
        if started_s + output.after_s > end_s:
            break
        time_s = started_s + output.after_s
        *line_ends, rest = output.text.replace(UNKNOWN, "<unknown>").split("\n")
        for line_end in line_ends:
            yield LogLine(time_s, "".join(unfinished) + line_end)
            unfinished = []
        if rest:
            unfinished.append(rest)
    if unfinished:
        yield LogLine(time_s, "".join(unfinished), end="")


def _end_of(state: Object) -> float:
    """Returns the latest time at which a run may have ended. A status has only whole seconds."""
    return parse_time(state["finishedAt"]) + 0.999 if state.get("finishedAt") else inf


def _join(assumptions: tuple[str, ...]) -> str:
    omitted = len(assumptions) - MAX_ASSUMPTIONS
    return "; ".join(assumptions[:MAX_ASSUMPTIONS]) + (f"; and {omitted} more" if omitted > 0 else "")


async def _wait_for_change(log: Log, clock: TimerClock) -> None:
    """Waits until the pod changes, or the command writes its next line."""
    timer = clock.routine.call_later(log.pending[0].time_s - clock.now_s(), log.wake) if log.pending else None
    try:
        await log.changed.wait()
    finally:
        if timer is not None:
            timer.cancel()
    log.release(clock.now_s())


async def read_log(log: Log, query: LogQuery, lines: deque[LogLine], clock: TimerClock) -> AsyncIterator[bytes]:
    """Yields the existing lines; with `follow`, also new ones until the container exits or limit_bytes are sent."""
    chosen = [line for line in lines if line.time_s >= query.since_s]
    if query.tail >= 0:
        chosen = chosen[len(chosen) - query.tail :] if query.tail < len(chosen) else chosen
    remaining = query.limit_bytes if query.limit_bytes >= 0 else None
    seen, source = log.total, log.lines
    while True:
        chunk = b"".join([line.encode(query.timestamps) for line in chosen])
        if remaining is not None:
            chunk = chunk[:remaining]
            remaining -= len(chunk)
        if chunk:
            yield chunk
        if not query.follow or remaining == 0:
            return
        while log.total == seen and log.lines is source and not log.is_closed:
            await _wait_for_change(log, clock)
        if log.lines is not source or log.total == seen:
            return  # the container has exited or restarted, which ends the request
        fresh = log.total - seen
        seen = log.total
        chosen = list(log.lines)[-fresh:]


def check_started(pod: Object, container: str, *, previous: bool) -> Object:
    """Returns the status of a container that has a log. Raises RejectedError."""
    status = _find_status(pod, container)
    if container not in _container_names(pod):
        raise RejectedError(404, f"container not found: {container}")
    waiting = ((status or {}).get("state") or {}).get("waiting")
    if status is None or (waiting is not None and not previous and not (status.get("lastState") or {})):
        raise waiting_error(pod["metadata"]["name"], container, (waiting or {}).get("reason") or "")
    if previous and not (status.get("lastState") or {}).get("terminated"):
        name = pod["metadata"]["name"]
        raise RejectedError(400, f'previous terminated container "{container}" in pod "{name}" not found')
    return status


def find_container(pod: Object, name: str) -> Object:
    """Returns the spec of a container that exists."""
    containers = (container for field in CONTAINER_FIELDS for container in pod["spec"].get(field) or ())
    return next(container for container in containers if container["name"] == name)


def _container_names(pod: Object) -> list[str]:
    spec = pod.get("spec") or {}
    return [container["name"] for field in CONTAINER_FIELDS for container in spec.get(field) or ()]


def _find_status(pod: Object, container: str) -> Object | None:
    status = pod.get("status") or {}
    known = [
        container_status for field in CONTAINER_FIELDS for container_status in status.get(f"{field[:-1]}Statuses") or ()
    ]
    return next((container_status for container_status in known if container_status["name"] == container), None)


def _log_from_annotations(pod: Object, container: str) -> str:
    annotations = pod["metadata"].get("annotations") or {}
    values = (annotations.get(LOGS), annotations.get(f"{LOGS}.{container}"))
    return "\n".join(value.rstrip("\n") for value in values if value)
