"""Every pair of faults during the retries of one call or of a keep-alive, in virtual time and without a server.

A test of one fault shows that the client retries. Only a second fault shows whether the retry has kept anything from the first.
"""

from __future__ import annotations

import asyncio
from enum import Enum, auto
from itertools import pairwise, product
from random import Random
from typing import Any

import pytest

from kvcluster import errors, pb
from kvcluster.client import parse_endpoints
from kvcluster.client.endpoints import Endpoint
from kvcluster.client.interface import LeaseInfo
from kvcluster.client.keepalive import keep_alive
from kvcluster.client.leader import PROBE_KEY
from kvcluster.client.pool import ChannelPool
from kvcluster.client.remote import RemoteClient
from kvcluster.errors import LeaseLost
from tests.kvcluster.failover.virtual import in_virtual_time

TIMEOUT_S = 0.3
ENDPOINTS = parse_endpoints("a:1,b:1,c:1")


@pytest.fixture(autouse=True)
def same_jitter(monkeypatch: pytest.MonkeyPatch) -> None:
    random = Random(0)
    monkeypatch.setattr("kvcluster.client.retry.SystemRandom", lambda: random)


class Reply(Enum):
    """What happens to one attempt."""

    OK = auto()
    DENIED = auto()
    EXPIRED_TOKEN = auto()
    # The request had no effect.
    NOT_SENT = auto()
    NO_LEADER = auto()
    DROPPED = auto()
    LEARNER = auto()
    # A write has an unknown outcome.
    LOST = auto()
    TIMED_OUT = auto()
    LEADER_CHANGED = auto()
    STOPPED = auto()
    SILENT = auto()


def build_error(reply: Reply) -> Exception:
    if reply in (Reply.NOT_SENT, Reply.LOST):
        return errors.ConnectionLostError(reply.name, maybe_sent=reply is Reply.LOST)
    return {
        Reply.DENIED: errors.PermissionDeniedError,
        Reply.EXPIRED_TOKEN: errors.InvalidAuthTokenError,
        Reply.NO_LEADER: errors.NoLeaderError,
        Reply.DROPPED: errors.ProposalDroppedError,
        Reply.LEARNER: errors.NotSupportedForLearnerError,
        Reply.TIMED_OUT: errors.RequestTimeoutError,
        Reply.LEADER_CHANGED: errors.LeaderChangedError,
        Reply.STOPPED: errors.StoppedError,
        Reply.SILENT: errors.CallTimeoutError,
    }[reply]()


class Members:
    """All members of a cluster. They give the `replies` in order, and the last one again and again.

    Attributes:
        probe_replies: The replies to the first reads that look for a leader. Later ones succeed.
        attempts: The endpoint, the time and the reply of each request, except those reads.
        unprobed_writes: The writes to another endpoint than the last request's.
    """

    def __init__(self, replies: tuple[Reply, ...], probe_replies: tuple[Reply, ...] = ()) -> None:
        self.replies = replies
        self.probe_replies = list(probe_replies)
        self.attempts: list[tuple[Endpoint, float, Reply]] = []
        self.unprobed_writes = 0
        self._probed_endpoint = ENDPOINTS[0]

    async def open_channel(self, endpoint: Endpoint, *_: object) -> ScriptedChannel:
        return ScriptedChannel(self, endpoint)

    def choose_reply(self, endpoint: Endpoint, path: str, payload: bytes) -> Reply:
        if path.endswith("/Range") and pb.RangeRequest.FromString(payload).key == PROBE_KEY:
            reply = self.probe_replies.pop(0) if self.probe_replies else Reply.OK
            if reply in (Reply.OK, Reply.DENIED, Reply.EXPIRED_TOKEN):
                self._probed_endpoint = endpoint
            return reply
        if path.endswith("/Authenticate"):
            return Reply.OK
        if path.endswith("/Put") and endpoint != self._probed_endpoint:
            self.unprobed_writes += 1
        reply = self.replies[min(len(self.attempts), len(self.replies) - 1)]
        self.attempts.append((endpoint, asyncio.get_running_loop().time(), reply))
        return reply


class ScriptedChannel:
    is_closed = False
    ping_timeout_s = 0.0

    def __init__(self, members: Members, endpoint: Endpoint) -> None:
        self._members = members
        self.endpoint = endpoint
        self.is_usable = True

    async def call(self, path: str, payload: bytes, *, require_leader: bool = False) -> bytes:
        reply = self._members.choose_reply(self.endpoint, path, payload)
        if reply is Reply.SILENT:
            await asyncio.Event().wait()
        if reply is not Reply.OK:
            raise build_error(reply)
        return b""

    async def probe(self) -> bool:
        return True

    def drain(self) -> None:
        self.is_usable = False

    close = drain


