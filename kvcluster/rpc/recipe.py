"""Runs the multi-step procedures of the Lock and Election services as coroutines, without an event loop.

A recipe is a coroutine that awaits steps: a transaction, a barrier, a new lease, the next event of a key. A step starts an
operation of the member, whose callback resumes the coroutine. So no thread or event loop is needed, and recipes also run in the
simulator. (etcd runs a client inside the server for this.)

    Session ──run──▶ step ──result──▶ step … ──▶ the call completes
                       └──the call is cancelled──▶ CallCancelled is raised in the recipe

Upstream: client/v3/concurrency.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Coroutine, Generator
from functools import partial
from typing import Any, Final

from kvcluster import pb
from kvcluster.auth import ANONYMOUS, AuthInfo
from kvcluster.errors import (
    CompactedError,
    DeadlineExceededError,
    EmptyKeyError,
    EtcdError,
    InternalError,
    NoLeaderError,
    StoppedError,
)
from kvcluster.member import Applied, Member, ops
from kvcluster.rpc.authorizer import RpcAuthorizer
from kvcluster.rpc.decoding import UnaryHandler, build_unary_handler, is_required_leader_missing, requires_leader
from kvcluster.rpc.fair import FairQueue
from kvcluster.rpc.status import status_of
from kvcluster.steps import Steps
from kvcluster.watch import Subscription
from kvcluster.wire import HIGH_WATER_BYTES, ServiceCall, codes

SESSION_TTL_S: Final = 60
"""TTL of the lease that is granted if the client gives none (default of etcd's clientv3/concurrency)."""

MAX_BUFFERED: Final = 100
"""Maximum number of event batches that a recipe has not read yet. The watch hub holds back further events.

So no event is lost, and the value only bounds the memory for a slow observer.
"""

Outcome = Callable[[Any, Exception | None], None]


class CallCancelled(Exception):
    """Raised in a recipe when the client's call is cancelled, so that it can clean up."""


class RecipeError(EtcdError):
    """An error that only recipes return, with the message of etcd's client."""


class RecipeStep:
    """An awaitable step. Awaiting it calls start(outcome), which eventually calls outcome(value, error)."""

    def __init__(self, start: Callable[[Outcome], object]) -> None:
        self.start = start

    def __await__(self) -> Generator[RecipeStep, Any, Any]:
        return (yield self)


class EventQueue:
    """Queues the hub's events for one key or prefix: `await queue.next()` returns the next ones.

    An EventReceiver must not call the hub, but a resumed recipe may: it could remove a watcher from the list that the hub is
    iterating over, and the next watcher would miss its event. So the recipe is resumed later in the turn (Member.deferred_calls).
    """

    def __init__(self, recipes: Recipes, key: bytes, range_end: bytes, start_revision: int) -> None:
        self._member = recipes.member
        self._waiting: Outcome | None = None
        self._is_scheduled = False
        self._buffered: deque[bytes] = deque()
        self._is_full = False
        self._error: EtcdError | None = None
        self._subscription: Subscription | None = None
        self._subscription = self._member.hub.subscribe(key, range_end, start_revision, receiver=self)

    def next(self) -> RecipeStep:
        """Returns a step that yields the next events, at least one, or raises CompactedError."""

        def start(outcome: Outcome) -> None:
            self._waiting = outcome
            self.dispatch()

        return RecipeStep(start)

    def has_room(self, subscription: Subscription) -> bool:
        if len(self._buffered) >= MAX_BUFFERED:
            self._is_full = True
            return False
        return True

    def deliver(self, subscription: Subscription, revision: int, events: bytes | tuple[bytes, ...], count: int) -> bool:
        if not self.has_room(subscription):
            return False
        self._buffered.extend([events] if isinstance(events, bytes) else events)  # a catch-up is parsed chunk by chunk
        self._schedule()
        return True

    def compacted(self, subscription: Subscription, compact_revision: int) -> None:
        self._subscription = None
        self._error = CompactedError(compact_revision=compact_revision)
        self._schedule()

    def _schedule(self) -> None:
        if self._waiting is not None and not self._is_scheduled:
            self._is_scheduled = True
            self._member.deferred_calls.append(self.dispatch)

    def dispatch(self) -> None:
        """Passes the received events to the recipe, if it is waiting for them."""
        self._is_scheduled = False
        if self._waiting is None or not (self._buffered or self._error):
            return
        waiting, self._waiting = self._waiting, None
        if not self._buffered:
            waiting(None, self._error)
            return
        events = self._buffered.popleft()
        if self._is_full and self._subscription is not None:
            self._is_full = False
            self._member.hub.resume(self._subscription)
        waiting(list(pb.WatchResponse.FromString(events).events), None)

    def close(self) -> None:
        self._waiting = None
        if self._subscription is not None:
            self._member.hub.cancel(self._subscription)
            self._subscription = None


class RecipeSession:
    """One running recipe: its call, its user and its steps."""

    def __init__(self, recipes: Recipes, call: ServiceCall, auth_info: AuthInfo) -> None:
        self.call = call
        self.is_waiter = False
        """Whether the call has a key in the queue of a lock or an election, and has begun to wait for its turn."""
        self.member: Member = recipes.member
        self._recipes = recipes
        self._user = auth_info
        self._was_current = bool(auth_info.user) and auth_info.revision >= self.member.auth.revision
        self._coroutine: Coroutine[RecipeStep, Any, None] | None = None
        self._outcomes: list[tuple[Any, BaseException | None]] = []
        self._is_stepping = False
        self._writable_waiter: Outcome | None = None

    # ---- running ----

    def run(self, recipe: Coroutine[RecipeStep, Any, None]) -> None:
        self._coroutine = recipe
        self._resume(None, None)

    def _resume(self, value: Any, error: BaseException | None) -> None:
        """Resumes the recipe with its step's result. Synchronous steps are handled in a loop, not recursively."""
        self._outcomes.append((value, error))
        if self._is_stepping:
            return
        self._is_stepping = True
        while self._outcomes and self._coroutine is not None:
            step = self._send(self._coroutine, *self._outcomes.pop())
            if step is not None:
                step.start(self._resume)
        self._is_stepping = False

    def _send(
        self, coroutine: Coroutine[RecipeStep, Any, None], value: Any, error: BaseException | None
    ) -> RecipeStep | None:
        """Resumes the coroutine. Returns its next step, or None if it has finished."""
        try:
            return coroutine.throw(error) if error is not None else coroutine.send(value)
        except StopIteration, CallCancelled:
            self._finish()
        except DeadlineExceededError as timeout:
            self._finish()
            self.call.fail(*status_of(timeout))
        except EtcdError as rejection:
            self._finish()
            # In etcd the recipe is a client inside the server, so other errors reach the caller without their gRPC code.
            self.call.fail(codes.UNKNOWN, str(rejection))
        except Exception as bug:  # a bug in the recipe
            self._finish()
            self.call.fail(*status_of(InternalError(bug)))
            raise
        return None

    def _finish(self) -> None:
        self._coroutine = None
        self._recipes.unregister(self)
        self.call.add_cancel_callback(_noop)

    def cancel(self) -> None:
        """Raises CallCancelled in the recipe."""
        self._resume(None, CallCancelled())

    def tick(self) -> None:
        waiting = self._writable_waiter
        if waiting is not None and self.call.buffered_bytes <= HIGH_WATER_BYTES:
            self._writable_waiter = None
            waiting(None, None)

    def _auth_info(self) -> AuthInfo | None:
        """Returns the user for the next step, or None without authentication.

        A recipe may wait for hours. Each step uses the current permissions, so unrelated auth changes do not fail it.
        """
        auth = self.member.auth
        if not auth.is_enabled:
            return None
        return self._user._replace(revision=auth.revision) if self._was_current else self._user

    # ---- steps ----

    def txn(self, request: pb.TxnRequest) -> RecipeStep:
        """Runs a transaction. The step yields a pb.TxnResponse whose header has the revision. Raises EmptyKeyError.

        As in etcd, a transaction that was proposed is applied even if the call is cancelled, and nobody removes its key.
        """
        if not all(compare.key for compare in request.compare):
            raise EmptyKeyError
        return self._propose(ops.TXN, request, pb.TxnResponse)

    def delete(self, key: bytes) -> RecipeStep:
        """Deletes a key. The step yields a pb.DeleteRangeResponse. Raises EmptyKeyError."""
        if not key:
            raise EmptyKeyError
        return self._propose(ops.DELETE_RANGE, pb.DeleteRangeRequest(key=key), pb.DeleteRangeResponse)

    def _propose(self, op: int, request: Any, response_class: Any) -> RecipeStep:
        def start(outcome: Outcome) -> None:
            def done(applied: Applied) -> None:
                if applied.error is not None:
                    outcome(None, applied.error)
                else:
                    response = response_class.FromString(applied.whole_body())
                    response.header.revision = applied.revision
                    outcome(response, None)

            is_cancelled = None if self.member.leader else lambda: not self.call.is_active
            self.member.propose(op, request.SerializeToString(), done, None, self._auth_info(), is_cancelled)

        return RecipeStep(start)

    def leave_queue(self, op: int, request: Any) -> None:
        """Proposes the deletion of a waiter's key after its call has ended, and does not wait for the result.

        With authentication, the key stays until its lease ends: etcd sends this request without the user, and rejects it.
        """
        if not self.member.auth.is_enabled:
            self._recipes.propose_leaving(op, request.SerializeToString())

    def range(self, request: pb.RangeRequest) -> RecipeStep:
        """Runs a linearizable read. The step yields a pb.RangeResponse."""

        def read(outcome: Outcome) -> Steps[None]:
            try:
                self.member.auth.check_range(self._auth_info() or ANONYMOUS, request.key, request.range_end)
                applied = yield from self.member.applier.range(request)
                if applied.error is not None:
                    raise applied.error
            except EtcdError as rejection:
                self.member.deferred_calls.append(partial(outcome, None, rejection))
                return
            response = pb.RangeResponse.FromString(applied.whole_body())
            response.header.revision = applied.revision
            self.member.deferred_calls.append(
                partial(outcome, response, None)
            )  # the recipe goes on outside of the queue

        def start(outcome: Outcome) -> None:
            def done(error: EtcdError | None) -> None:
                if error is not None:
                    outcome(None, error)
                    return
                estimate_keys = partial(self.member.store.estimate_keys, request.key, request.range_end)
                self._recipes.fair_queue.run(self.call, read(outcome), estimate_keys)

            self.member.read_barrier(done)

        return RecipeStep(start)

    def events(self, key: bytes, range_end: bytes, start_revision: int) -> EventQueue:
        """Watches a key or range that the user was allowed to read before. Call `close` on the result."""
        return EventQueue(self._recipes, key, range_end, start_revision)

    def wait_writable(self) -> RecipeStep:
        """Waits until the client's send buffer has drained (backpressure). It is checked on every tick."""

        def start(outcome: Outcome) -> None:
            if self.call.buffered_bytes <= HIGH_WATER_BYTES:
                outcome(None, None)
            else:
                self._writable_waiter = outcome

        return RecipeStep(start)

    async def ensure_lease(self, lease: int) -> int:
        """Returns `lease`, or for 0 the ID of a new lease with SESSION_TTL_S.

        As in etcd, the member neither renews nor revokes the lease, even if the call waits for longer than the TTL, or fails.
        """
        if not lease:
            lease = self.member.new_lease_id()
            request = pb.LeaseGrantRequest(ID=lease, TTL=SESSION_TTL_S)
            await self._propose(ops.LEASE_GRANT, request, pb.LeaseGrantResponse)
        return lease

    async def wait_deleted(self, prefix: bytes, prefix_end: bytes, max_create_revision: int) -> None:
        """Waits until no key with the prefix has a create revision up to `max_create_revision`.

        Watches only the newest such key, so that a deletion wakes only the next waiter in the queue.
        """
        if self._recipes.is_stopping:
            self.call.fail(*status_of(StoppedError()))
            raise CallCancelled
        self.is_waiter = True
        newest = pb.RangeRequest(
            key=prefix,
            range_end=prefix_end,
            max_create_revision=max_create_revision,
            limit=1,
            sort_target=pb.RangeRequest.CREATE,
            sort_order=pb.RangeRequest.DESCEND,
        )
        while True:
            predecessor = await self.range(newest)
            if not predecessor.kvs:
                return
            queue = self.events(predecessor.kvs[0].key, b"", predecessor.header.revision)
            try:
                is_deleted = False
                while not is_deleted:
                    events = await queue.next()
                    is_deleted = any(event.type == pb.Event.DELETE for event in events)
            finally:
                queue.close()


def _noop() -> None: ...


class Recipes:
    """The running recipes of a member. Call `tick` with every tick of the member."""

    def __init__(self, member: Member, authorizer: RpcAuthorizer, fair_queue: FairQueue) -> None:
        self.member = member
        self.fair_queue = fair_queue
        self.is_stopping = False
        """Whether `dismiss_waiters` was called."""
        self.leaving_count = 0
        """The number of former waiters whose key is being deleted."""
        self._authorizer = authorizer
        self._sessions: dict[ServiceCall, RecipeSession] = {}
        self._require_leader_streams: dict[ServiceCall, None] = {}

    def start(
        self,
        call: ServiceCall,
        recipe: Callable[[RecipeSession], Coroutine[RecipeStep, Any, None]],
        *,
        is_stream: bool = False,
    ) -> None:
        """Runs recipe(session) for a call, with the call's user. The handler of a stream must call `cancel` on close."""

        def begin(auth_info: AuthInfo) -> None:
            session = self._sessions[call] = RecipeSession(self, call, auth_info)
            if not is_stream:
                call.add_cancel_callback(session.cancel)
            elif requires_leader(call):
                self._require_leader_streams[call] = None
            session.run(recipe(session))

        if is_stream and is_required_leader_missing(call, self.member):
            call.finish(*status_of(NoLeaderError()))
        elif self._authorizer.auth.is_enabled:
            self._authorizer.resolve(call, begin)
        else:
            begin(ANONYMOUS)

    def handler(
        self, message_class: Any, recipe: Callable[[RecipeSession, Any], Coroutine[RecipeStep, Any, None]]
    ) -> UnaryHandler:
        """Builds the handler of a unary RPC: it runs recipe(session, request)."""
        return build_unary_handler(
            self.member, message_class, lambda call, request: self.start(call, lambda session: recipe(session, request))
        )

    def cancel(self, call: ServiceCall) -> None:
        session = self._sessions.get(call)
        if session is not None:
            session.cancel()

    def dismiss_waiters(self) -> None:
        """Fails the calls that wait in a queue, now or later, because the member stops. Each deletes its key."""
        self.is_stopping = True
        for session in list(self._sessions.values()):
            if session.is_waiter:
                session.cancel()
                session.call.fail(*status_of(StoppedError()))

    def propose_leaving(self, op: int, payload: bytes) -> None:
        """Proposes the deletion of a waiter's key, and counts it in `leaving_count` until it has a result."""
        self.leaving_count += 1
        self.member.propose(op, payload, self._on_left)

    def _on_left(self, applied: Applied) -> None:
        self.leaving_count -= 1

    def unregister(self, session: RecipeSession) -> None:
        self._sessions.pop(session.call, None)
        self._require_leader_streams.pop(session.call, None)

    def close_without_leader(self) -> None:
        """Closes the streams whose clients require a leader. Called when the leader is lost."""
        for call in list(self._require_leader_streams):
            self.cancel(call)
            call.finish(*status_of(NoLeaderError()))

    def tick(self) -> None:
        for session in list(self._sessions.values()):
            session.tick()
