"""Simulates a whole cluster in one loop, reproducible by its seed.

Complete members (kvcluster.member) run with a simulated network, simulated clocks and injected faults. No code here reads a
clock, a file or the system's random numbers. Each component has its own random stream, seeded with its name, so that changing the
fault rate does not change what the clients do. The same seed gives the same trace on every host and for any PYTHONHASHSEED;
compare `SimulationReport.trace_hash`.

In each step, faults are injected or healed, clients send requests, the network delivers messages, every host runs, and
the checkers verify the invariants.

After the last step all faults are healed. While the load continues, the cluster must then pass the liveness check
(liveness.py) within a limited time. Then the load ends: all calls must complete, and the members must converge to the
same state.

With `smallest_disk_bytes`, the members have disks of different sizes, and ballast.py makes the store outgrow the smallest one.
After the faults, the ballast stays for a while, and is then deleted. Only then must the member with that disk catch up.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from hashlib import sha256
from random import Random

from kvcluster import pb
from kvcluster.member import Member, MemberConfig, MemberRecord, PeerMessage, ops
from kvcluster.member.proposals import ENTRY_HEADER_BYTES
from kvcluster.raft import Entry, Message, Role
from kvcluster.steps import STEP_RECORDS, TURN_COST
from kvcluster.watch import WatcherState
from tests.simulation.ballast import Ballast
from tests.simulation.checkers import ElectionSafety, LeaseExpiry, Linearizability, LogMatching, StateEquality
from tests.simulation.disk import Disk
from tests.simulation.faults import FaultInjector, FaultOptions, repair
from tests.simulation.history import ChangeHistory, Violation
from tests.simulation.host import SimulatedHost, build_record, change_members
from tests.simulation.liveness import CatchUp, SnapshotCount
from tests.simulation.network import Network, NetworkOptions
from tests.simulation.watchers import SimulatedWatcher
from tests.simulation.workload import SimulatedWorkload, WorkloadOptions


@dataclass(frozen=True, kw_only=True)
class SimulationOptions:
    """The sizes and limits of a run. The defaults are those of the command line."""

    members: int = 3
    steps: int = 1500
    recovery_steps: int = 2000
    max_lag_steps: int = 30
    """How far members and watches may lag behind the load once they have caught up: a few round trips and syncs."""
    watchers: int = 3
    compare_logs_every: int = 50
    # The settings of the members are small, so that rare situations occur in every run.
    election_ticks: int = 10
    snapshot_entries: int = 40
    catch_up_entries: int = 10
    # With 1 for both, a range delete or a revocation takes several steps of the simulation, in which faults may happen.
    step_records: int = STEP_RECORDS
    turn_cost: int = TURN_COST
    max_sync_steps: int = 0
    """The maximum fsync latency, in steps. Each disk has a constant latency between 0 and this value."""
    decode_steps: int = 0
    """How long a member decodes a received snapshot."""
    snapshot_sync_steps: int = 0
    """How long a disk writes a received snapshot."""
    max_append_bytes: int = 1 << 20
    """The size of a message with entries. The default is that of a member."""
    smallest_disk_bytes: int | None = None
    """The size of one member's disk. The other disks are 6 to 12 times as large. With None, disks have no limit."""
    ballast_steps: int = 500
    """How long the ballast stays after the faults. A leader that retries a snapshot every 200 steps does so twice."""
    network: NetworkOptions = field(default_factory=NetworkOptions)
    faults: FaultOptions = field(default_factory=FaultOptions)
    workload: WorkloadOptions = field(default_factory=WorkloadOptions)


@dataclass(frozen=True, kw_only=True)
class SimulationReport:
    """The statistics of a run without a violation."""

    seed: int
    steps: int
    elections: int
    revision: int
    acknowledged: int
    rejected: int
    unknown: int
    faults: int
    messages: int
    catch_up_steps: int
    """The steps from the end of the faults until the liveness check passed."""
    snapshots: int
    """The snapshots that were sent after the end of the faults."""
    trace_hash: str

    def __str__(self) -> str:
        return (
            f"seed {self.seed}: {self.steps} steps, {self.faults} faults, {self.elections} leaders, "
            f"revision {self.revision}, calls {self.acknowledged} acknowledged {self.rejected} rejected "
            f"{self.unknown} unknown, {self.messages} messages, "
            f"caught up in {self.catch_up_steps} steps with {self.snapshots} snapshots, trace {self.trace_hash[:16]}"
        )


