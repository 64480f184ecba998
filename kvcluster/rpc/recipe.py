"""Runs the multi-step procedures of the Lock and Election services as coroutines, without an event loop.

A recipe is a coroutine that awaits steps: a transaction, a barrier, a new lease, the next event of a key. A step starts an
operation of the member, whose callback resumes the coroutine. So no thread or event loop is needed, and recipes also run in the
simulator. (etcd runs a client inside the server for this.)

    Session ──run──▶ step ──result──▶ step … ──▶ the call completes
                       └──the call has ended──▶ CallCancelled is raised in the recipe
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Coroutine, Generator
from typing import Any, Final

from kvcluster import pb
from kvcluster.auth import NOBODY, AuthInfo
from kvcluster.errors import CompactedError, EmptyKeyError, EtcdError, InternalError
from kvcluster.member import Applied, Member, ops
from kvcluster.rpc.authorizer import RpcAuthorizer
from kvcluster.rpc.decoding import UnaryHandler, decoding
from kvcluster.rpc.status import status_of
from kvcluster.watch import Subscription
from kvcluster.wire import HIGH_WATER_BYTES, ServiceCall, codes

SESSION_TTL_S: Final = 60
"""TTL of the lease that is granted if the client gives none (default of etcd's clientv3/concurrency)."""

MAX_ARRIVED: Final = 100
"""Limit of deliveries that a recipe has not read yet; the hub keeps the rest."""

Outcome = Callable[[Any, Exception | None], None]


class CallCancelled(Exception):
    """The client's call has ended: the recipe must clean up."""


class RecipeError(EtcdError):
    """An error that only recipes return, with the message of etcd's client."""


class RecipeStep:
    """`await RecipeStep(start)` calls start(outcome), which starts an operation and eventually calls outcome(value, error)."""

    def __init__(self, start: Callable[[Outcome], object]) -> None:
        self.start = start

    def __await__(self) -> Generator[RecipeStep, Any, Any]:
        return (yield self)


class EventQueue:
    """Receives the hub's events for one key or prefix: `await queue.next()` returns the events of the next delivery.

    An EventReceiver must not call the hub, but a resumed recipe may: it could remove a watcher from the list that the hub is
    iterating over, and the next watcher would miss its event. So the recipe is resumed later in the turn (Member.chores).
    """

    def __init__(self, recipes: Recipes, key: bytes, range_end: bytes, start_revision: int) -> None:
        self._member = recipes.member
        self._waiting: Outcome | None = None
        self._is_scheduled = False
        self._arrived: deque[bytes] = deque()
        self._is_full = False
        self._error: EtcdError | None = None
        self._subscription: Subscription | None = None
        self._subscription = self._member.hub.subscribe(key, range_end, start_revision, receiver=self)

    def next(self) -> RecipeStep:
        """The next events, at least one. Raises CompactedError."""

        def start(outcome: Outcome) -> None:
            self._waiting = outcome
            self.hand_over()

        return RecipeStep(start)

    def deliver(self, subscription: Subscription, revision: int, events: bytes, count: int) -> bool:
        if len(self._arrived) >= MAX_ARRIVED:
            self._is_full = True
            return False
        self._arrived.append(events)
        self._schedule()
        return True

    def compacted(self, subscription: Subscription, compact_revision: int) -> None:
        self._subscription = None
        self._error = CompactedError(compact_revision=compact_revision)
        self._schedule()

    def _schedule(self) -> None:
        if self._waiting is not None and not self._is_scheduled:
            self._is_scheduled = True
            self._member.chores.append(self.hand_over)

    def hand_over(self) -> None:
        """Passes the received events to the recipe, if it waits for them."""
        self._is_scheduled = False
        if self._waiting is None or not (self._arrived or self._error):
            return
        waiting, self._waiting = self._waiting, None
        if not self._arrived:
            waiting(None, self._error)
            return
        events = self._arrived.popleft()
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
    """One running recipe: its call and user, the lease that it keeps alive, and its steps."""

    def __init__(self, recipes: Recipes, call: ServiceCall, who: AuthInfo) -> None:
        self.call = call
        self.member: Member = recipes.member
        self.lease = 0
        self._recipes = recipes
        self._user = who
        self._was_current = bool(who.user) and who.revision >= self.member.auth.revision
        self._coroutine: Coroutine[RecipeStep, Any, None] | None = None
        self._renew_tick = 0
        self._outcomes: list[tuple[Any, BaseException | None]] = []
        self._is_stepping = False
        self._waits_for_room: Outcome | None = None

    # ---- running ----

    def run(self, recipe: Coroutine[RecipeStep, Any, None]) -> None:
        self._coroutine = recipe
        self._resume(None, None)

    def _resume(self, value: Any, error: BaseException | None) -> None:
        """Resumes the recipe with the result of its step. Steps that end at once are handled in this loop, not recursively."""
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
        """Resumes the coroutine. Returns its next step, or None at its end."""
        try:
            return coroutine.throw(error) if error is not None else coroutine.send(value)
        except (StopIteration, CallCancelled):
            self._end()
        except EtcdError as rejection:
            self._end()
            # In etcd the recipe is a client inside the server, so errors reach the caller without their gRPC code.
            self.call.fail(codes.UNKNOWN, str(rejection))
        except Exception as bug:  # in the recipe
            self._end()
            self.call.fail(*status_of(InternalError(bug)))
            raise
        return None

    def _end(self) -> None:
        self._coroutine = None
        self._recipes.forget(self)
        self.call.when_cancelled(_nothing)

    def cancel(self) -> None:
        """The call has ended: raises CallCancelled in the recipe."""
        self._resume(None, CallCancelled())

    def tick(self) -> None:
        waiting = self._waits_for_room
        if waiting is not None and self.call.buffered_bytes <= HIGH_WATER_BYTES:
            self._waits_for_room = None
            waiting(None, None)
        if self.lease and self.member.now_tick >= self._renew_tick:
            lease = self.member.lessor.find(self.lease)
            if lease is not None:
                ticks_per_second = max(1000 // self.member.config.tick_ms, 1)
                self._renew_tick = self.member.now_tick + max(lease.ttl_s * ticks_per_second // 3, 1)
                self.member.leader_requests.renew(self.lease, lambda response: None)

    def _who(self) -> AuthInfo | None:
        """Returns the user for the next step, or None without authentication.

        A recipe may wait for hours. It must survive unrelated permission changes, while relevant ones apply to it.
        """
        auth = self.member.auth
        if not auth.is_enabled:
            return None
        return self._user._replace(revision=auth.revision) if self._was_current else self._user

    # ---- steps ----

    def txn(self, request: pb.TxnRequest) -> RecipeStep:
        """Returns a pb.TxnResponse whose header has the revision. Raises EmptyKeyError."""
        if not all(compare.key for compare in request.compare):
            raise EmptyKeyError
        return self._propose(ops.TXN, request, pb.TxnResponse)

    async def txn_that_creates(self, key: bytes, request: pb.TxnRequest) -> pb.TxnResponse:
        """Like `txn`, for requests that succeed if they create the key. If the call ends first, the key is deleted again."""
        try:
            return await self.txn(request)
        except CallCancelled:
            response = await RecipeStep(lambda outcome: None)  # the response of the transaction resumes the recipe
            if response.succeeded:
                self.send_off(ops.DELETE_RANGE, pb.DeleteRangeRequest(key=key))
            raise

    def delete(self, key: bytes) -> RecipeStep:
        """Returns a pb.DeleteRangeResponse. Raises EmptyKeyError."""
        if not key:
            raise EmptyKeyError
        return self._propose(ops.DELETE_RANGE, pb.DeleteRangeRequest(key=key), pb.DeleteRangeResponse)

    def _propose(self, op: int, request: Any, response_class: Any) -> RecipeStep:
        def start(outcome: Outcome) -> None:
            def done(applied: Applied) -> None:
                if applied.error is not None:
                    outcome(None, applied.error)
                else:
                    response = response_class.FromString(applied.body)
                    response.header.revision = applied.revision
                    outcome(response, None)

            self.member.propose(op, request.SerializeToString(), done, None, self._who())

        return RecipeStep(start)

    def send_off(self, op: int, request: Any) -> None:
        """Proposes a request without waiting for it, to clean up after a call that has ended."""
        self.member.propose(op, request.SerializeToString(), lambda applied: None, None, self._who())

    def range(self, request: pb.RangeRequest) -> RecipeStep:
        """Returns a pb.RangeResponse; linearizable."""

        def start(outcome: Outcome) -> None:
            def done(error: EtcdError | None) -> None:
                try:
                    if error is not None:
                        raise error
                    self.member.auth.check_range(self._who() or NOBODY, request.key, request.range_end)
                    applied = self.member.applier.range(request)
                    if applied.error is not None:
                        raise applied.error
                except EtcdError as rejection:
                    outcome(None, rejection)
                    return
                response = pb.RangeResponse.FromString(applied.body)
                response.header.revision = applied.revision
                outcome(response, None)

            self.member.read_barrier(done)

        return RecipeStep(start)

    def events(self, key: bytes, range_end: bytes, start_revision: int) -> EventQueue:
        """Watches a key or range that the user was allowed to read before. Call `close` on the result."""
        return EventQueue(self._recipes, key, range_end, start_revision)

    def room(self) -> RecipeStep:
        """Waits until the client's send buffer has room (backpressure). It is checked on every tick."""

        def start(outcome: Outcome) -> None:
            if self.call.buffered_bytes <= HIGH_WATER_BYTES:
                outcome(None, None)
            else:
                self._waits_for_room = outcome

        return RecipeStep(start)

    async def use_lease(self, lease: int) -> None:
        """Keeps the lease alive until the call completes. 0: grants a new one with SESSION_TTL_S."""
        if not lease:
            lease = self.member.new_lease_id()
            request = pb.LeaseGrantRequest(ID=lease, TTL=SESSION_TTL_S)
            await self._propose(ops.LEASE_GRANT, request, pb.LeaseGrantResponse)
        self.lease = lease

    async def wait_deleted(self, prefix: bytes, prefix_end: bytes, max_create_revision: int) -> None:
        """Waits until no key with the prefix has a create revision up to the given one. Watches only the newest of them, so that
        a deletion wakes only the next one in the queue."""
        youngest = pb.RangeRequest(
            key=prefix, range_end=prefix_end, max_create_revision=max_create_revision, limit=1,
            sort_target=pb.RangeRequest.CREATE, sort_order=pb.RangeRequest.DESCEND,
        )  # fmt: skip
        while True:
            found = await self.range(youngest)
            if not found.kvs:
                return
            queue = self.events(found.kvs[0].key, b"", found.header.revision)
            try:
                is_deleted = False
                while not is_deleted:
                    events = await queue.next()
                    is_deleted = any(event.type == pb.Event.DELETE for event in events)
            finally:
                queue.close()


def _nothing() -> None: ...


class Recipes:
    """The running recipes of a member. Call `tick` with every tick of the member."""

    def __init__(self, member: Member, authorizer: RpcAuthorizer) -> None:
        self.member = member
        self._authorizer = authorizer
        self._sessions: dict[ServiceCall, RecipeSession] = {}

    def start(
        self,
        call: ServiceCall,
        recipe: Callable[[RecipeSession], Coroutine[RecipeStep, Any, None]],
        *,
        is_stream: bool = False,
    ) -> None:
        """Runs recipe(session) for a call, with the call's user. If it is a stream, its handler must call `cancel` at its end."""

        def begin(who: AuthInfo) -> None:
            session = self._sessions[call] = RecipeSession(self, call, who)
            if not is_stream:
                call.when_cancelled(session.cancel)
            session.run(recipe(session))

        if self._authorizer.auth.is_enabled:
            self._authorizer.resolve(call, begin)
        else:
            begin(NOBODY)

    def handler(
        self, message_class: Any, recipe: Callable[[RecipeSession, Any], Coroutine[RecipeStep, Any, None]]
    ) -> UnaryHandler:
        """Builds the handler of a unary RPC: it runs recipe(session, request)."""
        return decoding(
            self.member, message_class, lambda call, request: self.start(call, lambda session: recipe(session, request))
        )

    def cancel(self, call: ServiceCall) -> None:
        session = self._sessions.get(call)
        if session is not None:
            session.cancel()

    def forget(self, session: RecipeSession) -> None:
        self._sessions.pop(session.call, None)

    def tick(self) -> None:
        for session in list(self._sessions.values()):
            session.tick()
