"""A host with flags and a data directory, from which its member finds out who it is.

The start follows kvcluster/server/member_server.py, joining.py and data_dir.py, and calls the same deciding functions.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from random import Random
from typing import Protocol
from zlib import crc32

from kvcluster.apply import State
from kvcluster.errors import ConfigError, LostDataError
from kvcluster.lease import Lessor
from kvcluster.member import MemberConfig, MemberRecord, PeerMessage, member_id
from kvcluster.member.backup import Backup
from kvcluster.member.force_new_cluster import remove_other_members
from kvcluster.member.restore import EXPORT_ITEMS, convert_backup
from kvcluster.mvcc import Store
from kvcluster.peer.gatekeeper import Gatekeeper, check_flags
from kvcluster.peer.identity import (
    Identity,
    build_identity,
    build_joining_identity,
    find_joining_member,
    has_started_before,
    identity_from_json,
    identity_to_json,
    start_new_history,
)
from kvcluster.peer.protocol import HistoryId
from kvcluster.raft import ConfState, Entry, HardState, Snapshot
from kvcluster.watch import WatchHub
from tests.simulation.checkers import ElectionSafety, LogMatching, StateEquality
from tests.simulation.disk import Disk
from tests.simulation.history import ChangeHistory
from tests.simulation.host import SimulatedHost
from tests.simulation.simulation import SimulationOptions, build_member_config

IDENTITY_FILE = "identity.json"


@dataclass(frozen=True, kw_only=True)
class Flags:
    """The flags of `kvcluster serve` that concern a member's identity.

    Attributes:
        url: The peer URL, at which the member listens.
        initial_cluster: The peer URLs of all members.
        is_existing: Whether --initial-cluster-state is `existing`.
        secret: The peer secret, or "" for none.
    """

    url: str
    initial_cluster: tuple[str, ...]
    token: str = "token"
    is_existing: bool = False
    secret: str = ""
    has_data_dir: bool = True


class Lineage:
    """One history as the simulator knows it, whatever IDs the members give it. It has its own checkers."""

    def __init__(self) -> None:
        self.history = ChangeHistory()
        self.election_safety = ElectionSafety()
        self.log_matching = LogMatching()
        self.state_equality = StateEquality()


@dataclass(eq=False)
class Directory:
    """A data directory. `lineage` and `met` are the simulator's own records, which no member reads.

    Attributes:
        config: The member's configuration at its first start, or None while the directory is empty.
        met: By member ID, the directory of each peer that this member has accepted, or that its sponsor had.
    """

    disk: Disk
    lineage: Lineage
    config: MemberConfig | None = None
    met: dict[int, Directory] = field(default_factory=dict)

    def save_identity(self, identity: Identity) -> None:
        """Makes the identity durable. Raises OSError if the disk is full."""
        self.disk.write(IDENTITY_FILE, [json.dumps(identity_to_json(identity)).encode()])

    def read_identity(self) -> Identity:
        assert self.config is not None
        return identity_from_json(self.config.cluster_id, self.config.id, json.loads(self.disk.read(IDENTITY_FILE)))


class Surroundings(Protocol):
    """What a machine needs from the rest of the simulation."""

    def find_sponsors(self, machine: Machine) -> Iterable[Machine]:
        """Yields the machines that respond to a joining member, in the order of its --initial-cluster."""

    def on_started(self, machine: Machine) -> None: ...

    def on_membership(self, machine: Machine) -> None: ...

    def on_exit(self, machine: Machine, error: Exception) -> None:
        """Called when a member has stopped by itself, or has rejected its flags."""

    def send(self, machine: Machine, messages: Sequence[PeerMessage]) -> None: ...


class JoinError(ConfigError):
    """No member that responds lets the new member join. A correct member gets this too, while its peers are down."""


class Machine(SimulatedHost):
    """A host whose `id` is the number of the machine. The member's ID is `config.id`, and can differ at each start.

    Attributes:
        is_enabled: Whether the member is started again when it is down, as by a service manager.
        is_correct: Whether the machine has the flags and the directory of a current member.
        has_clients: Whether clients call the member.
        last_exit: Why the member last stopped by itself, or None.
        gatekeeper: The gatekeeper of the running member. Each start has a new one.
    """

    def __init__(
        self,
        number: int,
        flags: Flags,
        directory: Directory,
        random: Random,
        options: SimulationOptions,
        surroundings: Surroundings,
    ) -> None:
        self.flags = flags
        self.directory = directory
        self.is_enabled = False
        self.is_correct = True
        self.has_clients = True
        self.last_exit: Exception | None = None
        self.gatekeeper: Gatekeeper | None = None
        self._first_lineage = directory.lineage
        self._random = random
        self._options = options
        self._surroundings = surroundings
        self._exit_error: Exception | None = None
        # A host creates a log at once. The data directory must stay empty until the first start, so it gets a spare disk.
        super().__init__(
            self._build_founder_config(), Disk(random), directory.lineage.history, self._send_out, self._observe_entries
        )
        self.id = number

    def start(self) -> None:
        """Starts the member, if the machine is enabled. It stays down if its flags are rejected, or its disk is full."""
        if not self.is_enabled or self.is_up:
            return
        if not self.flags.has_data_dir:
            self.directory = Directory(Disk(self._random), self._first_lineage)
        directory = self.directory
        self.disk = directory.disk
        try:
            if directory.config is None:
                self._create_member()
            identity = directory.read_identity()
            check_flags(identity, f"machine {self.id}", [self.flags.url], "data")
        except ConfigError as error:
            self._surroundings.on_exit(self, error)
            return
        except OSError:
            return

        assert directory.config is not None
        self.config = replace(directory.config, incarnation=self._draw_id(), founding_id=self._draw_id())
        self._history = directory.lineage.history
        super().start()
        if self.member is None:
            return
        self.gatekeeper = Gatekeeper(
            identity,
            save=directory.save_identity,
            stop=self._exit_soon,
            last_index=self.storage.last_index,
            find_name=self.member.find_name,
            data_dir="data" if self.flags.has_data_dir else "",
        )
        self._surroundings.on_started(self)
        self.member.on_membership.append(self._observe_membership)
        self._observe_membership()

    def stop(self) -> None:
        super().stop()
        self.gatekeeper = None
        error, self._exit_error = self._exit_error, None
        if error is not None:
            self.last_exit = error
            self._surroundings.on_exit(self, error)

    def step(self, now: int) -> None:
        if self._exit_error is None:
            try:
                super().step(now)
            except LostDataError as error:
                self._exit_soon(error)
        if self._exit_error is not None:
            self.stop()

    def restore(self, value: bytes = b"") -> None:
        """Restores a snapshot into the empty directory. The snapshot has one key with this value, or no key."""
        store = Store()
        if value:
            store.put(b"restored", value)
        backup = Backup(State(store, Lessor(), WatchHub(store)), 1, 1)
        while backup.step(EXPORT_ITEMS):
            pass
        database = b"".join(backup.chunks)
        config = self._build_founder_config()
        self._create_log(config, build_identity(config, self._draw_id(), HistoryId(snapshot=1 + crc32(database))))
        state = convert_backup(database, config.members)
        voters = tuple(sorted(record.id for record in config.members))
        self.storage.apply_snapshot(Snapshot(1, 1, ConfState(voters), state))
        self.storage.set_hard_state(HardState(term=1, commit=1))
        self.storage.sync()

    def force_new_cluster(self) -> None:
        """Changes the directory of the stopped member as --force-new-cluster does."""
        directory, storage = self.directory, self._open_log()
        membership = remove_other_members(self.config, storage)
        assert membership is not None
        directory.save_identity(start_new_history(directory.read_identity(), membership, self._draw_id()))
        storage.sync()
        directory.lineage, directory.met = Lineage(), {}

    def _create_member(self) -> None:
        """Fills the empty directory at the first start. Raises JoinError or OSError."""
        if not self.flags.is_existing:
            config = self._build_founder_config()
            self._create_log(config, build_identity(config, self._draw_id()))
            return
        sponsors = list(self._surroundings.find_sponsors(self))
        identities = [sponsor.gatekeeper.identity for sponsor in sponsors if sponsor.gatekeeper is not None]
        for sponsor in sponsors:
            assert sponsor.gatekeeper is not None
            known = sponsor.gatekeeper.identity
            own_id = find_joining_member(known, [self.flags.url])
            if own_id is None or has_started_before(identities, known.history_id, own_id):
                continue
            members = known.membership.members
            records = tuple(_build_record(id, member.peer_urls[0], member.is_learner) for id, member in members.items())
            config = build_member_config(own_id, records, 0, self._options, known.cluster_id)
            self._create_log(config, build_joining_identity(known, own_id, self._draw_id()))
            self.directory.lineage = sponsor.directory.lineage
            self.directory.met = {**sponsor.directory.met, sponsor.config.id: sponsor.directory}
            return
        raise JoinError("--initial-cluster-state: no member lets this one join")

    def _create_log(self, config: MemberConfig, identity: Identity) -> None:
        self.config = config
        self.disk = self.directory.disk
        self.storage = self._open_log(must_exist=False)
        self.directory.save_identity(identity)
        self.directory.config = config

    def _build_founder_config(self) -> MemberConfig:
        flags = self.flags
        records = tuple(_build_record(member_id([url], flags.token), url) for url in flags.initial_cluster)
        return build_member_config(member_id([flags.url], flags.token), records, 0, self._options, 0)

    def _draw_id(self) -> int:
        return self._random.randrange(1, 1 << 63)

    def _observe_membership(self) -> None:
        assert self.gatekeeper is not None and self.member is not None
        self.gatekeeper.on_membership(self.member.membership)
        self._surroundings.on_membership(self)

    def _exit_soon(self, error: Exception) -> None:
        """Stops the member after its turn, because it may be in the middle of applying an entry."""
        self._exit_error = self._exit_error or error

    def _send_out(self, messages: Sequence[PeerMessage]) -> None:
        self._surroundings.send(self, messages)

    def _observe_entries(self, number: int, entries: list[Entry]) -> None:
        self.directory.lineage.log_matching.observe_committed(number, entries)


def _build_record(id: int, url: str, is_learner: bool = False) -> MemberRecord:
    return MemberRecord(id, f"m{id:x}", (url,), (), is_learner)
