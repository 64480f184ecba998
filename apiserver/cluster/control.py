"""The control API: fault injection over HTTP, for the dashboard and `apiserver kill`, `pause` and `start`.

    GET  /kvcluster/members                  members: the store's members; time: "manual" if `advance` works;
                                             clockS: the time of that manual clock, or null;
                                             canChange: whether the commands below work; stopped: {NAME: "kill" or
                                             "pause"}; alarms: a line for each store alarm and each full disk;
                                             down: such as ["m0 is paused"]; lostQuorum: a message, or "";
                                             mayBeSlow: whether that message rests only on timeouts;
                                             downComponents: such as ["component scheduler was killed"];
                                             hasCloud: whether the cluster runs a cloud provider;
                                             requests: {NAME: {verb, client, number}}, the last command for each NAME
    GET  /kvcluster/assumptions              what the nodes have assumed (`Assumptions.to_json`)
    GET  /kvcluster/components               {NAME: "running" or "paused"} for those that are alive; only the supervisor
                                             of a multi-process cluster serves it, for the ComponentStatuses
    GET  /kvcluster/decisions/UID[/NODE]     the scheduler's `Explanation` for the pod with that UID
    POST /kvcluster/NAME/kill|pause|start    NAME: "scheduler", "controllers", a store member, a node, or a device of
                                             a simulated node, such as "node-0/gpu-3". "leader" and "follower" are
                                             store members, and the response has the member's name
    POST /kvcluster/advance {"seconds": 60}  advances the cluster's clock; also "minutes", "hours" and "days"

`kill` acts like a crash, and `pause` like SIGSTOP. Both last until `start`. With access control, only cluster
administrators have access. Queries about past writes are served by the API server itself (records.py). The test API
passes its requests for the clock and for failed nodes to the same Control.

Each type of cluster has its own Control. In a multi-process cluster, requests are forwarded over Unix sockets:

    API server ──▶ supervisor process ──▶ node process, scheduler process
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn, cast
from urllib.parse import quote

from apiserver.errors import StatusError, bad_request, method_not_allowed, no_such_resource, service_unavailable
from apiserver.nodes.reports.assumptions import AssumptionRecord, Assumptions
from apiserver.objects.meta import decode_json, encode
from apiserver.protocols.method_calls import ApiMethod, call_method
from apiserver.server.auth import LOOPBACK_USER
from apiserver.server.http import Request, Response, Serve, error_response
from apiserver.server.upstreams import Upstream, open_session
from kvcluster.client import TlsConfig
from kvcluster.cluster import MemberStatus
from kvcluster.cluster.roles import ROLES, resolve_roles
from kvcluster.cluster.status.endpoints import endpoint_status
from kvcluster.cluster.status.members import (
    describe_alarms,
    describe_disks,
    describe_down_members,
    describe_lost_quorum,
    may_be_slow,
)
from kvcluster.support.errors import KvClusterError
from kvcluster.support.http_errors import describe_http_error
from kvcluster.support.sockets.listening import BACKLOG, PeerCredFilter
from kvcluster.virtual_time.virtual_clock import VirtualClock

if TYPE_CHECKING:
    from apiserver.cluster.components import Components
    from apiserver.cluster.hooks import RealNodes
    from apiserver.nodes.simulated import Fleet
    from apiserver.scheduler.placement import Explanation
    from kvcluster import AsyncCluster

COMPONENTS = ("scheduler", "controllers")
VERBS = ("kill", "pause", "start")
SUPERVISOR_TIMEOUT_S = 10.0
"""How long a query waits for another process. kube-apiserver's probe waits as long for a TLS handshake."""
_DOWN_STATES = {"kill": "was killed", "pause": "is paused"}
_JSON = {"Content-Type": "application/json"}
_URL = "http://cluster"

Changes = Mapping[str, Callable[[str], Awaitable[object] | None]]
ExplainDecision = Callable[[str, str], "Explanation"]


