"""The machines of one cluster with their network and clients: the main loop of a run with mistakes, and its checks."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from hashlib import sha256
from random import Random

from kvcluster import pb
from kvcluster.member import Applied, Member, PeerMessage, ops
from kvcluster.peer.identity import KnownMembership
from tests.simulation.checkers import Kind, LeaseExpiry, Linearizability, Operation
from tests.simulation.disk import Disk
from tests.simulation.faults import FaultInjector, repair
from tests.simulation.history import Violation
from tests.simulation.mistakes.connections import Connections
from tests.simulation.mistakes.machine import Directory, Flags, JoinError, Lineage, Machine
from tests.simulation.network import Network
from tests.simulation.simulation import SimulationOptions
from tests.simulation.workload import SimulatedWorkload

RESTART_STEPS = 30
"""The interval at which members that have exited are started again. It leaves time for a few dials."""
PATIENCE_STEPS = 150
"""How long faults continue while the administrator waits for something: about the time of five elections."""


def build_url(number: int) -> str:
    return f"http://machine{number}:2380"


class Site:
    """Runs the machines. It implements `FaultTarget`, `MemberAccess` and `Surroundings`, with machine numbers as IDs.

    Attributes:
        lineage: The history that the clients must see.
        hosts: All machines by number, also strangers and those of former members.
        ids: The numbers of the machines that the clients call, and that faults hit.
        membership: The newest membership that a member of `lineage` has applied.
        exits: How often a misconfigured member has stopped by itself, or has not started.
    """

    def __init__(
        self,
        name: str,
        options: SimulationOptions,
        founders: Sequence[Flags],
        trace: Callable[[str], None] | None = None,
    ) -> None:
        """Builds a machine for each founder, and starts none. `name` seeds the random streams."""
        self.options = options
        self.now = 0
        self._name = name
        self._print = trace
        self.hash = sha256()
        self.lineage = Lineage()
        self.linearizability = Linearizability(self.lineage.history)
        self.network = Network(self.random_stream("network"), options.network)
        self.faults = FaultInjector(self.random_stream("faults"), options.faults)
        self.hosts: dict[int, Machine] = {}
        self.connections = Connections(self.random_stream("connections"), self.network, self.hosts)
        self._disk_random = self.random_stream("disks")
        self.ids = [self.add_machine(flags, self.lineage).id for flags in founders]
        self.membership = KnownMembership(0, {})
        self.workload = SimulatedWorkload(
            self.random_stream("workload"), options.workload, self, self.linearizability, LeaseExpiry()
        )
        self.exits = 0
        self._exited: dict[int, Machine] = {}
        self._seen: dict[int, tuple[Member, int, int]] = {}
        self._probes = 0

    def random_stream(self, name: str) -> Random:
        return Random(f"{self._name} {name}")

    def add_machine(self, flags: Flags, lineage: Lineage) -> Machine:
        """Adds a machine with an empty directory, which clients do not call yet."""
        number = len(self.hosts) + 1
        random = self.random_stream(f"machine {number}")
        self.hosts[number] = Machine(number, flags, self.build_directory(lineage), random, self.options, self)
        return self.hosts[number]

    def build_directory(self, lineage: Lineage) -> Directory:
        """Returns an empty directory."""
        return Directory(Disk(self._disk_random, self._disk_random.randint(0, self.options.max_sync_steps)), lineage)

    @property
    def machines(self) -> list[Machine]:
        """The machines of the current members."""
        return [self.hosts[number] for number in self.ids]

    def add_trace_line(self, message: str) -> None:
        line = f"{self.now} {message}"
        self.hash.update(line.encode())
        if self._print is not None:
            self._print(line)

    def switch_on(self, machine: Machine) -> None:
        self.add_trace_line(f"start machine {machine.id}")
        machine.is_enabled = True
        machine.start()

    def switch_off(self, machine: Machine) -> None:
        self.add_trace_line(f"stop machine {machine.id}")
        machine.is_enabled = False
        machine.stop()
        machine.directory.disk.repair()  # the directory may be moved to where `repair` does not find it

    # ---- the run ----

    def step(self, *, faults: bool) -> None:
        """Runs one step of all components. Raises Violation."""
        self.now += 1
        if faults and (broken := self.faults.step(self.now, self)) is not None:
            self.add_trace_line(f"fault: {broken}")
        if self.now % RESTART_STEPS == 0:
            exited, self._exited = self._exited, {}
            for machine in exited.values():
                machine.start()
        for line in self.workload.step(self.now):
            self.add_trace_line(line)
        self.connections.step(self.now)
        for machine in self.hosts.values():
            machine.step(self.now)
            self._observe(machine)
        self.linearizability.check()

    def run(self, steps: int) -> None:
        """Runs some steps with faults."""
        for _ in range(steps):
            self.step(faults=True)

    def run_until(self, is_done: Callable[[], bool], failure: str) -> None:
        """Runs until `is_done`, at first with faults. Raises Violation with the text `failure` at the deadline."""
        for waited_steps in range(PATIENCE_STEPS + self.options.recovery_steps):
            if is_done():
                return
            if waited_steps == PATIENCE_STEPS:
                self._heal()
            self.step(faults=waited_steps < PATIENCE_STEPS)
        raise Violation(f"{failure}, {self.options.recovery_steps} steps after the last fault")

    def _heal(self) -> None:
        repair(self)
        for machine in self.hosts.values():
            machine.paused_until = 0
            machine.crash_point = None

    def _observe(self, machine: Machine) -> None:
        """Passes the changes that a member made in this step to the checkers of its directory's history."""
        member, lineage = machine.member, machine.directory.lineage
        if member is None:
            return
        if member.is_leader:
            lineage.election_safety.observe_leader(member.id, member.term)
        seen = (member, member.leader, member.applied_index)
        if self._seen.get(machine.id) == seen:
            return
        self._seen[machine.id] = seen
        state = (member.store.revision, member.store.hash())
        lineage.state_equality.observe_state(machine.id, member.applied_index, state)
        self.add_trace_line(
            f"machine {machine.id} member {member.id:x} term {member.term} leader {member.leader:x} "
            f"applied {member.applied_index} {state}"
        )

    # ---- checks ----

    def check_serving(self, machines: Sequence[Machine]) -> None:
        """Runs until each of the machines has acknowledged a write. Raises Violation."""
        acknowledged: set[Machine] = set()
        pending: dict[Machine, Member] = {}

        def write(machine: Machine, member: Member) -> None:
            self._probes += 1
            operation = Operation(Kind.PUT, -1, machine.id, self.now, self.linearizability.newest_acknowledged)
            operation.key, operation.value = b"probe", b"probe %d" % self._probes

            def done(applied: Applied) -> None:
                pending.pop(machine, None)
                if applied.error is None:
                    operation.revision = applied.revision
                    self.linearizability.observe_response(operation)
                    acknowledged.add(machine)

            pending[machine] = member
            member.propose(ops.PUT, pb.PutRequest(key=operation.key, value=operation.value).SerializeToString(), done)

        def have_all_served() -> bool:
            waiting = [machine for machine in machines if machine not in acknowledged]
            for machine in waiting:
                member = self.find_member(machine.id)
                if member is not None and pending.get(machine) is not member:
                    write(machine, member)
            return not waiting

        self.run_until(have_all_served, f"not all of the machines {[machine.id for machine in machines]} serve")

    def check_correct_members(self) -> None:
        """Checks that the correct members that are switched on serve, if they form a quorum. Raises Violation."""
        correct = [machine for machine in self.machines if machine.is_correct and machine.is_enabled]
        if len(correct) > len(self.ids) / 2:
            self.check_serving(correct)

    def finish(self) -> None:
        """Checks that all members serve, and that the history has every acknowledged write. Raises Violation."""
        self.check_serving(self.machines)
        newest = self.linearizability.newest_acknowledged
        self.run_until(
            lambda: self.lineage.history.last_revision >= self.linearizability.newest_acknowledged,
            f"lost: no watcher sees revision {newest}",
        )
        self.linearizability.finish()

    def may_lose_log(self, member_id: int, victims: Sequence[Machine]) -> bool:
        """Returns whether every quorum has a member, other than the victims, that has met the member `member_id`.

        Otherwise the loss of its log is a documented limit. This uses the simulator's own record of the handshakes, because
        a member that forgets its peers must not be excused.
        """
        unaware = [machine for machine in self.machines if machine in victims or member_id not in machine.directory.met]
        return len(unaware) <= len(self.ids) / 2

    def _is_taken_for_emptied(self, machine: Machine) -> bool:
        """Returns whether a new founder has a peer with the directory of an earlier cluster with the same flags.

        For that peer it is an emptied member, and it has nothing to show the contrary. So it stops (decision 0059, reason 2).
        """
        if machine.directory.met:
            return False
        foreign = [other.directory for other in self.machines if other.directory.lineage is not self.lineage]
        return any(machine.config.id in directory.met for directory in foreign)

    # ---- Surroundings ----

    def find_sponsors(self, machine: Machine) -> Iterable[Machine]:
        for url in machine.flags.initial_cluster:
            sponsor = self.connections.find_listener(machine, url, self.now)
            if sponsor is not None and sponsor.flags.secret == machine.flags.secret:
                yield sponsor

    def on_started(self, machine: Machine) -> None:
        self.connections.reset(machine)

    def on_membership(self, machine: Machine) -> None:
        assert machine.member is not None
        self.connections.update_links(machine)
        applied = machine.member.membership
        if machine.directory.lineage is self.lineage and applied.version > self.membership.version:
            self.membership = KnownMembership.copy_of(applied)

    def on_exit(self, machine: Machine, error: Exception) -> None:
        self.add_trace_line(f"machine {machine.id} exits: {error}")
        self._exited[machine.id] = machine
        if not machine.is_correct:
            self.exits += 1
        elif not isinstance(error, JoinError) and not self._is_taken_for_emptied(machine):
            raise Violation(f"the correct member on machine {machine.id} stops: {error}")

    def send(self, machine: Machine, messages: Sequence[PeerMessage]) -> None:
        self.connections.send(machine, messages, self.now)

    # ---- FaultTarget and MemberAccess ----

    def find_leader(self) -> int | None:
        """Returns the number of the machine with the leader of the highest term, or None."""
        terms = {}
        for machine in self.hosts.values():
            if machine.member is not None and machine.member.is_leader and machine.directory.lineage is self.lineage:
                terms[machine.id] = machine.member.term
        return max(terms, key=terms.__getitem__, default=None)

    def find_member(self, id: int) -> Member | None:
        machine = self.hosts[id]
        return machine.member if machine.has_clients and machine.is_running(self.now) else None

    def change_members(self, id: int, *, is_learner: bool) -> None:
        raise AssertionError("only the administrator changes the members")
