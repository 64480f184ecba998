"""A cluster without sockets and real time: tests decide when ticks happen and which messages arrive."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from random import Random
from typing import Any

from kvcluster import pb
from kvcluster.member import Member, MemberConfig, MemberRecord, PeerMessage, ops
from kvcluster.raft import MemoryStorage, Ready
from kvcluster.wal import DiskStorage
from tests.simulation.disk import Disk

MAX_ROUNDS = 1000


class Host:
    """Runs one member, with its storage.

    Attributes:
        is_cut: Whether all messages from and to it are lost.
        is_syncing: Whether it sends the messages of a Ready with committed entries, but does not apply them yet, like a
            leader whose disk is slow.
        disk: The disk with the log, or None for a log in memory.
        background_steps: The steps of background work per turn, or None for all.
    """

    def __init__(self, config: MemberConfig, disk: Disk | None = None) -> None:
        self.config = config
        self.disk = disk
        self.storage = self.open_log()
        self.background_steps: int | None = None
        self.member = Member(config, self.storage)
        self.is_cut = self.is_syncing = False
        self.unsynced: Ready | None = None
        self.read_indexes = 0

    def open_log(self) -> MemoryStorage | DiskStorage:
        voters = [record.id for record in self.config.members]
        if self.disk is None:
            return MemoryStorage(voters)
        return DiskStorage(self.disk, voters, snapshot_entries=self.config.snapshot_entries)

    def files(self) -> list[str]:
        return [] if self.disk is None else self.disk.names()

    def restart(self) -> None:
        """Starts the member again, with its disk, or with the same storage in memory."""
        if self.disk is not None:
            self.storage = self.open_log()
        self.config = replace(self.config, incarnation=self.config.incarnation + 1)
        self.member = Member(self.config, self.storage)

    def turn(self) -> list[PeerMessage]:
        """Processes everything that is ready, as a server's event loop does in one turn. Returns the messages to send."""
        sent: list[PeerMessage] = []
        if self.unsynced is not None and not self.is_syncing:
            self.member.advance(self.unsynced)
            self.unsynced = None
        for _ in range(MAX_ROUNDS):
            if self.unsynced is not None or not self.member.has_ready():
                break
            ready = self.member.ready()
            if ready.snapshot is not None:
                self.storage.apply_snapshot(ready.snapshot)
            self.storage.append(ready.entries)
            if ready.hard_state is not None:
                self.storage.set_hard_state(ready.hard_state)
            sent += ready.messages
            self.read_indexes += len(ready.read_states)
            if isinstance(self.storage, DiskStorage):
                self.storage.sync()
                self.storage.save_snapshot()
            if self.is_syncing and ready.committed:
                self.unsynced = ready
            else:
                self.member.advance(ready)
        else:
            raise AssertionError("the member always has something ready")
        steps = self.background_steps
        while (steps is None or steps > 0) and self.member.background():
            steps = None if steps is None else steps - 1
        return sent


class Network:
    """The hosts of a cluster by member id; network[id] is the member.

    The predicate `drop` selects the messages to lose. With `on_disk` the logs are on simulated disks, not in memory.
    """

    def __init__(self, count: int, *, on_disk: bool = False, **fields: Any) -> None:
        records = tuple(
            MemberRecord(id, f"m{id}", (f"http://p{id}",), (f"http://c{id}",)) for id in range(1, count + 1)
        )
        self.hosts = {
            record.id: Host(
                MemberConfig(id=record.id, members=records, seed=record.id, **fields),
                Disk(Random(0)) if on_disk else None,
            )
            for record in records
        }
        self.drop: Callable[[PeerMessage], bool] = lambda message: False

    def __getitem__(self, id: int) -> Member:
        return self.hosts[id].member

    def pump(self) -> None:
        """Runs all members and delivers their messages until there are no more."""
        for _ in range(MAX_ROUNDS):
            messages = [message for host in self.hosts.values() for message in self._turn(host)]
            if not messages:
                return
            for message in messages:
                receiver = self.hosts[message.to]
                if not receiver.is_cut and not self.drop(message):
                    receiver.member.receive(message)
        raise AssertionError("the members never stop sending messages")

    def _turn(self, host: Host) -> list[PeerMessage]:
        sent = host.turn()
        return [] if host.is_cut else sent

    def tick(self, count: int = 1, only: Sequence[int] = ()) -> None:
        """Lets time pass at all members, or only at some. Messages are delivered after each tick."""
        for _ in range(count):
            for id, host in self.hosts.items():
                if not only or id in only:
                    host.member.tick()
            self.pump()

    def settle(self) -> Member:
        """Waits until all members have a leader and have published their attributes. Returns the leader."""
        for _ in range(300):
            self.tick()
            leaders = [host.member for host in self.hosts.values() if host.member.is_leader]
            members = [host.member for host in self.hosts.values()]
            if len(leaders) == 1 and all(m.leader == leaders[0].id and m.is_published for m in members):
                return leaders[0]
        raise AssertionError("no leader")

    def check(self) -> None:
        """Checks the invariants of all members."""
        for host in self.hosts.values():
            host.member.check_invariants()

    def follower(self) -> Member:
        return next(host.member for host in self.hosts.values() if not host.member.is_leader)


class Results(list[Any]):
    """A `done` callback that collects the results it is called with."""

    def __call__(self, result: Any) -> None:
        self.append(result)

    @property
    def only(self) -> Any:
        """Returns the result, after checking that there is exactly one."""
        assert len(self) == 1, self
        return self[0]


def put(member: Member, key: bytes, value: bytes = b"v", **fields: Any) -> Results:
    results = Results()
    request = pb.PutRequest(key=key, value=value, **fields)
    member.propose(ops.PUT, request.SerializeToString(), results)
    return results


def grant(member: Member, id: int, ttl_s: int) -> Results:
    results = Results()
    member.propose(ops.LEASE_GRANT, pb.LeaseGrantRequest(ID=id, TTL=ttl_s).SerializeToString(), results)
    return results
