"""Holds the calls of clients from a member's start until it is ready for the first time.

    holding ──open──▶ open      the held calls are served, oldest first; no later call is held
       └─────close──▶ closed    the member stops: the held calls fail, and so do later ones

A watch that requires a leader survives the restart of a whole cluster only because of this: clientv3 closes it for good if a
member responds with "no leader". A held call has no timeout but its client's deadline. If it is cancelled, it is never served.

etcd responds to nothing while it waits. Here, the calls that describe the member pass, so that an operator can see why it waits.

Upstream: the wait for ReadyNotify in server/embed/serve.go.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import replace
from enum import Enum, auto
from functools import partial
from typing import Final

from google.protobuf.message import DecodeError

from kvcluster import pb
from kvcluster.errors import EtcdError, InternalError, StoppedError, TooManyRequestsError
from kvcluster.member import Member
from kvcluster.rpc.decoding import requires_leader
from kvcluster.rpc.status import status_of
from kvcluster.wire import UNARY, Methods, RpcMethod, ServerStreamHandler, ServiceCall

MAX_HELD_BYTES: Final = 128 * 1024 * 1024
"""The limit on the memory of all held calls. A call that exceeds it fails with "too many requests".

It equals the limit on unfinished requests (wire/intake.py), and is enough for 100,000 small calls.
"""
CALL_BYTES: Final = 768
"""An estimate of the memory of a held call, without its metadata and its messages."""
ITEM_BYTES: Final = 100
"""The same for a message or an entry of the metadata, without its content."""
STEP_MESSAGES: Final = 1000
"""The number of held messages that are served in one turn: as many as a connection may deliver (server/listener.py)."""


class _State(Enum):
    HOLDING = auto()
    OPEN = auto()
    CLOSED = auto()


class StartGate:
    """The held calls of one member. Whoever runs the member calls `open` or `close` (server/transitions.py).

    Attributes:
        on_open: Callbacks that run when the gate opens, before the first held call is served.
    """

    def __init__(self, member: Member, max_bytes: int = MAX_HELD_BYTES) -> None:
        self.on_open: list[Callable[[], object]] = []
        self._member = member
        self._state = _State.HOLDING
        self._methods: Methods = {}
        self._free_bytes = max_bytes
        self._held: OrderedDict[_HeldCall, int] = OrderedDict()
        """The size of each held call, oldest first."""

    @property
    def is_open(self) -> bool:
        return self._state is _State.OPEN

    def guard(self, methods: Methods) -> Methods:
        """Returns the table to serve in place of `methods`. For an open gate that is `methods`, so it costs nothing.

        Held calls go to the newest table, because a member may learn during its start that it is a learner, or no longer one.
        """
        self._methods = methods
        if self.is_open:
            return methods
        guarded = dict(methods)
        for path, method in methods.items():
            if not path.startswith(b"/grpc."):  # health checks and reflection
                handle = self._handle_unary if method.kind == UNARY else self._handle_stream
                guarded[path] = replace(method, handler=partial(handle, path))
        return guarded

    def open(self) -> None:
        """Lets all calls pass from now on, unless the gate is closed. The member's next turns serve the held ones."""
        if self._state is _State.HOLDING:
            self._state = _State.OPEN
            for callback in self.on_open:
                callback()
            self._serve_held()

    def close(self) -> None:
        """Fails the held calls and all later ones with "server stopped", unless the gate is open."""
        if self._state is _State.HOLDING:
            self._state = _State.CLOSED
            for held in list(self._held):
                held.fail(StoppedError())

    def _handle_unary(self, path: bytes, call: ServiceCall, payload: bytes) -> None:
        # The gate can be open, because a transport looks up the method before the request is complete.
        if self.is_open or _describes_member(path, call, payload):
            self._methods[path].handler(call, payload)
            return
        held = self._hold(path, call)
        held.on_message(payload)
        if call.is_active:
            call.add_cancel_callback(held.on_cancel)

    def _handle_stream(self, path: bytes, call: ServiceCall) -> ServerStreamHandler:
        if self.is_open:
            handler: ServerStreamHandler = self._methods[path].handler(call)
            return handler
        return self._hold(path, call)

    def _hold(self, path: bytes, call: ServiceCall) -> _HeldCall:
        held = _HeldCall(self, path, call)
        if self._state is _State.CLOSED:
            held.fail(StoppedError())
        else:
            metadata_bytes = sum(ITEM_BYTES + len(name) + len(value) for name, value in call.metadata.items())
            self.charge(held, CALL_BYTES + metadata_bytes)
        return held

    def _serve_held(self) -> None:
        for _ in range(STEP_MESSAGES):
            if not self._held:
                return
            held = next(iter(self._held))
            try:
                held.serve_next(self._methods[held.path])
            except Exception as error:  # a bug in a service must not affect the other calls
                held.fail(InternalError(error))
                self._member.on_bug(error)
        self._member.deferred_calls.append(self._serve_held)

    # ---- for the held calls ----

    def charge(self, held: _HeldCall, size_bytes: int) -> None:
        """Counts more memory for a call, or fails the call if that exceeds the limit."""
        if size_bytes > self._free_bytes:
            held.fail(TooManyRequestsError())
            return
        self._free_bytes -= size_bytes
        self._held[held] = self._held.get(held, 0) + size_bytes

    def remove(self, held: _HeldCall) -> None:
        """Stops holding a call. Idempotent."""
        self._free_bytes += self._held.pop(held, 0)