class Control(ABC):
    """Handles the control API's requests for one cluster."""

    can_change = True

    def __init__(self, clock: VirtualClock | None = None) -> None:
        self._clock = clock
        self._stopped: dict[str, str] = {}
        self._requests: dict[str, dict[str, object]] = {}
        self._request_numbers = count(1)

    async def handle(self, request: Request, _: Serve | None = None) -> Response:
        """Handles one request. Raises NotFound, MethodNotAllowed or BadRequest."""
        result: dict[str, Any] = {}
        match request.path.strip("/").split("/")[1:]:
            case ["members"]:
                if request.method != "GET":
                    raise method_not_allowed()
                rows, stopped = await self.members(), self.list_stopped()
                result = {
                    "members": [_describe_member(row) for row in rows],
                    "alarms": describe_disks(rows) + describe_alarms(rows),
                    "down": describe_down_members(rows),
                    "lostQuorum": describe_lost_quorum(rows),
                    "mayBeSlow": may_be_slow(rows),
                    "time": "real" if self._clock is None else "manual",
                    "clockS": None if self._clock is None else self._clock.now_s(),
                    "canChange": self.can_change,
                    "hasCloud": self.has_cloud(),
                    "requests": self._requests,
                    "stopped": stopped,
                    "downComponents": [
                        f"component {name} {_DOWN_STATES[verb]}" for name, verb in stopped.items() if name in COMPONENTS
                    ],
                }
            case ["assumptions"]:
                if request.method != "GET":
                    raise method_not_allowed()
                result = (await self.read_assumptions()).to_json()
            case ["components"] if request.method == "GET":
                result = self.find_alive()
            case ["decisions", uid, *node_name] if request.method == "GET":
                result = dict(await self.explain_decision(uid, "/".join(node_name)))
            case ["advance"] if request.method == "POST":
                arguments = decode_json(request.body or b"{}").obj
                if not arguments:
                    raise bad_request('expected a duration, such as {"seconds": 60}')
                await _as_bad_request(lambda: call_method(self.advance, arguments))
            case [*names, verb] if names and verb in VERBS:
                name = "/".join(names)
                if request.method != "POST":
                    raise method_not_allowed()
                if name in ROLES:
                    name = result["name"] = await self._resolve_role(name, verb)
                await self._apply_request(name, verb, request.headers.get("user-agent", "").partition("/")[0])
            case _:
                raise no_such_resource()
        return Response(200, _JSON, encode(result))

    async def _apply_request(self, name: str, verb: str, client: str) -> None:
        """Records the request first, because a query may see its effect before the change has returned."""
        self._requests[name] = {"verb": verb, "client": client, "number": next(self._request_numbers)}
        try:
            await _as_bad_request(lambda: self.apply(name, verb))
        except BaseException:
            self._requests.pop(name, None)
            raise

    async def _resolve_role(self, role: str, verb: str) -> str:
        """Returns the name of the store member with this role. Raises BadRequest if there is none."""
        rows = await self.members()
        down_state = "paused" if any(row.state == "paused" for row in rows) else "exited"
        try:
            return resolve_roles([role], rows, down_state=down_state if verb == "start" else "")[0]
        except ValueError as error:
            raise bad_request(str(error)) from None

    @abstractmethod
    async def members(self) -> Sequence[MemberStatus]:
        """Returns the status of the store's members."""

    async def read_assumptions(self) -> Assumptions:
        """Returns what the cluster's nodes have assumed. Raises NotFound if it does not manage the nodes."""
        raise no_such_resource()

    async def explain_decision(self, uid: str, node_name: str) -> Explanation:
        """Returns what the scheduler knows of a pod. Raises ServiceUnavailable if its process does not respond."""
        return {}

    def has_cloud(self) -> bool:
        """Whether the cluster runs a cloud provider."""
        return False

    def find_alive(self) -> dict[str, str]:
        """Returns "running" or "paused" for each component's process. Raises NotFound if it supervises no processes."""
        raise no_such_resource()

    @property
    def advance(self) -> ApiMethod:
        """The method that advances the cluster's clock. It raises ValueError if that is the real clock."""
        if self._clock is None:
            return ApiMethod(VirtualClock.advance, _reject_advance)
        return ApiMethod(VirtualClock.advance, self._clock.advance)

    async def apply(self, name: str, verb: str) -> None:
        """Makes a `change`, and records which components are stopped."""
        await self.change(name, verb)
        self._record(name, verb)

    def list_stopped(self) -> dict[str, str]:
        """Returns "kill" or "pause" for each component that is stopped, by name."""
        return self._stopped

    def _record(self, name: str, verb: str) -> None:
        self._stopped.pop(name, "")
        if verb != "start":
            self._stopped[name] = verb

    @abstractmethod
    async def change(self, name: str, verb: str) -> None:
        """Kills, pauses or starts a component. Raises LookupError, ValueError, RuntimeError or KvClusterError."""


