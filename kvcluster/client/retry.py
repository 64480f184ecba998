"""The client's retry policy: failover to the next endpoint, with exponential backoff and jitter.

    call to the current endpoint
      the member fails, retryable (errors.py) --> next endpoint, after a backoff if all have been tried --> call ...
      the member fails, outcome unknown       --> raises that error; the next call goes to the next endpoint
      the leader drops the proposal           --> the same endpoint, with the same backoff --> call ...
      the request is rejected                 --> raises that error
      timeout_s expires                       --> raises the last error, or CallTimeoutError for a write in flight

The backoff doubles from MIN_BACKOFF_S to MAX_BACKOFF_S, with 10 % jitter against a thundering herd (clientv3 waits 25
ms after it has tried a quorum). Each endpoint gets only a share of a read's timeout, because a frozen member accepts
connections and never responds. A write gets that share for connecting, and all the remaining time once it is sent.

The renewal of a lease is hedged instead: a late attempt stays in flight while the next endpoint is tried (`call_hedged`).

The member that has failed may have been the leader. So after a failover, a read precedes the first write (leader.py).

Upstream: client/v3/retry_interceptor.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from random import SystemRandom

from kvcluster import pb
from kvcluster.client.channel import Channel
from kvcluster.client.errors import is_endpoint_failure, is_retryable
from kvcluster.client.leader import PROBE_KEY
from kvcluster.client.pool import ChannelPool
from kvcluster.errors import CallTimeoutError, EtcdError, NotSupportedForLearnerError, ProposalDroppedError
from kvcluster.support.concurrency.tasks import Nursery
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.clock import backoff_s

MIN_BACKOFF_S = 0.025
"""clientv3's defaultBackoffWaitBetween."""
MAX_BACKOFF_S = 0.4
"""Less than half of the default election timeout (1 s), so that a new leader is found soon after its election."""
MIN_CALLER_TIMEOUT_S = 0.05
"""An attempt that is cancelled after this time counts as timed out, because callers set timeouts of their own.

An earlier cancellation says nothing about the endpoint, and causes no failover.
"""
HEDGE_DELAYS_S = (0.5, 0.5, 1.0, 1.0, 1.0, 1.0, 1.0)
"""The times between the attempts of a hedged call. After the last attempt, the call only waits.

The renewal of etcd's shortest lease (2 s) has 1.3 s, enough for three endpoints. The rest spans the default timeout.
"""


class Backoff:
    """The backoff state of one call or watch stream. It waits once after each round of all endpoints."""

    __slots__ = ("_round", "_failures")

    def __init__(self, endpoints: int) -> None:
        self._round = endpoints
        self._failures = 0

    async def wait(self) -> None:
        """Records a failure, and sleeps if all endpoints have been tried."""
        self._failures += 1
        rounds, rest = divmod(self._failures, self._round)
        if not rest:
            await unpatched.sleep(backoff_s(rounds, MIN_BACKOFF_S, MAX_BACKOFF_S) * SystemRandom().uniform(0.9, 1.1))


def is_rejected_by_learner(error: BaseException | None, pool: ChannelPool) -> bool:
    """Returns whether a learner has rejected the request, and there is another endpoint to try."""
    return isinstance(error, NotSupportedForLearnerError) and len(pool) > 1


async def _probe_leader(pool: ChannelPool, channel: Channel) -> None:
    """Makes one attempt at a linearizable read. Raises its error only if another endpoint may do better."""
    request = pb.RangeRequest(key=PROBE_KEY).SerializeToString()
    try:
        await channel.call("/etcdserverpb.KV/Range", request, require_leader=True)
    except EtcdError as error:
        # Other errors, such as a lack of permission for this key, say nothing about the write.
        if is_endpoint_failure(error):
            raise
    if pool.endpoint == channel.endpoint:  # unless another call has failed over meanwhile
        pool.is_leader_in_doubt = False


