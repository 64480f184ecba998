"""Observes what each request of the operator does, and recognizes the request at a point before it is served.

In a reference run, the response shows what a write has done. A run with a fault must know that in advance, since the
fault may reject the write. So it first sends each candidate as a dry run, which is neither logged nor subject to faults.
"""

from __future__ import annotations

from collections.abc import Callable
from fnmatch import fnmatchcase
from typing import Any, NamedTuple, Self

from apiserver.errors import StatusError
from apiserver.explore.planning.effects import FieldWrite, find_changes
from apiserver.explore.results import Point
from apiserver.server.interception import (
    MASTERS,
    ROUTINE_RESOURCES,
    ApiFaultInjector,
    FaultMatch,
    Request,
    Response,
    Serve,
    User,
    decode_content,
    error_response,
    object_name,
    read_body,
    sent_name,
)
from apiserver.testing.operator.writes import is_write

READS = ("get", "list")
UPDATES = ("update", "patch")
OBSERVER = User("explore", groups=(MASTERS,))
"""The administrator as whom the tracker reads an object before a request.

The operator's own user would not do: an operator may be allowed to patch what it may not get, such as a status.
"""

EXISTS, MISSING = "exists", "missing"
"""The effects of a get: it has found its object, or it has not."""
NO_EFFECT = "no-effect"
"""The effect of a write that changes nothing, such as the create of an object that exists."""
ANY_CHANGE = "any-change"
"""The effect of an update or patch that changes something."""
CREATES = "creates"
"""The effect of an update or patch that creates its object, as a server-side apply may."""
CONFLICT = "conflict"
"""The effect of an update or patch from an outdated version. That depends on timing, so it is never a point."""


def _is_read(request: Request) -> bool:
    info = request.info
    return info.verb in READS and info.resource not in ("", *ROUTINE_RESOURCES) and not info.is_long_running


class Observation(NamedTuple):
    """What one request of the operator does.

    Attributes:
        verb: The verb.
        resource: The plural, with its subresource.
        namespace: The namespace; "" for `default`, and if there is none.
        name: The name as it was sent, or the generateName of a create.
        step: The number of the scenario's latest step.
        effect: One of this module's effects, such as NO_EFFECT. It is "" for a list, and for a create or a delete that
            takes effect.
        changes: What an update or patch changes.
    """

    verb: str
    resource: str
    namespace: str
    name: str
    step: int
    effect: str = ""
    changes: frozenset[FieldWrite] = frozenset()

    def has_target_of(self, point: Point) -> bool:
        """Returns whether the request has the verb, the object and the step of a point."""
        return (
            (self.verb, self.resource) == (point.verb, point.resource)
            and fnmatchcase(self.name, point.name)
            and fnmatchcase(self.namespace, point.namespace)
            and (self.step == point.step or not point.has_step)
        )

    def counts_for(self, point: Point) -> bool:
        """Returns whether the request matches a point in everything but `occurrence`.

        For example, every create of the Secret `blog` counts for the point "the second create of the Secret blog".
        """
        return self.has_target_of(point) and (
            point.effect == self.effect or any(point.effect in (change.path, str(change)) for change in self.changes)
        )