class StoreControl(Control):
    """Read-only control: reports the members of an external store. `tls` is used to connect to each member."""

    can_change = False

    def __init__(self, endpoints: Sequence[str], tls: TlsConfig = TlsConfig()) -> None:
        super().__init__()
        self._endpoints = endpoints
        self._tls = tls

    async def members(self) -> Sequence[MemberStatus]:
        return await endpoint_status(self._endpoints, self._tls)

    async def change(self, name: str, verb: str) -> None:
        raise ValueError(f"{name}: `apiserver {verb}` needs a cluster that `apiserver up` started")


class LocalControl(Control):
    """Controls an in-process cluster.

    Args:
        members: Queries the store's members.
        store: The embedded store; None if the store is external.
        clock: The virtual clock; None with the real clock.
        find_nodes: Returns the currently running nodes, or None if there are none.
        assumptions: What the nodes have assumed.
        explain_decision: Asks the scheduler.
        has_cloud: Returns whether a cloud provider runs.
    """

    def __init__(
        self,
        members: Callable[[], Awaitable[Sequence[MemberStatus]]],
        store: AsyncCluster | None,
        clock: VirtualClock | None,
        components: Components,
        find_nodes: Callable[[], Fleet | RealNodes | None],
        assumptions: AssumptionRecord,
        explain_decision: ExplainDecision,
        has_cloud: Callable[[], bool],
    ) -> None:
        super().__init__(clock)
        self._has_cloud = has_cloud
        self._explain_decision = explain_decision
        self._assumptions = assumptions
        self._members = members
        self._store = store
        self._components = components
        self._find_nodes = find_nodes

    async def members(self) -> Sequence[MemberStatus]:
        return await self._members()

    def has_cloud(self) -> bool:
        return self._has_cloud()

    async def read_assumptions(self) -> Assumptions:
        return self._assumptions.read()

    async def explain_decision(self, uid: str, node_name: str) -> Explanation:
        return self._explain_decision(uid, node_name)

    async def change(self, name: str, verb: str) -> None:
        store, running = self._store, self._components
        if name in COMPONENTS:
            await apply_verb(
                {"kill": running.kill_one, "pause": running.pause_one, "start": running.start_one}, verb, name
            )
        elif store is not None and name in [row.name for row in await store.status()]:
            member = store.member(name)
            start = member.resume if member.is_paused() else member.start
            actions = {"kill": lambda _: member.kill(), "pause": lambda _: member.pause(), "start": lambda _: start()}
            await apply_verb(actions, verb, name)
        else:
            await NodeControl(self._find_nodes()).change(name, verb)

    def list_stopped(self) -> dict[str, str]:
        """Asks the nodes too, because a test stops and starts them through their handles."""
        from apiserver.nodes.simulated import Fleet  # noqa: PLC0415 - API server processes need no nodes

        stopped, nodes = dict(super().list_stopped()), self._find_nodes()
        for name, is_running in ({} if nodes is None else nodes.list_nodes()).items():
            if name in COMPONENTS:
                continue
            if not is_running:
                stopped.setdefault(name, "kill")
            elif (
                isinstance(nodes, Fleet) or stopped.get(name) == "kill"
            ):  # a real node runs while its kubelet is paused
                stopped.pop(name, None)
        return stopped


class NodeControl(Control):
    """Controls the nodes. `nodes` is None if there are none.

    A killed or paused simulated node stops sending heartbeats: its pods keep their status until it restarts. Killing a
    device evicts its pods; pausing a device prevents its allocation to new pods. Killing a real node also kills its
    pods' processes; pausing it stops only the kubelet. A restarted node registers again if its Node was deleted.
    """

    def __init__(self, nodes: Fleet | RealNodes | None) -> None:
        super().__init__()
        self._nodes = nodes

    async def members(self) -> Sequence[MemberStatus]:
        return ()

    async def read_assumptions(self) -> Assumptions:
        return Assumptions() if self._nodes is None else self._nodes.assumptions.read()

    async def change(self, name: str, verb: str) -> None:
        from apiserver.nodes.simulated import Fleet  # noqa: PLC0415 - API server processes need no nodes

        nodes = self._nodes
        if isinstance(nodes, Fleet):
            node_name, slash, device_name = name.partition("/")
            if slash:
                device = nodes.node(node_name).device(device_name)
                await {"kill": device.fail, "pause": device.busy, "start": device.recover}[verb]()
            elif verb == "start":
                await nodes.restart_node(name)
            else:
                nodes.node(name).fail()
        elif nodes is not None:
            await apply_verb({"kill": nodes.kill, "pause": nodes.pause, "start": nodes.start}, verb, name)
        else:
            raise LookupError(f"the cluster runs no nodes, and {name} is not one of its other components")