async def call(
    members: Members, method: str, endpoints: int, write_timeout_s: float | None, user: str = ""
) -> tuple[Any, float]:
    """Returns the error of a call or None, and its duration."""
    loop = asyncio.get_running_loop()
    pool = ChannelPool(ENDPOINTS[:endpoints])
    pool.write_timeout_s = write_timeout_s
    started_s, error = loop.time(), None
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("kvcluster.client.pool.open_channel", members.open_channel)
        async with RemoteClient(pool, timeout_s=TIMEOUT_S, user=user) as client:
            try:
                await (client.put(b"k", b"v") if method == "put" else client.get(b"k"))
            except Exception as raised:
                error = raised
    return error, loop.time() - started_s


def find_retried_replies(method: str, endpoints: int) -> list[Reply]:
    retried = [Reply.NOT_SENT, Reply.NO_LEADER, Reply.DROPPED]
    if endpoints > 1:
        retried.append(Reply.LEARNER)
    if method == "get":
        retried += [Reply.LOST, Reply.TIMED_OUT, Reply.LEADER_CHANGED, Reply.STOPPED]
        if endpoints > 1:
            retried.append(Reply.SILENT)
    return retried


@pytest.mark.parametrize("endpoints", [1, 3])
@pytest.mark.parametrize(("method", "write_timeout_s"), [("get", None), ("put", None), ("put", 10.0)])
def test_a_call_is_retried_only_while_that_is_safe(method: str, write_timeout_s: float | None, endpoints: int):
    retried = find_retried_replies(method, endpoints)

    async def check(replies: tuple[Reply, ...]) -> None:
        members = Members(replies)
        error, duration_s = await call(members, method, endpoints, write_timeout_s)
        *earlier, (_, last_sent_s, last) = members.attempts
        assert all(reply in retried for _, _, reply in earlier), replies

        # The error describes the last attempt. Only a read may name an earlier cause in place of its timeout.
        if last is Reply.OK:
            assert error is None, replies
        elif last is not Reply.SILENT or method == "put":
            assert repr(error) == repr(build_error(last)), replies
        else:
            assert repr(error) in [repr(build_error(reply)) for reply in replies], replies

        if last is Reply.SILENT and write_timeout_s:
            assert asyncio.get_running_loop().time() - last_sent_s == pytest.approx(write_timeout_s), replies
        elif last is Reply.SILENT or last in retried:
            assert duration_s == pytest.approx(TIMEOUT_S), replies
            assert len(members.attempts) < 20, "the attempts have no backoff"

        # Each failure leads to another member, except that a leader which drops a proposal is asked again.
        for (endpoint, _, reply), (next_endpoint, _, _) in pairwise(members.attempts):
            assert (next_endpoint == endpoint) == (endpoints == 1 or reply is Reply.DROPPED), replies
        assert not members.unprobed_writes, replies

    async def main() -> None:
        for replies in [*product(Reply), *product(retried, Reply)]:
            await check(replies)

    in_virtual_time(main())


def test_a_fault_of_the_read_before_a_write_does_not_fail_the_write():
    """After a failover, a read looks for the leader. The write has not been sent, so any fault of that read is harmless."""

    async def main() -> None:
        for probe_reply in Reply:
            if probe_reply is not Reply.DROPPED:
                members = Members((Reply.NO_LEADER, Reply.OK), (probe_reply,))
                error, _ = await call(members, "put", 3, None)
                assert error is None and len(members.attempts) == 2, probe_reply
                assert members.unprobed_writes == (probe_reply is Reply.LEARNER), probe_reply

    in_virtual_time(main())


@pytest.mark.parametrize("method", ["get", "put"])
def test_the_attempt_after_a_new_login_is_retried_like_any_other(method: str):
    async def main() -> None:
        for reply in Reply:
            members = Members((Reply.EXPIRED_TOKEN, reply, Reply.OK))
            error, _ = await call(members, method, 3, None, user="alice")
            is_retried = reply in find_retried_replies(method, 3)
            assert len(members.attempts) == 2 + is_retried, reply
            assert (error is None) == (is_retried or reply is Reply.OK), reply

    in_virtual_time(main())


