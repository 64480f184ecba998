"""The test API (`apiserver up --test-api`): LocalCluster's methods over HTTP, for tests in other languages.

    POST /advance             {"minutes": 6}                                kube.advance(minutes=6)
    POST /fail                {"verb": "create", "resource": "jobs"}        kube.fail(verb="create", resource="jobs")
    POST /nodes/node-0/fail                                                 kube.node("node-0").fail()
    POST /nodes/node-0/gpu-3/fail                                           kube.node("node-0").device("gpu-3").fail()
    POST /pods/crash_loop     {"label_selector": "app=web", "exit_code": 3} kube.pods("app=web").crash_loop(exit_code=3)
    POST /requests/wait       {"verb": "patch", "count": 2}                 kube.requests.wait(verb="patch", count=2)
    GET  /requests?verb=patch                                               kube.requests.filter(verb="patch")
    GET  /                                                                  the methods and their arguments

Every method has a path. It accepts the Python method's arguments, and returns the result as JSON. A method that waits, such as
`advance`, is cancelled when its client disconnects.
The request that ends a fault without a hit is carried out, and gets status 409. So does a `reset` or `restore` after
a failure of the simulation, unless it has {"strict_simulation": false}.
A query whose result could depend on what a record has dropped gets status 410.
Rules and snapshots get an id: GET and DELETE /rules/1, POST /rules/1/wait, POST /restore {"snapshot": "2"}.

Advancing the clock and failing a node are operations of the control API (cluster/control.py), to which this server passes
them. So the dashboard and `apiserver start` know about a node that a test has failed.

The server listens on a loopback address, and has a capability URL. It has a port of its own, because on the API
server's port, a test that makes every request fail could never undo that.
"""

from __future__ import annotations

import asyncio
import inspect
import itertools
import json
import logging
from collections.abc import AsyncIterator, Awaitable, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

from aiohttp import web

from apiserver.cluster.snapshots import ClusterSnapshot
from apiserver.diagnosis.history import IncompleteHistory
from apiserver.errors import ORDINARY_ERRORS, StatusError
from apiserver.nodes.simulated import PodRule
from apiserver.protocols.capability_url import HOST, CapabilityUrl
from apiserver.protocols.method_calls import ApiMethod, call_method
from apiserver.server.fault_injection import LoggedRequest
from apiserver.testing.handles.nodes import AsyncNode
from apiserver.testing.local_async import AsyncLocalCluster
from apiserver.testing.local_backend import LocalBackend
from apiserver.testing.manifests.webhooks import WebhookEndpoint
from apiserver.testing.method_marks import is_in_process_only
from kvcluster.harness.callers import DirectCaller
from kvcluster.harness.faults.handles import AsyncFault
from kvcluster.harness.faults.rules import FaultRule
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.configuration.arguments import list_arguments
from kvcluster.support.errors import IncompleteRecordError, SimulationError, UnusedFaultError
from kvcluster.support.security.http_logs import AiohttpServer
from kvcluster.support.sockets.listening import BACKLOG, listen_tcp

SHUTDOWN_S = 0.2
"""How long running calls may continue at shutdown. Then they are cancelled, since a `wait` could take minutes."""
MAX_SNAPSHOTS = 100
"""The number of snapshots that are retained. The oldest is evicted first.

Each holds a copy of the store, and a suite cannot free them, so one for each test would exhaust the memory.
"""
READ_ONLY = (["filter"], ["count"])
"""The read-only methods, which GET may call."""
STATUSES: dict[type[Exception], int] = {
    IncompleteRecordError: 410,
    LookupError: 404,
    ValueError: 400,
    TimeoutError: 504,
    RuntimeError: 409,
    UnusedFaultError: 409,
    SimulationError: 409,
}
ADVICE = 'Pass {"strict_simulation": false} to `reset` or `restore` to allow this.'

log = logging.getLogger(__name__)


def _methods(target: object) -> dict[str, ApiMethod]:
    """Returns the public methods of a rule, a node, a pod selection, or the request log."""
    if isinstance(target, FaultRule | PodRule):
        names = [name for name in ("wait", "end") if hasattr(target, name)]
    else:
        names = [name for name, _ in inspect.getmembers(type(target), inspect.isfunction) if name[0] != "_"]
    return {name: ApiMethod(getattr(target, name), getattr(target, name)) for name in names}