class SchedulerControl(Control):
    """Read-only control of a scheduler's process."""

    can_change = False

    def __init__(self, explain_decision: ExplainDecision) -> None:
        super().__init__()
        self._explain_decision = explain_decision

    async def members(self) -> Sequence[MemberStatus]:
        return ()

    async def explain_decision(self, uid: str, node_name: str) -> Explanation:
        return self._explain_decision(uid, node_name)

    async def change(self, name: str, verb: str) -> None:
        raise LookupError(f"the scheduler has no component {name}")


def _reject_advance(**_: object) -> NoReturn:
    raise ValueError("this cluster runs on the real clock; start it with --time manual")


def _describe_member(row: MemberStatus) -> dict[str, Any]:
    """Returns an item of `members`. The ID is hexadecimal, as in etcdctl; "" if the member does not respond."""
    id = f"{row.id:x}" if row.id else ""
    return {"name": row.name, "id": id, "role": row.state, "revision": row.revision, "lag": row.lag}


async def apply_verb(changes: Changes, verb: str, name: str) -> None:
    """Calls the function for `verb` with a component's name, and awaits the result if necessary."""
    changing = changes[verb](name)
    if changing is not None:
        await changing


async def _as_bad_request(change: Callable[[], Awaitable[None]]) -> None:
    """Runs a change, and converts the cluster's errors to BadRequest."""
    try:
        await change()
    except (LookupError, ValueError, RuntimeError, KvClusterError) as error:
        raise bad_request(str(error.args[0]) if error.args else str(error)) from None


# -- between processes --------------------------------------------------------------------------------------------------


async def forward_request(socket: Path, request: Request, _: Serve | None = None) -> Response:
    """Forwards a request to the process that listens on a Unix socket. Raises ServiceUnavailable."""
    import aiohttp  # noqa: PLC0415 - aiohttp is slow to load

    upstream, headers = Upstream(_URL, socket=str(socket)), {"User-Agent": request.headers.get("user-agent", "")}
    try:
        async with (
            open_session(upstream) as session,
            session.request(
                request.method, _URL + request.path, headers=headers, data=request.body or None
            ) as response,
        ):
            return Response(response.status, _JSON, await response.read())
    except (aiohttp.ClientError, OSError) as error:
        reason = describe_http_error(error)
        raise service_unavailable(f"the process that runs this component does not respond: {reason}") from None


async def request_components(socket: Path) -> Mapping[str, str]:
    """Returns `Control.find_alive` of the supervisor that listens on a Unix socket. Raises ServiceUnavailable."""
    return await _get_from_process(socket, "/kvcluster/components")


async def request_decision(socket: Path, uid: str, node_name: str) -> Explanation:
    """Returns `Control.explain_decision` of the scheduler that listens on a Unix socket. Raises ServiceUnavailable."""
    return cast("Explanation", await _get_from_process(socket, build_decision_path(uid, node_name)))


def build_decision_path(uid: str, node_name: str) -> str:
    return f"/kvcluster/decisions/{quote(uid)}/{quote(node_name)}"


async def _get_from_process(socket: Path, path: str) -> dict[str, Any]:
    request = Request("GET", path, {}, {}, b"", LOOPBACK_USER)
    try:
        async with asyncio.timeout(SUPERVISOR_TIMEOUT_S):
            response = await forward_request(socket, request)
    except TimeoutError:
        raise service_unavailable("the process that runs this component does not respond") from None
    return decode_json(response.whole_body).obj


@asynccontextmanager
async def serve_control(socket: Path, control: Control) -> AsyncIterator[None]:
    """Serves the control API on a Unix socket inside the block.

    There is no authentication, so the socket's directory must be private.
    """
    from aiohttp import web  # noqa: PLC0415 - aiohttp is slow to load

    from kvcluster.support.security.http_logs import AiohttpServer  # noqa: PLC0415 - aiohttp is slow to load

    async def handle(received: web.BaseRequest) -> web.Response:
        headers = {"user-agent": received.headers.get("User-Agent", "")}
        request = Request(received.method, received.path, {}, headers, await received.read(), LOOPBACK_USER)
        try:
            response = await control.handle(request)
        except StatusError as error:
            response = error_response(error)
        return web.Response(status=response.status, body=response.whole_body, content_type="application/json")

    server = AiohttpServer(handle)
    listener = await asyncio.get_running_loop().create_unix_server(
        partial(PeerCredFilter, server), socket, backlog=BACKLOG
    )
    try:
        yield
    finally:
        listener.close()
        server.pre_shutdown()  # otherwise aiohttp waits for the next request of each idle connection
        await server.shutdown(0.2)
