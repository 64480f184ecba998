"""A round with three members, whose clients write and watch during the faults.

After the last fault, every running member must serve, and every client of such a member must write again. Each
acknowledged write must be in each member, and must have reached each watch once and in order.
"""

from __future__ import annotations

import asyncio
import itertools
import secrets
from collections.abc import Sequence
from contextlib import ExitStack, suppress

from kvcluster.client import RemoteClient, Watcher, connect, prefix_end
from tests.connections.members import CALL_ERRORS, Member, retry
from tests.connections.plan import Disturb, Move, StorePlan, Vanish
from tests.connections.relay import Fault
from tests.connections.rounds import Limit, Round
from tests.helpers.ports import free_ports
from tests.histories.faults import wait_until
from tests.simulation import Violation

PREFIX = b"written/"
WRITE_TIMEOUT_S = 1.0
WRITE_PAUSE_S = 1.5
"""A writer has no open call for most of the time, so a keepalive that needs one does not help it."""

Write = tuple[int, bytes]
"""A revision and its key. Each key is written once."""


class Clients:
    """A writer and a watcher with the same endpoints. Each has its own connections, and must recover by itself."""

    def __init__(self, members: Sequence[Member]) -> None:
        self.members = members
        self.name = "+".join(member.name for member in members)
        self.acknowledged: list[Write] = []
        self.watched: list[Write] = []

    async def start(self, round: Round) -> None:
        writer = await self.connect(round)
        watcher = await self.connect(round)
        watch = await retry(lambda: watcher.watch(PREFIX, prefix_end(PREFIX), start_revision=1))
        round.start_task(self._write(writer))
        round.start_task(self._watch(watch))

    async def connect(self, round: Round) -> RemoteClient:
        urls = [member.client_url for member in self.members]
        client = await retry(lambda: connect(urls, timeout_s=WRITE_TIMEOUT_S, tls=self.members[0].client_tls))
        return await round.stack.enter_async_context(client)

    async def _write(self, client: RemoteClient) -> None:
        for number in itertools.count():
            key = PREFIX + f"{self.name}/{number}".encode()
            with suppress(*CALL_ERRORS):
                result = await client.put(key, b"")
                self.acknowledged.append((result.revision, key))
            await asyncio.sleep(WRITE_PAUSE_S)

    async def _watch(self, watch: Watcher) -> None:
        async for batch in watch:
            self.watched += [(event.kv.mod_revision, event.kv.key) for event in batch.events]

    async def check_recovery(self, round: Round, revision: int) -> None:
        """Waits until both clients have come past a revision."""
        async with round.within(Limit.STORE_CLIENT, f"the writer at {self.name} did not recover"):
            await wait_until(lambda: _last_revision(self.acknowledged) > revision)
        async with round.within(Limit.STORE_CLIENT, f"the watch at {self.name} did not recover"):
            await wait_until(lambda: _last_revision(self.watched) > revision)


def _last_revision(writes: Sequence[Write]) -> int:
    return writes[-1][0] if writes else 0


def check_writes(stored: list[Write], acknowledged: list[Write], watched: list[Write]) -> None:
    """Compares a member's keys, in the order of their revisions, with what clients saw earlier. Raises Violation."""
    if lost := set(acknowledged) - set(stored):
        raise Violation(f"acknowledged writes were lost: {sorted(lost)}")
    if watched != stored[: len(watched)]:
        raise Violation(f"a watch saw {watched}, but the store has {stored}")


async def check_quorum(round: Round, members: Sequence[Member], moment: str) -> int:
    """Writes through each running member, and returns the last revision."""
    for member in members:
        if member.is_running:
            async with round.within(Limit.QUORUM, f"{moment}, {member.name} did not serve"):
                result = await member.call(lambda client: client.put(b"check", b""))
    return result.revision


async def check_members_kept_writes(round: Round, members: Sequence[Member], all_clients: Sequence[Clients]) -> None:
    # Copies, because the clients go on while the members are read.
    seen = [(list(clients.acknowledged), list(clients.watched)) for clients in all_clients]
    round.restart_deadlines()
    for member in members:
        async with round.within(Limit.QUORUM, f"{member.name} did not list its keys"):
            result = await member.call(lambda client: client.range(PREFIX, prefix_end(PREFIX)))
        stored = sorted((kv.mod_revision, kv.key) for kv in result.kvs)
        for acknowledged, watched in seen:
            check_writes(stored, acknowledged, watched)
    round.acknowledged = sum(len(acknowledged) for acknowledged, _ in seen)