async def call_with_retry[T](
    pool: ChannelPool,
    attempt: Callable[[Channel], Awaitable[T]],
    *,
    is_read: bool,
    timeout_s: float,
    require_leader: bool = False,
    is_hedged: bool = False,
) -> T:
    """Runs `attempt` on a connected channel until it succeeds or must not be retried.

    When `timeout_s` expires, it raises the error of the last failed attempt. It raises CallTimeoutError if there is none,
    or if a write is in flight: an earlier error would wrongly say that the write had no effect. If the pool has a
    `write_timeout_s`, a write that was sent waits that long for its response instead. With `is_hedged`, the caller
    decides when an endpoint is too slow.
    """
    last_error: Exception | None = None
    is_writing = False
    endpoints = len(pool)
    backoff: Backoff | None = None
    write_timeout_s = pool.write_timeout_s
    share_s = timeout_s / min(endpoints, 3) if endpoints > 1 and not is_hedged else None
    try:
        async with asyncio.timeout(timeout_s) as call_timeout:
            deadline_s = call_timeout.when()
            while True:
                endpoint, started_s, is_writing = pool.endpoint, pool.loop.time(), False
                try:
                    # hot path: even a timeout of None has a cost
                    async with nullcontext() if share_s is None else asyncio.timeout(share_s) as attempt_timeout:
                        channel = await pool.acquire()
                        if not is_read:
                            if require_leader and pool.is_leader_in_doubt:
                                await _probe_leader(pool, channel)
                            if attempt_timeout is not None:
                                attempt_timeout.reschedule(None)
                            if write_timeout_s is not None:
                                call_timeout.reschedule(pool.loop.time() + write_timeout_s)
                            is_writing, last_error = True, None
                        return await attempt(channel)
                except asyncio.CancelledError:
                    if not is_hedged and pool.loop.time() - started_s >= MIN_CALLER_TIMEOUT_S:
                        pool.fail_over(endpoint, is_unresponsive=True)
                    pool.probe(endpoint)
                    raise
                except ProposalDroppedError as error:
                    # The leader is transferring its leadership. It would drop a forwarded write too, but silently.
                    last_error = error
                except Exception as error:
                    is_learner = is_rejected_by_learner(error, pool)
                    if not is_learner and not is_endpoint_failure(error):
                        raise
                    pool.fail_over(endpoint, is_unresponsive=isinstance(error, TimeoutError))
                    if is_writing and not is_learner and not is_retryable(error, is_read=False):
                        raise
                    last_error = error
                if is_writing and write_timeout_s is not None:  # the write was rejected, so none is in flight
                    call_timeout.reschedule(deadline_s)
                backoff = backoff or Backoff(endpoints)
                await backoff.wait()
    except TimeoutError as timeout:
        if last_error is not None and not isinstance(last_error, TimeoutError):
            raise last_error from last_error.__cause__
        if isinstance(timeout, EtcdError):
            raise
        raise CallTimeoutError(*timeout.args[:1], may_be_applied=is_writing) from timeout


async def call_hedged[T](pool: ChannelPool, attempt: Callable[[Channel], Awaitable[T]], *, timeout_s: float) -> T:
    """Like `call_with_retry` for a read, but a late attempt is not given up: the first response of any endpoint counts."""
    endpoint, started_s = pool.endpoint, pool.loop.time()
    if len(pool) == 1:
        # Only a new connection could do better. The probe leaves this call in flight.
        probe_timer = pool.loop.call_later(HEDGE_DELAYS_S[0], pool.probe, endpoint)
        try:
            return await call_with_retry(pool, attempt, is_read=True, timeout_s=timeout_s)
        finally:
            probe_timer.cancel()

    def record_and_attempt(channel: Channel) -> Awaitable[T]:
        nonlocal endpoint
        endpoint = channel.endpoint
        return attempt(channel)

    # A timeout that is shorter than usual must still reach three endpoints.
    delays_s = [min(delay_s, timeout_s / 3) for delay_s in HEDGE_DELAYS_S]
    calls: list[asyncio.Task[T]] = []
    try:
        async with Nursery(expected=STORE_ERRORS) as nursery:
            for delay_s in (*delays_s, None):
                call = call_with_retry(pool, record_and_attempt, is_read=True, timeout_s=timeout_s, is_hedged=True)
                calls.append(nursery.start(call, "hedged call to the store", is_daemon=True))
                done, _ = await asyncio.wait(calls, timeout=delay_s, return_when=asyncio.FIRST_COMPLETED)
                if done:
                    break
                pool.fail_over(endpoint)
    except asyncio.CancelledError:
        if pool.loop.time() - started_s >= MIN_CALLER_TIMEOUT_S:
            pool.fail_over(endpoint, is_unresponsive=True)
        raise
    return done.pop().result()