class ApiHandler:
    """The request handler of the test API. The cluster runs in the same event loop."""

    def __init__(self, cluster: LocalBackend) -> None:
        self._cluster = cluster
        self._ids = map(str, itertools.count(1))
        self._rules: dict[str, FaultRule[Any] | PodRule] = {}
        self._snapshots: dict[str, ClusterSnapshot] = {}
        # The request awaits its restore, and responds with the error.
        self._restores = Tasks(on_failure=lambda error: None, expected=(*STATUSES, *ORDINARY_ERRORS))
        self.address = CapabilityUrl("that `apiserver up --json` prints as test_url")
        kube = AsyncLocalCluster._for_backend(cluster, DirectCaller(hooks=cluster.calls))
        self._methods = {
            name: ApiMethod(method, partial(method, kube))
            for name, method in inspect.getmembers(AsyncLocalCluster, inspect.isfunction)
            if not name.startswith("_") and not is_in_process_only(method)
        }
        self._methods["advance"] = cluster.planes.current.control.advance

    async def handle(self, request: web.BaseRequest) -> web.Response:
        try:
            status, result = 200, await self._dispatch(request)
        except StatusError as error:
            status, result = error.code, {"error": error.message}
        except Exception as error:
            status = next((code for error_type, code in STATUSES.items() if isinstance(error, error_type)), 500)
            result = {"error": str(error.args[0] if isinstance(error, KeyError) else error) or type(error).__name__}
            if status == 500:
                log.exception("%s", request.path.rpartition("/")[2])
        return web.json_response(result, status=status)

    async def _dispatch(self, request: web.BaseRequest) -> Any:
        """Validates the request, calls the method, and returns its result as a JSON value."""
        path = self.address.authenticate(request.path.rstrip("/"), request.url.host, request.remote)
        body = await request.read()
        if body and request.content_type != "application/json":
            raise StatusError(415, "UnsupportedMediaType", "the arguments must be sent as application/json", {})
        arguments = json.loads(body) if body else _read_query(request.query)
        if not isinstance(arguments, dict):
            raise ValueError('the arguments must be an object, such as {"minutes": 6}')
        if not path and request.method == "GET":
            return {name: list(list_arguments(method.signature)) for name, method in self._methods.items()}
        if path[:1] == ["rules"] and len(path) == 2 and request.method in ("GET", "DELETE"):
            rule = self._rule(path[1])
            if request.method == "DELETE":
                if not isinstance(rule, FaultRule):
                    await rule.wait_for_hit()
                rule.end()
            return _describe_rule(path[1], rule)
        if path == ["requests"]:
            path = ["requests", "filter"]
        if request.method != "POST" and not (request.method == "GET" and path[-1:] in READ_ONLY):
            raise StatusError(405, "MethodNotAllowed", "methods are called with POST", {})
        ends_test = path in (["reset"], ["restore"])
        is_strict = arguments.pop("strict_simulation", True) if ends_test else True
        if not isinstance(is_strict, bool):
            raise ValueError(f"strict_simulation {is_strict!r}: it must be true or false")
        result = call_method(self._find_method(path, arguments), self._resolve_snapshot(arguments))
        if ends_test:
            result = asyncio.shield(self._restores.start(self._restore(result, is_strict=is_strict), "restore"))
        return self._encode(await result if inspect.isawaitable(result) else result)

    async def _restore(self, restoring: Awaitable[None], *, is_strict: bool) -> None:
        """Completes a restore even if the client disconnects, because a half-restored cluster has no scheduler.

        A restore is the end of a test. So it then raises the errors of the ledger.
        """
        unused_fault = None
        try:
            await restoring
        except UnusedFaultError as error:  # it is raised after the restore
            unused_fault = error
        self._rules.clear()
        report = self._cluster.ledger.take_failures(ADVICE)
        if report and is_strict:
            raise SimulationError(report if unused_fault is None else f"{report}\n{unused_fault}")
        if unused_fault is not None:
            raise unused_fault

    def _find_method(self, path: Sequence[str], arguments: dict[str, Any]) -> ApiMethod:
        """Returns the method at this path, and pops the pod selection arguments.

        Raises LookupError, which lists the methods.
        """
        match path:
            case ["rules", id, name]:
                methods = _methods(self._rule(id))
            case ["nodes", node, name]:
                methods = _methods(self._cluster.fleet.node(node))
            case ["nodes", node, device, name]:
                methods = _methods(self._cluster.fleet.node(node).device(device))
            case ["pods", name]:
                selection = {key: arguments.pop(key) for key in list_arguments(LocalBackend.pods) if key in arguments}
                methods = _methods(call_method(ApiMethod(LocalBackend.pods, self._cluster.pods), selection))
                del methods["run"]  # a client of the cluster must not be able to start a program on the host
            case ["requests", name]:
                methods = _methods(self._cluster.fault_injector.requests)
            case _:
                name, methods = "/".join(path), self._methods
        if name not in methods:
            raise LookupError(f"there is no method {name!r}; there are: {', '.join(methods)}")
        return methods[name]

    def _rule(self, id: str) -> FaultRule[Any] | PodRule:
        if id not in self._rules:
            raise LookupError(f"there is no rule {id!r}; IDs end with `reset` and `restore`")
        return self._rules[id]

    def _resolve_snapshot(self, arguments: dict[str, Any]) -> dict[str, Any]:
        """Returns the arguments with a snapshot ID replaced by its snapshot."""
        id = arguments.get("snapshot")
        if id is None:
            return arguments
        if id not in self._snapshots:
            raise LookupError(f"there is no snapshot {id!r}; the last {MAX_SNAPSHOTS} are kept")
        return {**arguments, "snapshot": self._snapshots[id]}

    def _encode(self, result: Any) -> Any:
        """Converts a result to a JSON value. Rules and snapshots are assigned an ID."""
        if isinstance(result, AsyncFault):
            result = result._first
        if isinstance(result, FaultRule | PodRule):
            id = next(self._ids)
            self._rules[id] = result
            return _describe_rule(id, result)
        if isinstance(result, ClusterSnapshot):
            id = next(self._ids)
            self._snapshots[id] = result
            if len(self._snapshots) > MAX_SNAPSHOTS:
                del self._snapshots[next(iter(self._snapshots))]
            return {"id": id}
        if isinstance(result, AsyncNode):
            return {"name": result.name}
        if isinstance(result, WebhookEndpoint):
            return {name: self._encode(value) for name, value in result._asdict().items()}
        if isinstance(result, LoggedRequest):
            return _describe_request(result)
        if isinstance(result, IncompleteHistory):  # the client gets only text, on which it may assert
            result.check_complete()
        if type(result) is list:  # not a subclass: a History is returned as a string
            return [self._encode(element) for element in result]
        return result if result is None or isinstance(result, dict | str | int | float) else str(result)