class _HeldCall:
    """What a client has sent on a held call. For a stream, it stays between the transport and the service's handler."""

    __slots__ = ("path", "_gate", "_call", "_messages", "_served_count", "_is_half_closed", "_is_held", "_handler")

    def __init__(self, gate: StartGate, path: bytes, call: ServiceCall) -> None:
        self.path = path
        self._gate = gate
        self._call = call
        self._messages: list[bytes] = []  # a deque would double the memory of a call
        self._served_count = 0
        self._is_half_closed = False
        self._is_held = True
        self._handler: ServerStreamHandler | None = None

    def serve_next(self, method: RpcMethod) -> None:
        """Passes one event of the call to its service: the start of a stream, a message, or the half-close."""
        if not self._call.is_active:
            self._leave_gate()
        elif method.kind == UNARY:
            (payload,) = self._messages
            self._leave_gate()
            self._call.add_cancel_callback(lambda: None)  # ends the reference cycle with the call
            method.handler(self._call, payload)
        elif self._handler is None:
            self._handler = method.handler(self._call)
        elif self._served_count < len(self._messages):
            payload = self._messages[self._served_count]
            self._served_count += 1
            self._handler.on_message(payload)
        else:
            self._leave_gate()
            if self._is_half_closed:
                self._handler.on_half_close()

    def fail(self, error: EtcdError) -> None:
        self._call.fail(*status_of(error))
        self.on_cancel()

    def _leave_gate(self) -> None:
        self._is_held = False
        self._messages.clear()
        self._gate.remove(self)

    # ---- ServerStreamHandler ----

    def on_message(self, payload: bytes) -> None:
        if self._is_held:
            self._messages.append(payload)
            self._gate.charge(self, ITEM_BYTES + len(payload))
        elif self._handler is not None:
            self._handler.on_message(payload)

    def on_half_close(self) -> None:
        if self._is_held:
            self._is_half_closed = True
        elif self._handler is not None:
            self._handler.on_half_close()

    def on_cancel(self) -> None:
        self._leave_gate()
        handler, self._handler = self._handler, None
        if handler is not None:
            handler.on_cancel()

    def on_drain(self) -> None:
        if self._handler is not None:
            self._handler.on_drain()


def _describes_member(path: bytes, call: ServiceCall, payload: bytes) -> bool:
    """Returns whether a call asks only for the member's own view of the cluster, as `kvcluster status` does."""
    if requires_leader(call):
        return False
    if path == b"/etcdserverpb.Cluster/MemberList":
        try:
            return not pb.MemberListRequest.FromString(payload).linearizable
        except DecodeError:
            return True  # invalid bytes, which the handler rejects
    return path == b"/etcdserverpb.Maintenance/Status"