class StoreRound:
    def __init__(self, round: Round, plan: StorePlan) -> None:
        self._round = round
        self._plan = plan
        self._members: list[Member] = []
        self._clients: list[Clients] = []

    async def run(self) -> None:
        """Raises Violation."""
        await self._start_members()
        await check_quorum(self._round, self._members, "after the start")
        await self._start_clients()

        for step in self._plan.steps:
            match step:
                case Disturb():
                    await self._round.disturb(step)
                case Vanish():
                    await self._vanish(step)
                case Move():
                    await self._move(step)

        if self._plan.victim is not None:
            victim = self._members[self._plan.victim]
            await victim.kill()
            await self._check_recovery(f"after {victim.name} was killed")
            await victim.start(self._members)
        await self._check_recovery("after the last fault")
        await check_members_kept_writes(self._round, self._members, self._clients)

    async def _start_members(self) -> None:
        secret = self._round.host.directory / "secret"
        secret.touch(mode=0o600)
        secret.write_text(secrets.token_hex())
        for number, scheme in enumerate(self._plan.schemes):
            peer = await self._round.add_relay(f"m{number}-peer")
            client = await self._round.add_relay(f"m{number}-client")
            member = Member(self._round, f"m{number}", peer, client, scheme, self._plan.certificates)
            if self._plan.has_secret:
                member.flags.append(f"--peer-secret-file={secret}")
            self._members.append(member)
        for member in self._members:
            await member.start(self._members)

    async def _start_clients(self) -> None:
        self._clients = [Clients([member]) for member in self._members]
        self._clients.append(Clients(self._members))
        async with self._round.within(Limit.START, "the clients did not start"):
            for clients in self._clients:
                await clients.start(self._round)
            await wait_until(lambda: all(clients.acknowledged for clients in self._clients))
        self._round.restart_deadlines()

    async def _vanish(self, step: Vanish) -> None:
        member = self._members[step.member]
        relays = (member.peer, member.client)
        with ExitStack() as stack:
            injections = [stack.enter_context(relay.inject(Fault.SILENCE)) for relay in relays]
            for other in self._members:  # the connections that the member has dialed pass the relays of its peers
                stack.enter_context(other.peer.hide_closes())
            await member.kill()
            await self._round.hold(injections, step.duration_s)
        for relay in relays:
            relay.move_target()
        await member.start(self._members)

    async def _move(self, step: Move) -> None:
        member = self._members[step.member]
        absent = None if step.absent is None else self._members[step.absent]
        if absent is not None:
            await absent.kill()
        await check_quorum(self._round, self._members, f"before {member.name} moved")

        [port] = free_ports(1)
        url = f"{step.scheme}://127.0.0.1:{port}"

        async def update(client: RemoteClient) -> None:
            own = next(listed for listed in await client.members() if listed.name == member.name)
            if url not in own.peer_urls:  # an attempt that timed out may have been applied
                await client.member_update(own.id, [url])

        self._round.restart_deadlines()
        async with self._round.within(Limit.QUORUM, f"the update of {member.name} did not succeed"):
            await member.call(update)
        await member.kill()
        # Nothing listens at the old URL any more. So a quorum with this member proves that the move acted.
        await member.peer.move(port)
        member.scheme = step.scheme
        await member.start(self._members)
        await check_quorum(self._round, self._members, f"after {member.name} moved")

        if absent is not None:
            [witness] = [other for other in self._members if other not in (member, absent)]
            await witness.kill()
            await absent.start(self._members)
            await check_quorum(self._round, self._members, f"after {absent.name} missed the move of {member.name}")
            await witness.start(self._members)

    async def _check_recovery(self, moment: str) -> None:
        revision = await check_quorum(self._round, self._members, moment)
        for clients in self._clients:
            if any(member.is_running for member in clients.members):
                await clients.check_recovery(self._round, revision)
