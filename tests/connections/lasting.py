"""A round in which one of three members stays broken, while members restart. All clients have all endpoints.

The checks run after the member broke, and after each restart. They demand what the same rounds show on etcd 3.6.4:

- A writer, a watch, a lease's keep-alive and an API server that connected before the fault work again.
- A new client works at its first attempt, be it ours or etcdctl.
- If the broken member completes an HTTP/2 handshake, it serves. That is all that gRPC's load balancer goes by.

etcd fails in two cases, so a round only reports them as tolerated:

- A member that is cut off while it runs still completes handshakes. Until it restarts, etcdctl's puts and watches
  fail whenever they pick that member. Keep-alives move on to another one.
- A member with a wrong peer port can lead. Its followers then renew no lease, because they forward renewals to its peer URL.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from kvcluster.client import RemoteClient, connect
from kvcluster.client.keepalive import keep_alive
from kvcluster.errors import LeaseLost
from kvcluster.support.security.pki import issue_client, issue_serving, make_ca, write_pair
from tests.connections.etcdctl import Etcdctl
from tests.connections.members import CALL_ERRORS, Member, retry
from tests.connections.plan import MEMBERS, Certificates, Defect, LastingPlan, Restart
from tests.connections.relay import Fault
from tests.connections.revocations import Revocations
from tests.connections.rounds import Limit, Round
from tests.connections.store import Clients, check_members_kept_writes, check_quorum
from tests.histories.faults import POLL_S
from tests.simulation import Violation

SETTLE_S = 3
"""More than two election timeouts, after which a member knows that it has no leader. Clients redial several times meanwhile."""
TTL_S = 12
"""The TTL of leases, and the timeout of new clients. A third of it goes to one endpoint, which is enough on a busy host."""
ATTEMPTS = 3
"""A busy host can cause an election, which fails calls on etcd too. Only then are new clients checked again."""


async def run_lasting_round(round: Round, plan: LastingPlan) -> None:
    """Raises Violation."""
    scheme = "https" if plan.certificates is Certificates.MUTUAL else "http"
    members = []
    for number in MEMBERS:
        peer = await round.add_relay(f"m{number}-peer")
        client = await round.add_relay(f"m{number}-client")
        members.append(Member(round, f"m{number}", peer, client, scheme, plan.certificates))
    for member in members:
        await member.start(members)
    await check_quorum(round, members, "after the start")

    async with round.within(Limit.START, "no member had the role that should break"):
        broken = await _find_member(members, is_leader=plan.breaks_leader)
    members.remove(broken)
    members.insert(plan.position, broken)
    await _LastingRound(round, plan, members).run()


async def _find_member(members: Sequence[Member], *, is_leader: bool) -> Member:
    while True:
        for member in members:
            status = await member.call(lambda client: client.status())
            if (status.leader == status.member_id) == is_leader:
                return member
        await asyncio.sleep(POLL_S)


async def _find_problems(*checks: Awaitable[None]) -> list[str]:
    """Runs the checks at once and each to its end, so that one violation does not hide another."""
    problems = []
    for result in await asyncio.gather(*checks, return_exceptions=True):
        if isinstance(result, Violation):
            problems.append(str(result))
        elif isinstance(result, BaseException):
            raise result
    return problems


class _LastingRound:
    def __init__(self, round: Round, plan: LastingPlan, members: Sequence[Member]) -> None:
        self._round = round
        self._plan = plan
        self._members = members
        self._broken = members[plan.position]
        self._healthy = [member for member in members if member is not self._broken]
        self._urls = [member.client_url for member in members]
        self._tls = self._broken.client_tls
        self._clients = Clients(members)
        self._revocations = Revocations(round)
        self._was_cut_off_while_running = plan.defect is Defect.CUT_OFF
        self._problems: list[str] = []

    async def run(self) -> None:
        await self._revocations.start(self._members, checks=1 + len(self._plan.restarts))
        async with self._round.within(Limit.START, "the clients did not start"):
            await self._clients.start(self._round)
            holder = await retry(lambda: connect(self._urls, tls=self._tls))
            self._round.stack.push_async_callback(holder.close)

        await self._break_member()
        await self._check(f"after {self._broken.name} broke", holder)
        for restart in self._plan.restarts:
            await self._restart(restart)
            await self._check(f"after {restart}", holder)
        if self._problems:
            raise Violation("\n    ".join(self._problems))
        await check_members_kept_writes(self._round, self._healthy, [self._clients])

    async def _break_member(self) -> None:
        broken = self._broken
        match self._plan.defect:
            case Defect.DOWN:
                await broken.kill()
                await broken.peer.close()
                await broken.client.close()
            case Defect.FROZEN:
                self._round.stack.enter_context(broken.client.inject(Fault.SILENCE))
                await self._cut_off()
            case Defect.CUT_OFF:
                await self._cut_off()
            case Defect.WRONG_CERTIFICATE:
                directory = self._round.host.directory
                authority = make_ca()
                write_pair(directory, "wrong-server", issue_serving(authority, ["127.0.0.1"]))
                write_pair(directory, "wrong-client", issue_client(authority, "peer", []))
                broken.flags += [  # the last value of a flag counts
                    f"--peer-cert-file={directory}/wrong-server.crt",
                    f"--peer-key-file={directory}/wrong-server.key",
                    f"--peer-client-cert-file={directory}/wrong-client.crt",
                    f"--peer-client-key-file={directory}/wrong-client.key",
                ]
                await self._restart(Restart.BROKEN)
            case Defect.WRONG_PORT:
                await broken.kill()
                await broken.peer.close()  # the relay has the advertised port
                await broken.start(self._members)

    async def _cut_off(self) -> None:
        stack = self._round.stack
        incoming = stack.enter_context(self._broken.peer.inject(Fault.SILENCE))
        is_from_broken = partial(self._round.host.has_dialed, self._broken.name)
        outgoing = [stack.enter_context(member.peer.inject(Fault.SILENCE, is_from_broken)) for member in self._healthy]
        await self._round.hold([incoming, *outgoing], duration_s=0)

    async def _restart(self, restart: Restart) -> None:
        if restart in (Restart.HEALTHY, Restart.ALL):
            for member in self._healthy:
                await member.kill()
        if restart in (Restart.BROKEN, Restart.ALL) and self._broken.is_running:
            await self._broken.kill()
            await self._broken.start(self._members)
            self._was_cut_off_while_running = False
        if restart is Restart.BROKEN:
            return
        if restart is not Restart.ROLLING:
            await asyncio.sleep(SETTLE_S)  # the clients find only the broken member
        for member in self._healthy:
            await member.kill()
            await member.start(self._members)

    async def _check(self, moment: str, holder: RemoteClient) -> None:
        revision = await check_quorum(self._round, self._healthy, moment)
        problems = await _find_problems(
            self._clients.check_recovery(self._round, revision),
            self._tolerate_unreachable_leader(self._check_keep_alive(holder)),
            self._revocations.check(self._healthy[0]),
            self._check_new_clients(),
        )
        self._problems += [f"{moment}, {problem}" for problem in problems]

    async def _call_healthy[T](self, request: Callable[[RemoteClient], Awaitable[T]]) -> T:
        try:
            return await asyncio.wait_for(self._healthy[0].call(request), Limit.QUORUM.value)
        except TimeoutError:
            raise Violation(f"{self._healthy[0].name} stopped serving") from None

    async def _tolerate_unreachable_leader(self, check: Awaitable[None]) -> None:
        """Runs a check of a lease, and tolerates its failure under a leader with a wrong peer port."""
        try:
            await check
        except Violation as violation:
            if self._plan.defect is not Defect.WRONG_PORT:
                raise
            status = await self._call_healthy(lambda client: client.status())
            members = await self._call_healthy(lambda client: client.members())
            if not any(member.id == status.leader and member.name == self._broken.name for member in members):
                raise
            self._round.tolerated.append(str(violation))

    async def _check_keep_alive(self, holder: RemoteClient) -> None:
        lease = await self._call_healthy(lambda client: client.grant(TTL_S))
        try:
            async with keep_alive(holder, lease):
                await asyncio.sleep(TTL_S + 1)  # etcd looks for expired leases twice per second
                leases = await self._call_healthy(lambda client: client.leases())
        except LeaseLost as error:
            raise Violation(f"our client lost its lease: {error}") from None
        if lease.id not in leases:
            raise Violation("a lease expired while our client kept it alive")

    async def _check_new_clients(self) -> None:
        for _ in range(ATTEMPTS):
            await asyncio.sleep(SETTLE_S)
            before = await self._call_healthy(lambda client: client.status())
            problems = await _find_problems(self._check_new_writer(), self._check_new_watch(), self._check_balancers())
            if not problems:
                return
            after = await self._call_healthy(lambda client: client.status())
            if after.raft_term == before.raft_term:
                break
            self._round.tolerated += [f"during an election, {problem}" for problem in problems]
        raise Violation("; ".join(problems))

    async def _check_new_writer(self) -> None:
        try:
            async with await connect(self._urls, timeout_s=TTL_S, tls=self._tls) as client:
                await client.put(b"check", b"")
        except CALL_ERRORS as error:
            raise Violation(f"the put of a new client failed: {error!r}") from None

    async def _check_new_watch(self) -> None:
        written = await self._call_healthy(lambda client: client.put(b"event", b""))
        try:
            async with await connect(self._urls, timeout_s=TTL_S, tls=self._tls) as client:
                watch = await client.watch(b"event", start_revision=written.revision)
                await asyncio.wait_for(anext(aiter(watch)), TTL_S)
        except CALL_ERRORS as error:
            raise Violation(f"the watch of a new client missed its event: {error!r}") from None

    async def _check_balancers(self) -> None:
        """Checks the clients that send their calls to any endpoint that is connected."""
        written = await self._call_healthy(lambda client: client.put(b"event", b""))
        lease = await self._call_healthy(lambda client: client.grant(TTL_S))
        checks = [self._tolerate_cut_off_member(self._check_handshake())]
        if self._round.host.etcdctl is not None:
            etcdctl = Etcdctl(self._round.host.etcdctl, self._urls, self._tls, TTL_S)
            checks += [
                self._tolerate_cut_off_member(etcdctl.check_put("check")),
                self._tolerate_cut_off_member(etcdctl.check_watch("event", written.revision)),
                self._tolerate_unreachable_leader(etcdctl.check_keep_alive(lease.id)),
            ]
        if problems := await _find_problems(*checks):
            raise Violation("; ".join(problems))

    async def _tolerate_cut_off_member(self, check: Awaitable[None]) -> None:
        """Runs a check, and tolerates its failure until the member that was cut off has restarted."""
        try:
            await check
        except Violation as violation:
            if not self._was_cut_off_while_running:
                raise
            self._round.tolerated.append(str(violation))

    async def _check_handshake(self) -> None:
        """Finds with certainty the member that etcdctl picks only by chance."""
        name = self._broken.name
        try:
            client = await connect(self._broken.client_url, timeout_s=SETTLE_S, tls=self._tls)
        except CALL_ERRORS:
            return
        async with client:
            client.timeout_s = TTL_S
            try:
                await client.put(b"check", b"")
            except CALL_ERRORS:
                raise Violation(f"{name} completed a handshake, but did not serve") from None
        if (
            self._plan.defect is not Defect.WRONG_PORT
        ):  # with a wrong port, etcd works over the connections that it dials
            raise AssertionError(f"no evidence: {name} {self._plan.defect}, but it serves")