class PointTracker:
    """Inspects the operator's requests in one run, until `close` is called.

    In a reference, it records what each request does. In a run with a fault, it recognizes the request that the fault
    is to hit.

    Args:
        injector: The faults and the request log of the run's cluster.
        processes: A pattern that matches the processes of the operator.

    Attributes:
        step: The number of the scenario's latest step; 0 before the first. The run sets it.
        observations: After `record`, what the requests did, by their numbers in the request log.
        hit_number: The number of the request at the point, once it has arrived.
    """

    def __init__(self, injector: ApiFaultInjector, processes: str) -> None:
        self.step = 0
        self.observations: dict[int, Observation] = {}
        self._injector = injector
        self._processes = processes
        self._is_recording = False
        self._awaited: tuple[Point, Callable[[FaultMatch], object]] | None = None
        self._count = 0
        self.hit_number: int | None = None
        injector.inspector = self._inspect

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stops inspecting requests."""
        self._injector.inspector = None

    def record(self) -> None:
        """Fills `observations` from now on."""
        self._is_recording = True

    def on_point(self, point: Point, callback: Callable[[FaultMatch], object]) -> None:
        """Registers a callback for the moment at which the request at a point arrives, before that request is served.

        The callback gets the arguments with which a fault rule selects exactly that request.
        """
        self._awaited = point, callback
        self._count = 0

    def forget_point(self) -> None:
        """Stops waiting for the point of `on_point`."""
        self._awaited = None

    async def _inspect(self, request: Request, serve: Serve, probe: Serve) -> Response:
        is_needed = self._is_recording or self._awaited is not None
        if not (
            is_needed and fnmatchcase(request.process, self._processes) and (is_write(request) or _is_read(request))
        ):
            return await serve(request)
        try:
            await read_body(request)
        except StatusError as error:
            return error_response(error, request.headers.get("accept", ""))
        info, number = request.info, self._injector.requests.find_number(request)
        resource = f"{info.resource}/{info.subresource}".rstrip("/")
        namespace = "" if info.resource == "namespaces" or info.namespace == "default" else info.namespace
        sent = Observation(info.verb, resource, namespace, sent_name(request), self.step)
        if self._is_recording:
            before = await _read_object(request, probe)
            response = await serve(request)
            self.observations[number] = _add_effect(sent, before, response)
            return response
        if self._awaited is not None and sent.has_target_of(self._awaited[0]):
            before = await _read_object(request, probe)
            is_predictable = before is not None and info.verb in UPDATES
            dry_run = await probe(_copy(request, {**request.query, "dryRun": "All"})) if is_predictable else None
            self._count_request(_add_effect(sent, before, dry_run), number, request.process)
        return await serve(request)

    def _count_request(self, observation: Observation, number: int, process: str) -> None:
        if self._awaited is None:  # a concurrent request was the point
            return
        point, callback = self._awaited
        if observation.counts_for(point):
            self._count += 1
        if self._count == point.occurrence:
            self._awaited, self.hit_number = None, number
            callback({**match_target(point), "process": process, "nth": 1})


def match_target(point: Point) -> FaultMatch:
    """Returns the arguments with which a fault selects the verb and the objects of a point."""
    plural, _, subresource = point.resource.partition("/")
    return {
        "verb": point.verb,  # type: ignore[typeddict-item]
        "resource": in_any_group(plural),
        "subresource": subresource,
        "namespace": point.namespace,
        "name": point.name,
    }


def in_any_group(plural: str) -> str:
    """Returns a pattern for a resource. Unlike a plain name, it is valid before the scenario has created the CRD."""
    return f"{plural}.*"


def _copy(request: Request, query: dict[str, str]) -> Request:
    copy = Request(request.method, request.path, query, request.headers, request.body, request.user)
    copy.dropped_parameter = request.dropped_parameter
    copy.auth = request.auth
    return copy


async def _read_object(request: Request, probe: Serve) -> dict[str, Any] | None:
    """Returns the object of a request, in the format of its response; {} if it is missing, None if there is none to read."""
    info, path = request.info, request.path
    if info.is_long_running or info.verb in ("list", "deletecollection") or (info.verb == "create" and info.name):
        return None
    if info.verb == "create":
        if not (name := object_name(info, request.query, request.body, request.headers.get("content-type", ""))):
            return None
        path = f"{path.rstrip('/')}/{name}"
    headers = {"accept": request.headers.get("accept", "")}
    read = Request("GET", path, {}, headers, b"", OBSERVER)
    read.auth = request.auth
    return _decode(await probe(read))


def _decode(response: Response) -> dict[str, Any]:
    if not 200 <= response.status < 300:
        return {}
    try:
        obj = decode_content(response.whole_body, response.headers.get("Content-Type", ""))
    except Exception:  # such as the log of a pod
        return {}
    return obj if isinstance(obj, dict) else {}


def _add_effect(sent: Observation, before: dict[str, Any] | None, response: Response | None) -> Observation:
    """Returns the observation `sent` with its effect, such as NO_EFFECT, and with the fields that it changes.

    `before` is the object before the request. Only updates and patches need the `response`.
    """
    if before is None:
        return sent
    if sent.verb == "get":
        return sent._replace(effect=EXISTS if before else MISSING)
    if sent.verb == "create":
        return sent._replace(effect=NO_EFFECT if before else "")
    if sent.verb == "delete":
        is_effective = before and "deletionTimestamp" not in before.get("metadata", {})
        return sent._replace(effect="" if is_effective else NO_EFFECT)
    assert response is not None
    if response.status == 409:
        return sent._replace(effect=CONFLICT)
    if response.status == 201:
        return sent._replace(effect=CREATES)
    changes = find_changes(before, after) if (after := _decode(response)) else frozenset()
    return sent._replace(effect=ANY_CHANGE if changes else NO_EFFECT, changes=changes)