def _read_query(query: Mapping[str, str]) -> dict[str, Any]:
    """Returns the arguments in a URL. All are strings, except for `since`. Raises ValueError."""
    arguments: dict[str, Any] = dict(query)
    if "since" in query:
        try:
            arguments["since"] = float(query["since"])
        except ValueError:
            raise ValueError(f"since {query['since']!r}: expected a number from /now_s") from None
    return arguments


def _describe_rule(id: str, rule: FaultRule[Any] | PodRule) -> dict[str, Any]:
    description: dict[str, Any] = {"id": id, "is_over": rule.is_over}
    return {**description, "hits": rule.hits} if isinstance(rule, FaultRule) else description


def _describe_request(request: LoggedRequest) -> dict[str, Any]:
    """Returns the fields of a LoggedRequest. `body` is decoded, or None if it is absent or was dropped."""
    fields = (
        "number",
        "time_s",
        "duration_s",
        "verb",
        "group",
        "resource",
        "subresource",
        "namespace",
        "name",
        "method",
        "path",
        "query",
        "user",
        "user_agent",
        "status",
        "faults",
    )
    body, is_body_dropped = None, False
    try:
        body = request.json()
    except LookupError:
        is_body_dropped = True
    except ValueError:
        pass  # most requests have no body
    return {**{field: getattr(request, field) for field in fields}, "body": body, "is_body_dropped": is_body_dropped}


@asynccontextmanager
async def serve_test_api(cluster: LocalBackend) -> AsyncIterator[str]:
    """Serves the test API inside the block, and yields its URL. The current state becomes the baseline for `reset`."""
    await cluster.snapshots.set_baseline()
    _ = cluster.fault_injector  # without a virtual clock, the request log would begin only with its first query
    methods = ApiHandler(cluster)
    server = AiohttpServer(methods.handle, handler_cancellation=True)
    listener = await asyncio.get_running_loop().create_server(server, sock=listen_tcp(HOST, 0), backlog=BACKLOG)
    try:
        yield methods.address.url(listener.sockets[0].getsockname()[1])
    finally:
        listener.close()
        server.pre_shutdown()  # otherwise aiohttp waits for the next request of each idle connection
        await server.shutdown(SHUTDOWN_S)