def test_a_failover_during_the_read_before_a_write_needs_another_read(monkeypatch: pytest.MonkeyPatch):
    members = Members((Reply.OK,))
    monkeypatch.setattr("kvcluster.client.pool.open_channel", members.open_channel)

    async def main() -> None:
        pool = ChannelPool(ENDPOINTS)
        async with RemoteClient(pool) as client:
            pool.fail_over(ENDPOINTS[0])
            writing = asyncio.create_task(client.put(b"k", b"v"))
            await asyncio.sleep(0)
            pool.fail_over(ENDPOINTS[1])  # as another call does
            await writing
            await client.put(b"k", b"v")
        assert [endpoint for endpoint, _, _ in members.attempts] == ENDPOINTS[1:]
        assert not members.unprobed_writes

    in_virtual_time(main())


def test_a_member_that_was_silent_is_used_again_once_it_accepts_a_connection(monkeypatch: pytest.MonkeyPatch):
    members = Members((Reply.SILENT, *[Reply.NO_LEADER] * 5, Reply.OK))
    monkeypatch.setattr("kvcluster.client.pool.open_channel", members.open_channel)

    async def main() -> None:
        async with RemoteClient(ChannelPool(ENDPOINTS)) as client:
            await client.get(b"k")

    in_virtual_time(main())
    assert "".join(endpoint.host for endpoint, _, _ in members.attempts) == "abcbcab"


# ---- keep_alive ----

TTL_S = 30


class Renewal(Enum):
    OK = auto()
    SLOW = auto()
    SHORTER_TTL = auto()
    FAILS = auto()
    FAILS_SLOWLY = auto()
    SILENT = auto()
    GONE = auto()


class ScriptedLease:
    """Treats the renewals in order, and the last one again and again.

    Attributes:
        expiry_s: The earliest time at which the server may revoke the lease.
        attempts: The time and the treatment of each renewal.
    """

    def __init__(self, renewals: tuple[Renewal, ...]) -> None:
        self._renewals = renewals
        self._loop = asyncio.get_running_loop()
        self.expiry_s = self._loop.time() + TTL_S
        self.attempts: list[tuple[float, Renewal]] = []

    async def keep_alive_once(self, id: int) -> LeaseInfo:
        started_s = self._loop.time()
        renewal = self._renewals[min(len(self.attempts), len(self._renewals) - 1)]
        self.attempts.append((started_s, renewal))
        assert len(self.attempts) <= 15, "the renewals are a busy loop"
        if renewal in (Renewal.SLOW, Renewal.FAILS_SLOWLY):
            await asyncio.sleep(4)
        if renewal is Renewal.SILENT:
            await asyncio.Event().wait()
        if renewal is Renewal.GONE:
            self.expiry_s = started_s
            raise errors.LeaseNotFoundError
        if renewal in (Renewal.FAILS, Renewal.FAILS_SLOWLY):
            raise errors.NoLeaderError
        ttl_s = 20 if renewal is Renewal.SHORTER_TTL else TTL_S
        self.expiry_s = started_s + ttl_s
        return LeaseInfo(id, ttl_s, ttl_s)


@pytest.mark.parametrize("outage", [Renewal.FAILS, Renewal.SILENT])
def test_a_block_is_interrupted_exactly_when_its_lease_may_have_expired(outage: Renewal):
    async def main() -> None:
        for renewals in product(Renewal, Renewal):
            lease = ScriptedLease((*renewals, outage))
            with pytest.raises(LeaseLost):
                async with keep_alive(lease, 1, ttl_s=TTL_S):  # type: ignore[arg-type]
                    await asyncio.Event().wait()
            assert asyncio.get_running_loop().time() == pytest.approx(lease.expiry_s), renewals
            # Neither one fault nor two take so long that no further attempt is left.
            assert Renewal.GONE in renewals or len(lease.attempts) >= 3, renewals

    in_virtual_time(main())


async def test_a_lost_lease_does_not_swallow_a_cancellation():
    async def work() -> None:
        async with keep_alive(ScriptedLease((Renewal.GONE,)), 1, ttl_s=TTL_S):  # type: ignore[arg-type]
            working.cancel()  # in the same turn of the event loop as the loss of the lease
            await asyncio.Event().wait()

    working = asyncio.create_task(work())
    await asyncio.wait([working])
    assert working.cancelled()


async def test_a_lease_that_is_lost_after_the_last_await_of_the_block_raises():
    with pytest.raises(LeaseLost):
        async with keep_alive(ScriptedLease((Renewal.OK,)), 1, ttl_s=TTL_S) as kept:  # type: ignore[arg-type]
            kept._give_up(ZeroDivisionError())
