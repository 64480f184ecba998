"""Passes the requests to a member's ports through the request log and the fault rules.

    gRPC, gateway ─▶ method table ─▶ log ─▶ the rules that match, oldest first ─▶ a stall of the storage ─▶ service

It wraps the entries of the method table, which both transports share. A request that no rule matches is served at once.
Any other gets a task, in which each rule may hold it, fail it, detach it from its client, or have its response lost.

The messages of a stream keep their order: those that follow a held message wait for it.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from kvcluster.cluster.in_process.clients import USER_KEY, add_label
from kvcluster.cluster.in_process.members import LocalMembers
from kvcluster.cluster.in_process.request_log import MAX_ARRIVAL_BYTES, LoggedRequest, RequestLog
from kvcluster.cluster.in_process.request_matching import REQUEST_TYPES, KeyRange, RequestMatcher
from kvcluster.cluster.in_process.storage_stall import Wait, find_wait
from kvcluster.errors import EtcdError, StoppedError, TooManyRequestsError
from kvcluster.harness.faults.rules import FaultRule, RequestRule
from kvcluster.server.driver import Driver, log_bug
from kvcluster.server.queued_call import QueuedCall
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.wire import UNARY, RpcMethod, ServerStreamHandler, ServiceCall, codes

CONNECTION_LOST = "connection lost: injected fault"
LEASE_METHODS = ("LeaseKeepAlive", "LeaseRevoke", "LeaseTimeToLive")
"""The methods whose keys are those of a lease. They are looked up on arrival, because the lease may be gone later."""
MAX_BACKLOG = 10_000
"""The number of messages that may wait behind a held one, as many as the log keeps. One more closes the stream."""

FaultAction = Callable[["StoreRule", "Exchange", LoggedRequest], Awaitable[None]]
StoreRule = RequestRule[RequestMatcher, FaultAction]


def find_status_of(error: EtcdError) -> tuple[int, str]:
    """Returns the gRPC status code and the message with which the services report an error."""
    from kvcluster.rpc.status import status_of  # noqa: PLC0415 - a store without ports does not load the services

    return status_of(error)


def break_call(call: ServiceCall) -> None:
    """Ends a call as a lost connection does.

    A call of the gateway loses its connection or its stream. A gRPC call gets the status that client libraries report
    for a lost connection, so the other calls on its connection are not affected.
    """
    if isinstance(call, QueuedCall) and call.is_active:
        call.disconnect()
    call.finish(codes.UNAVAILABLE, CONNECTION_LOST)


class Exchange:
    """A call, as a service sees it while a fault may apply. It passes everything on, unless the response is to be lost.

    Attributes:
        on_loss: If there are any, the next response breaks the call instead of being sent. Each is called with the
            status code and the message of that response.
        detached: After `detach`, the call that gets the response instead of the client.
    """

    def __init__(self, call: ServiceCall, on_close: Callable[[], object] = lambda: None) -> None:
        self._call = call
        self._on_close = on_close
        self.on_loss: list[Callable[[int, bytes], None]] = []
        self.detached: QueuedCall | None = None

    def __getattr__(self, name: str) -> Any:
        return getattr(self._call, name)

    def reject(self, code: int, details: str) -> None:
        """Fails the call without the service."""
        self._call.finish(code, details)
        self._on_close()

    def detach(self, code: int, details: str) -> None:
        """Fails the client's call, but keeps the request alive with the client's credentials."""
        call = self._call
        self._call = self.detached = QueuedCall(call.metadata, call.peer, call.common_name)
        call.finish(code, details)

    def lose(self, code: int = codes.OK, message: bytes = b"") -> None:
        """Breaks the call instead of sending a response."""
        for callback in self.on_loss:
            callback(code, message)
        break_call(self._call)
        self._on_close()

    def respond(self, *chunks: bytes) -> None:
        if self.on_loss:
            self.lose(message=b"".join(chunks))
        else:
            self._call.respond(*chunks)

    def send(self, *chunks: bytes) -> None:
        if self.on_loss:
            self.lose(message=b"".join(chunks))
        else:
            self._call.send(*chunks)

    def finish(self, code: int = codes.OK, details: str = "") -> None:
        if self.on_loss:
            self.lose(code)
        else:
            self._call.finish(code, details)

    def fail(self, code: int, details: str) -> None:
        self.finish(code, details)


class SilentCall:
    """The call of a silenced stream, as its service sees it. It holds back the responses, and the end of the stream.

    Held responses count as buffered, so the service's backpressure limits them.

    Attributes:
        rule_count: The number of rules that silence the stream.
    """

    def __init__(self, call: ServiceCall) -> None:
        self.rule_count = 0
        self._call = call
        self._held: list[tuple[bytes, ...]] = []
        self._held_bytes = 0
        self._status: tuple[int, str] | None = None

    def __getattr__(self, name: str) -> Any:
        return getattr(self._call, name)

    @property
    def is_active(self) -> bool:
        return self._status is None and self._call.is_active

    @property
    def buffered_bytes(self) -> int:
        return self._call.buffered_bytes + self._held_bytes

    def send(self, *chunks: bytes) -> None:
        self._held.append(chunks)
        self._held_bytes += sum(map(len, chunks))

    def finish(self, code: int = codes.OK, details: str = "") -> None:
        self._status = code, details

    def release(self) -> None:
        """Sends what was held back, unless the client has left."""
        if not self._call.is_active:
            return
        for chunks in self._held:
            self._call.send(*chunks)
        if self._status is not None:
            self._call.finish(*self._status)


class Interceptor:
    """The request log and the active request rules of a cluster, for the method tables of its members.

    Attributes:
        rules: The active rules, oldest first.
        stalls: The rule of each member whose storage stalls, by the member's driver.
        tasks: The requests to which rules are being applied.
    """

    def __init__(self, members: LocalMembers, log: RequestLog) -> None:
        self._members = members
        self.log = log
        self.rules: tuple[StoreRule, ...] = ()
        self.stalls: dict[Driver, FaultRule[RequestMatcher]] = {}
        self.tasks = Tasks(on_failure=lambda error: None)  # `apply` fails its own request

    def wrap(self, member: str, driver: Driver, path: bytes, method: RpcMethod) -> RpcMethod:
        """Returns the intercepted form of a method. gRPC's own services, such as health checks, are left alone."""
        name = path.decode().rpartition("/")[2]
        if path.startswith(b"/grpc.") or name not in REQUEST_TYPES:
            return method
        if method.kind != UNARY:
            return RpcMethod(
                method.kind,
                partial(_Stream, self, member, driver, name, method.handler),
                method.is_bulk,
                method.can_wait,
            )
        log, serve, record = self.log, method.handler, self.log.add_arrival
        max_bytes = -1 if name in (*LEASE_METHODS, "Authenticate") else MAX_ARRIVAL_BYTES
        auth = driver.member.auth

        def handle(call: ServiceCall, payload: bytes) -> None:
            if auth.is_enabled:
                self.label_user(call)
            if log.is_used or len(payload) > max_bytes:
                self._handle_unary(self.log_request(member, driver, name, call, payload), driver, serve, payload)
            else:
                record(member, name, call, payload)
                serve(call, payload)

        return RpcMethod(UNARY, handle)

    def label_user(self, call: ServiceCall) -> None:
        """Labels a call with its user. Every member is asked, because the call's own may not have applied a new token yet."""
        for member in self._members:
            if member.services is not None and (user := member.services.peek_user(call)):
                add_label(call, USER_KEY, user)
                return

    def log_request(self, member: str, driver: Driver, method: str, call: ServiceCall, payload: bytes) -> LoggedRequest:
        entry = self.log.add(member, method, call, payload)
        if method in LEASE_METHODS:
            lease = driver.member.lessor.find(entry.message.ID)
            entry._ranges = () if lease is None else tuple(map(KeyRange, lease.keys))
        elif method == "Authenticate":
            add_label(call, USER_KEY, entry.message.name)
        return entry

    def find_rules(self, entry: LoggedRequest) -> list[StoreRule]:
        return [rule for rule in self.rules if rule.matcher.covers_entry(entry)]

    def _handle_unary(self, entry: LoggedRequest, driver: Driver, serve: Callable[..., None], payload: bytes) -> None:
        rules = self.find_rules(entry)
        if rules or driver in self.stalls:
            exchange = Exchange(entry._call)
            applying = self.apply(rules, entry, exchange, driver, partial(serve, exchange, payload))
            task = self.tasks.start(applying, "faults of a request")
            entry._call.add_cancel_callback(task.cancel)  # a request that its client has given up is never served
        else:
            serve(entry._call, payload)

    async def apply(
        self,
        rules: list[StoreRule],
        entry: LoggedRequest | None,
        exchange: Exchange,
        driver: Driver,
        serve: Callable[[], None],
    ) -> None:
        """Applies the rules that match a request, records them in its entry, and serves it unless one has failed it.

        A message without an entry, such as the cancellation of a watch, has no rules. It only waits for a stall.
        """
        try:
            for rule in rules:
                assert entry is not None
                if exchange.is_active and exchange.detached is None and rule.is_open and rule.take():
                    entry.faults.append(rule.title)
                    with rule.applying():
                        await rule.action(rule, exchange, entry)
            # Looked up only now, because the stall may have begun while a rule held the request.
            if exchange.is_active and driver in self.stalls:
                await self._wait_for_storage(entry, exchange, driver)
            if exchange.is_active:
                serve()
        except StoppedError as error:  # the cluster is restored or stopped while the request is held
            exchange.reject(*find_status_of(error))
        except Exception as error:  # a bug in the service, which the transports handle likewise
            log_bug(error)
            exchange.reject(codes.INTERNAL, f"internal error: {type(error).__name__}")
        driver.wake()

    async def _wait_for_storage(self, entry: LoggedRequest | None, exchange: Exchange, driver: Driver) -> None:
        """Holds a request to a stalled member for as long as etcd would, and fails it if that ends with a timeout."""
        wait: Wait | None = Wait()
        if entry is not None:
            stall = self.stalls[driver]
            stall.hit()
            entry.faults.append(stall.title)
            wait = find_wait(entry, driver.member)
        if wait is None:
            return
        try:
            async with asyncio.timeout(wait.timeout_s):
                await driver.wait_for_storage()
        except TimeoutError:
            exchange.reject(codes.UNAVAILABLE, wait.message)