class Simulation:
    """One simulation run. It implements `FaultTarget` for faults, and `MemberAccess` for clients."""

    def __init__(
        self, seed: int, options: SimulationOptions | None = None, trace: Callable[[str], None] | None = None
    ) -> None:
        """Builds the cluster. The callback `trace` gets every line that is included in the trace's hash."""
        self.seed = seed
        self.options = options or SimulationOptions()
        self.now = 0
        self._print = trace
        self._hash = sha256()
        self.history = ChangeHistory()
        self.election_safety = ElectionSafety()
        self.log_matching = LogMatching()
        self.state_equality = StateEquality()
        self.linearizability = Linearizability(self.history)
        self.lease_expiry = LeaseExpiry()
        self._snapshots = SnapshotCount()
        self._is_healed = False
        self.network = Network(self._random_stream("network"), self.options.network)
        self.faults = FaultInjector(self._random_stream("faults"), self.options.faults)
        self._ids = list(range(1, self.options.members + 1))
        self._membership_version = 0
        self._smallest_disk_id = self._random_stream("smallest disk").choice(self._ids)
        self._ballast: Ballast | None = None
        if self.options.smallest_disk_bytes is not None:
            self._ballast = Ballast(self._random_stream("ballast"), self.options.smallest_disk_bytes)
        self._last_alarm_index: int | None = None
        """Once the state fits on all disks, no entry after this index may raise an alarm."""
        records = tuple(build_record(id) for id in self._ids)
        self.hosts = {id: self._build_host(id, records) for id in self._ids}
        self.workload = SimulatedWorkload(
            self._random_stream("workload"), self.options.workload, self, self.linearizability, self.lease_expiry
        )
        watching = self._random_stream("watchers")
        self.watchers = [
            SimulatedWatcher(watching, self, self.history, number) for number in range(self.options.watchers)
        ]
        self._seen: dict[int, tuple[Member, Role, int, int, int]] = {}
        self._states: dict[int, tuple[int, int, int, bytes]] = {}  # at the applied index in _seen

    def _random_stream(self, name: str) -> Random:
        # Random uses SHA-512 for string seeds, so they do not depend on PYTHONHASHSEED as hash() does.
        return Random(f"{self.seed} {name}")

    def _build_host(self, id: int, records: tuple[MemberRecord, ...], joins_cluster_id: int = 0) -> SimulatedHost:
        config = build_member_config(id, records, self.seed, self.options, joins_cluster_id)
        sync_steps = self._random_stream(f"disk speed {id}").randint(0, self.options.max_sync_steps)
        size_bytes = self.options.smallest_disk_bytes
        if size_bytes is not None and id != self._smallest_disk_id:
            size_bytes *= self._random_stream(f"disk size {id}").randint(6, 12)
        disk = Disk(self._random_stream(f"disk {id}"), sync_steps, self.options.snapshot_sync_steps, size_bytes)
        host = SimulatedHost(config, disk, self.history, self._send, self._observe_committed)
        host.on_snapshot_rejected = self._snapshots.observe_rejection
        host.decode_steps = self.options.decode_steps
        return host

    def _send(self, messages: Sequence[PeerMessage]) -> None:
        if self._is_healed:
            for message in messages:
                if isinstance(message, Message) and message.snapshot is not None:
                    host = self.hosts.get(message.to)
                    if host is not None and host.member is not None and host.member.room_problem:
                        self._snapshots.observe_full_log(message.term, message.to, host.member.applied_index)
                    self._snapshots.observe(message.term, message.to, message.snapshot.index)
        self.network.send(self.now, messages)

    def _observe_committed(self, id: int, entries: list[Entry]) -> None:
        self.log_matching.observe_committed(id, entries)
        self.lease_expiry.observe_committed(id, entries)
        if self._last_alarm_index is not None:
            for entry in entries:
                if entry.index > self._last_alarm_index and entry.data and entry.data[0] == ops.ALARM:
                    request = pb.AlarmRequest.FromString(entry.data[ENTRY_HEADER_BYTES:])
                    if request.action == pb.AlarmRequest.ACTIVATE:
                        raise Violation(
                            f"member {request.memberID} raises NOSPACE for a state that the cluster has left"
                        )

    def add_trace_line(self, message: str) -> None:
        """Adds a line to the trace."""
        line = f"{self.now} {message}"
        self._hash.update(line.encode())
        if self._print is not None:
            self._print(line)

    # ---- the run ----

    def run(self) -> SimulationReport:
        """Runs all steps and the recovery phase, and returns the report. Raises Violation."""
        for host in self.hosts.values():
            host.start()
        for _ in range(self.options.steps):
            self.step()
        self._heal()
        if self._ballast is not None:
            self._remove_ballast(self._ballast)
        catch_up_steps = self._catch_up()
        self._settle()
        return SimulationReport(
            seed=self.seed,
            steps=self.options.steps,
            elections=self.election_safety.elections,
            revision=self.history.last_revision,
            acknowledged=self.workload.acknowledged,
            rejected=self.workload.rejected,
            unknown=self.workload.unknown,
            faults=self.faults.count,
            messages=self.network.sent,
            catch_up_steps=catch_up_steps,
            snapshots=len(self._snapshots),
            trace_hash=self._hash.hexdigest(),
        )

    def step(self, *, faults: bool = True, call: float | None = None) -> None:
        """Runs one step of all components. `call` overrides WorkloadOptions.call for this step."""
        self.now += 1
        if faults:
            broken = self.faults.step(self.now, self)
            if broken is not None:
                self.add_trace_line(f"fault: {broken}")
            if self._ballast is not None and (leader := self._find_running_leader()) is not None:
                self._ballast.step(leader)
        for line in self.workload.step(self.now, call):
            self.add_trace_line(line)
        for watcher in self.watchers:
            watcher.step(is_recovering=not faults)
        for message in self.network.deliver(self.now):
            if message.to in self.hosts:
                self.hosts[message.to].receive(message)
        for id, host in list(self.hosts.items()):
            host.step(self.now)
            self._observe(id, host)
        self.linearizability.check()
        if self.now % self.options.compare_logs_every == 0:
            self._compare_logs()

    def _observe(self, id: int, host: SimulatedHost) -> None:
        """Passes the changes that a member made in this step to the checkers."""
        member = host.member
        if member is None:
            self._seen.pop(id, None)
            return
        if member.is_leader:
            self.election_safety.observe_leader(id, member.term)
        seen = (member, member.role, member.term, member.leader, member.applied_index)
        before = self._seen.get(id)
        if before == seen:
            return
        self._seen[id] = seen
        if member.membership.version > self._membership_version:
            self._follow_membership(member)
        if member.is_removed:
            host.stop()
            return
        _, role, term, leader, applied = seen
        if before is None or before[0] is not member or before[4] != applied:
            store = member.store
            state = (store.revision, store.compacted_revision, store.hash(), member.lessor.snapshot())
            self.state_equality.observe_state(id, applied, state)
            self._states[id] = state
        self.add_trace_line(
            f"member {id} {role.name} term {term} leader {leader} applied {applied} {self._states[id][:3]}"
        )

    def _follow_membership(self, member: Member) -> None:
        """Starts hosts for new members. A removed member stops when it has applied its removal, or at the end of the run."""
        self._membership_version = member.membership.version
        records = member.members()
        self._ids = [record.id for record in records]
        for id in self._ids:
            if id not in self.hosts:
                # Until the new member has started, its peers do not have its name and client URLs.
                known = tuple(build_record(id) if record.id == id else record for record in records)
                self.hosts[id] = self._build_host(id, known, member.cluster_id)
                self.hosts[id].start()

    def _compare_logs(self) -> None:
        self.log_matching.compare({id: host.storage for id, host in self.hosts.items()})

    def _heal(self) -> None:
        """Heals all faults for the rest of the run."""
        self._is_healed = True
        self.network.heal_all(self.now)
        repair(self)
        for host in self.hosts.values():
            host.paused_until = 0
            host.crash_point = None

    def _remove_ballast(self, ballast: Ballast) -> None:
        """Keeps the ballast for a while, and then deletes it. Raises Violation."""
        for _ in range(self.options.ballast_steps):
            self.step(faults=False, call=0.05)

        # A member that has raised NOSPACE may have given up its room, as the leader or for a quorum (decision 0049).
        host = self.hosts[self._smallest_disk_id]
        if host.storage.has_disk_alarm:
            ballast.kept_values = 0

        # In half of the runs, the member with the smallest disk misses the delete, and restarts with an outdated state.
        is_restarted = self._random_stream("restart").random() < 0.5
        if is_restarted:
            host.stop()

        def is_deleted() -> bool:
            if not ballast.is_deleted and (leader := self._find_running_leader()) is not None:
                ballast.delete(leader)
            return ballast.is_deleted

        ballast.is_deleted = False
        self._run_until(is_deleted, lambda: "the ballast cannot be deleted")
        if is_restarted:
            self._last_alarm_index = max(other.storage.last_index() for other in self.hosts.values())
            self._snapshots.forget(host.id)
            host.start()

    def _catch_up(self) -> int:
        """Runs the full load until the liveness check passes. Returns the number of steps. Raises Violation."""
        start, acknowledged = self.now, self.workload.acknowledged
        check = CatchUp(self.options.max_lag_steps, self.now, self.history.last_revision)
        self._run_until(
            lambda: check.observe(self.now, self.history.last_revision, self._read_revisions()),
            lambda: check.problem,
            call=1.0,
        )
        steps = self.now - start
        self._run_until(
            lambda: self.workload.acknowledged > acknowledged + 20, lambda: "clients get no responses", call=1.0
        )
        return steps

    def _read_revisions(self) -> dict[str, int]:
        """Returns the revision of each member and watcher, for `CatchUp`."""
        revisions = {f"watcher {number}": watcher.revision for number, watcher in enumerate(self.watchers)}
        for id in self._ids:
            member = self.hosts[id].member
            revision = revisions[f"member {id}"] = 0 if member is None else member.store.revision
            if member is not None:
                is_behind = member.hub.is_lagging or member.hub.count(WatcherState.UNSYNCED)
                revisions[f"the watches of member {id}"] = 0 if is_behind else revision
        return revisions

    def _settle(self) -> None:
        """Ends the load. Raises Violation if the cluster does not come to rest within the limit."""
        self._run_until(lambda: self.workload.is_idle, lambda: "calls stay pending")
        self._run_until(self._is_settled, lambda: "members do not converge")
        self._compare_logs()
        self.linearizability.finish()

    def _run_until(self, is_done: Callable[[], bool], describe_failure: Callable[[], str], call: float = 0.0) -> None:
        for _ in range(self.options.recovery_steps):
            if is_done():
                return
            self._stop_removed()
            self.step(faults=False, call=call)
        raise Violation(f"{describe_failure()}, {self.options.recovery_steps} steps after the last fault")

    def _stop_removed(self) -> None:
        """Stops removed members that have not learned of their removal.

        In a real cluster, their peers reject their connections and give the reason.
        """
        for id, host in self.hosts.items():
            if id not in self._ids:
                host.stop()

    def _is_settled(self) -> bool:
        """Whether all members have applied the same entries, and every watcher has received all events."""
        hosts = [self.hosts[id] for id in self._ids]
        members = [host.member for host in hosts]
        if any(member is None or member.hub.is_lagging for member in members) or self.find_leader() is None:
            return False
        applied = [(member.applied_index, member.commit_index) for member in members if member is not None]
        delivered = [host.sequence.last_revision for host in hosts if host.sequence is not None]
        delivered += [watcher.revision for watcher in self.watchers]
        return all(pair == (applied[0][0], applied[0][0]) for pair in applied) and all(
            revision == self.history.last_revision for revision in delivered
        )

    # ---- FaultTarget and MemberAccess ----

    @property
    def ids(self) -> Sequence[int]:
        return self._ids

    def find_leader(self) -> int | None:
        """Returns the leader with the highest term, or None."""
        newest: Member | None = None
        for host in self.hosts.values():
            member = host.member
            if member is not None and member.is_leader and (newest is None or member.term > newest.term):
                newest = member
        return None if newest is None else newest.id

    def find_member(self, id: int) -> Member | None:
        host = self.hosts[id]
        return host.member if host.is_running(self.now) else None

    def _find_running_leader(self) -> Member | None:
        leader = self.find_leader()
        return None if leader is None else self.find_member(leader)

    def change_members(self, id: int, *, is_learner: bool) -> None:
        member = self._find_running_leader()
        if member is not None:
            change_members(
                member,
                id,
                size=self.options.members,
                is_learner=is_learner,
                is_up=lambda other: self.hosts[other].is_up,
            )


def build_member_config(
    id: int, records: tuple[MemberRecord, ...], seed: int, options: SimulationOptions, joins_cluster_id: int
) -> MemberConfig:
    """Returns a member's configuration: the defaults, with smaller timeouts and snapshot thresholds."""
    return MemberConfig(
        id=id,
        members=records,
        joins_cluster_id=joins_cluster_id,
        seed=seed,
        election_ticks=options.election_ticks,
        request_timeout_ticks=30,
        snapshot_entries=options.snapshot_entries,
        catch_up_entries=options.catch_up_entries,
        max_append_bytes=options.max_append_bytes,
        step_records=options.step_records,
        turn_cost=options.turn_cost,
    )