class _Stream:
    """The handler of an intercepted stream (ServerStreamHandler), which passes its events on to that of the service."""

    def __init__(
        self,
        interceptor: Interceptor,
        member: str,
        driver: Driver,
        method: str,
        start: Callable[[Any], ServerStreamHandler],
        call: ServiceCall,
    ) -> None:
        if driver.member.auth.is_enabled:
            interceptor.label_user(call)
        self._interceptor = interceptor
        self._log_request = partial(interceptor.log_request, member, driver, method, call)
        self._driver = driver
        self._is_watch = method == "Watch"
        self._call = call
        # The service may be in the middle of sending, so it learns of the end later.
        self._exchange = Exchange(call, partial(driver.loop.call_soon, self.on_cancel))
        # Events go straight to the client. A new watch has no effect that its lost response could hide.
        self._handler = start(call if self._is_watch else self._exchange)
        self._backlog: deque[Callable[[], Awaitable[None]]] = deque()
        self._worker: asyncio.Task[None] | None = None
        self._is_cancelled = False

    def on_message(self, payload: bytes) -> None:
        if self._is_watch and not _creates_watch(payload):
            self._enqueue(partial(self._handler.on_message, payload))
            return
        entry = self._log_request(payload)
        self._enqueue(partial(self._serve, entry, payload), entry)

    def _serve(self, entry: LoggedRequest, payload: bytes) -> None:
        if not self._exchange.on_loss:
            entry._code = codes.OK
        elif self._is_watch:
            self._exchange.lose()
            return
        self._handler.on_message(payload)

    def _enqueue(self, serve: Callable[[], None], entry: LoggedRequest | None = None) -> None:
        rules = [] if entry is None else self._interceptor.find_rules(entry)
        if self._worker is None and not rules and self._driver not in self._interceptor.stalls:
            serve()
        elif len(self._backlog) >= MAX_BACKLOG:
            self._exchange.reject(*find_status_of(TooManyRequestsError()))
        else:
            self._backlog.append(partial(self._interceptor.apply, rules, entry, self._exchange, self._driver, serve))
            self._worker = self._worker or self._interceptor.tasks.start(self._work(), "faults of a stream")

    async def _work(self) -> None:
        while self._backlog:
            await self._backlog.popleft()()
        self._worker = None

    def on_half_close(self) -> None:
        self._enqueue(self._handler.on_half_close)

    def on_drain(self) -> None:
        self._handler.on_drain()

    def on_cancel(self) -> None:
        if not self._is_cancelled:
            self._is_cancelled = True
            if self._worker is not None:
                self._worker.cancel()
            self._handler.on_cancel()
            self._driver.wake()


def _creates_watch(payload: bytes) -> bool:
    """Returns whether a WatchRequest has its field 1, create_request. Its fields are alternatives, so that one is first."""
    return payload[:1] == b"\x0a"
