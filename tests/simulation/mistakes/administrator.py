"""The administrator founds a cluster, and then makes one mistake after another. Each mistake has the same course:

1. Some members are stopped: the victim, perhaps one more, perhaps all.
2. The mistake is made, and the members are started in a random order. One may stay down for a while.
3. The correct members must serve whenever they form a quorum.
4. The mistake is undone, or the member is replaced, as the members' messages advise. All members must serve again.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial

from kvcluster.errors import EtcdError, MemberRemovedError
from kvcluster.member import Member, MembershipChange, member_id, membership
from tests.simulation.history import Violation
from tests.simulation.mistakes import catalog
from tests.simulation.mistakes.catalog import Mistake
from tests.simulation.mistakes.connections import ALIAS
from tests.simulation.mistakes.machine import Flags, Lineage, Machine
from tests.simulation.mistakes.report import MistakeReport, Outcome
from tests.simulation.mistakes.site import Site, build_url
from tests.simulation.simulation import SimulationOptions

MIN_MEMBERS = 3
"""With fewer members, the correct ones form no quorum."""
RETRY_STEPS = 10
"""The interval at which the administrator repeats a change of the membership that has not been applied."""

BuildChange = Callable[[Member, dict[int, str], membership.IsUp], MembershipChange]
"""Builds a change from the leader, the names of the started members, and the leader's connections. Raises EtcdError."""


class Administrator:
    """One run with mistakes. It begins new mistakes for `options.steps` steps."""

    def __init__(self, seed: int, options: SimulationOptions, trace: Callable[[str], None] | None = None) -> None:
        assert options.members >= MIN_MEMBERS
        self._seed = seed
        urls = tuple(build_url(number) for number in range(1, options.members + 1))
        founders = [Flags(url=url, initial_cluster=urls, secret="secret") for url in urls]
        self._site = Site(str(seed), options, founders, trace)
        self._random = self._site.random_stream("administrator")
        self._outcomes: Counter[tuple[str, Outcome]] = Counter()

    @property
    def now(self) -> int:
        return self._site.now

    def run(self) -> MistakeReport:
        """Runs the simulation, and returns its report. Raises Violation."""
        site = self._site
        actions = {
            self._misconfigure_members: 10,
            self._swap_directories: 1,
            self._add_learner_at_wrong_url: 2,
            self._update_to_wrong_url: 1,
            self._move_while_peers_are_down: 1,
            self._force_new_cluster_needlessly: 1,
            self._replace_members: 4,
        }
        self._found_cluster()
        while site.now < site.options.steps:
            (action,) = self._random.choices(list(actions), list(actions.values()))
            action()
        self._start_all()
        site.finish()
        return MistakeReport(
            seed=self._seed,
            steps=site.now,
            faults=site.faults.count,
            acknowledged=site.workload.acknowledged,
            outcomes=self._outcomes,
            trace_hash=site.hash.hexdigest(),
        )

    # ---- what the administrator does ----

    def _found_cluster(self) -> None:
        """Starts the founders. The last one may come late, or be misconfigured."""
        site, random = self._site, self._random
        if random.random() < 0.2:
            for machine in site.machines:
                machine.restore()
        last = random.choice(site.machines)
        others = [machine for machine in site.machines if machine is not last]
        mistake = random.choice(catalog.AT_ANY_START) if random.random() < 0.5 else None

        # Beside a member of an earlier cluster with the same flags, founders without a history are a quorum of emptied
        # members, which is a documented limit.
        if random.random() < 0.6 or mistake is catalog.EARLIER_CLUSTER:
            self._start(others)
            site.check_correct_members()
            site.run(random.randint(0, 100))
            if mistake is None:
                self._start_late_founder(last)
                return
        if mistake is None:
            self._start_all()
        else:
            self._misconfigure_first_start(last, mistake)

    def _start_late_founder(self, machine: Machine) -> None:
        is_existing = self._random.random() < 0.5
        machine.flags = replace(machine.flags, is_existing=is_existing)
        if self._random.random() < 0.3:
            return  # it comes in the course of the next mistake, and has met nobody by then
        with self._count(f"late founder, state {'existing' if is_existing else 'new'}"):
            self._start_all()

    def _misconfigure_first_start(self, machine: Machine, mistake: Mistake) -> None:
        """Makes a mistake at the first start of a founder or of an added member, and corrects it."""
        flags, directory = machine.flags, machine.directory
        was_empty = directory.config is None
        with self._count(f"first start: {mistake.name}"):
            machine.is_correct = False
            mistake.make(self._site, self._random, machine)
            self._let_mistake_last()
        self._site.switch_off(machine)
        # The flags --initial-… count only if the directory is empty. A member that they have not harmed keeps its log.
        if was_empty and not directory.met and not self._is_known(machine):
            directory = self._site.build_directory(self._site.lineage)
        machine.flags, machine.directory, machine.is_correct = flags, directory, True
        self._start_all()

    def _misconfigure_members(self) -> None:
        """Restarts a minority of the members with mistakes. Then undoes the mistakes, or replaces a member."""
        site, random = self._site, self._random
        victims = random.sample(self._list_started(), random.randint(1, (len(site.ids) - 1) // 2))
        mistakes = [random.choice(random.choice([catalog.AT_ANY_START, catalog.AT_A_RESTART])) for _ in victims]
        name = mistakes[0].name if len(victims) == 1 else "several mistakes at once"
        for machine, mistake in zip(victims, mistakes, strict=True):
            if mistake.loses_log and not site.may_lose_log(machine.config.id, victims):
                self._outcomes[name, Outcome.EXCLUDED] += 1
                self._start_all()
                return

        originals = {machine: (machine.flags, machine.directory) for machine in victims}
        first = victims[0]
        first_id = first.config.id
        with self._count(name):
            self._stop_for_mistake(victims)
            for machine, mistake in zip(victims, mistakes, strict=True):
                mistake.make(site, random, machine)
            self._let_mistake_last()

        # A peer that had not met the member may have accepted its empty log. For that peer, the old log is the wrong one.
        first_flags, first_directory = originals[first]
        known_logs = [other.directory.met.get(first_id) for other in site.machines if other.is_correct]
        is_replaced = any(log not in (None, first_directory) for log in known_logs) or random.random() < 0.3
        for machine in victims[1:] if is_replaced else victims:
            site.switch_off(machine)
            machine.flags, machine.directory = originals[machine]
            machine.is_correct = True
        if is_replaced:
            self._start([machine for machine in site.machines if machine is not first])
            self._replace(first, first_id, first_flags)
        else:
            self._start_all()

    def _swap_directories(self) -> None:
        one, other = self._random.sample(self._list_started(), 2)
        with self._count("swapped directories"):
            self._stop_for_mistake([one, other])
            one.directory, other.directory = other.directory, one.directory
            self._let_mistake_last()
        for machine in (one, other):
            self._site.switch_off(machine)
            machine.is_correct = True
        one.directory, other.directory = other.directory, one.directory
        self._start_all()

    def _add_learner_at_wrong_url(self) -> None:
        """Adds a learner whose URL reaches a stranger, or a member under another name. Then removes the learner."""
        self._start_all()
        with self._draw_wrong_url() as (target, url):
            with self._count(f"learner at the URL of {target}"):
                id = self._add_member(url, is_learner=True)
                self._stop_for_mistake([])
                self._let_mistake_last()
            self._remove_member(id)

    def _update_to_wrong_url(self) -> None:
        """Gives a member a wrong URL with `member update`, and later its own again. The member itself must not stop."""
        site = self._site
        self._start_all()
        machine = self._random.choice(site.machines)
        peers = [other for other in site.machines if other is not machine]
        with self._draw_wrong_url() as (target, url):
            with self._count(f"member update to the URL of {target}"):
                self._update_member(machine.config.id, url)
                # Open connections outlast an update, so the member is restarted when no peer has its old URL any more.
                # Otherwise it could lead, and a peer that cannot reach it could not forward writes.
                site.run_until(partial(self._have_stored_membership, peers), "the peers do not apply an update")
                site.switch_off(machine)
                site.run(self._random.randint(0, 20))
                site.switch_on(machine)
                site.check_serving(peers)
            self._update_member(machine.config.id, machine.flags.url)
            self._start_all()

    def _move_while_peers_are_down(self) -> None:
        """Moves a member to a new URL, which a minority misses. That minority and the member must then form a quorum."""
        site = self._site
        self._start_all()
        mover, *peers = self._random.sample(site.machines, len(site.machines))
        absent, witnesses = peers[: len(peers) // 2], peers[len(peers) // 2 :]
        first_url = mover.flags.url
        with self._count("member update while peers are down"):
            for machine in absent:
                site.switch_off(machine)
            self._move(mover, first_url.replace("http://", "http://moved."))
            for machine in witnesses:
                site.switch_off(machine)
            self._start(absent)
            site.check_correct_members()
        self._start_all()
        self._move(mover, first_url)  # the flags of the other members still name that URL
        self._start_all()

    def _move(self, machine: Machine, url: str) -> None:
        """Runs `member update`, and restarts the member at its new URL."""
        site = self._site
        self._update_member(machine.config.id, url)
        site.switch_off(machine)
        machine.flags = replace(machine.flags, url=url)
        site.switch_on(machine)
        site.check_correct_members()

    def _force_new_cluster_needlessly(self) -> None:
        """Starts a member with --force-new-cluster, although the others live. Then takes the way back in their message."""
        site = self._site
        self._start_all()
        survivor, *former = self._random.sample(site.machines, len(site.machines))
        id = survivor.config.id
        site.run_until(lambda: all(id in machine.directory.met for machine in former), "the members do not meet")

        def have_stopped() -> bool:
            return all(isinstance(machine.last_exit, MemberRemovedError) for machine in former)

        with self._count("needless --force-new-cluster"):
            self._stop_for_mistake([survivor])
            survivor.force_new_cluster()
            survivor.has_clients = False  # the way back discards its writes
            for machine in former:
                machine.is_correct, machine.last_exit = False, None
            self._start(site.machines)
            site.run_until(have_stopped, "former members still run beside the survivor of --force-new-cluster")

        for machine in site.machines:
            site.switch_off(machine)
        for machine in former:
            machine.is_correct = True
        self._start(former)
        self._replace(survivor, id, survivor.flags, may_return=False)

    def _replace_members(self) -> None:
        """Replaces one member, or several in turn."""
        count = self._random.choice([1, 1, 2, 3])
        for machine in self._random.sample(self._site.machines, count):
            self._start_all()
            self._replace(machine, machine.config.id, machine.flags)

    def _replace(self, old: Machine, old_id: int, flags: Flags, *, may_return: bool = True) -> None:
        """Removes a member, and adds another at the same address or at a new one. Its first start may have a mistake.

        `flags` are the correct flags of the old member. With `may_return`, it may be started again after its removal.
        """
        site, random = self._site, self._random
        others = [machine for machine in site.machines if machine is not old]
        is_at_old_address = random.random() < 0.6
        old.is_correct = False
        if random.random() < 0.5:
            site.switch_off(old)
        # Of five members, one more can be down. It misses the changes.
        if len(others) > 3 and random.random() < 0.5:
            site.switch_off(random.choice(others))

        self._remove_member(old_id)
        if is_at_old_address:
            site.switch_off(old)
            url = flags.url
        else:
            if may_return:
                site.switch_on(old)  # nobody has told its service manager
            url = build_url(len(site.hosts) + 1)
        self._add_member(url, is_learner=False)
        urls = tuple(member.peer_urls[0] for member in site.membership.members.values())
        new = site.add_machine(replace(flags, url=url, initial_cluster=urls, is_existing=True), site.lineage)
        site.ids[site.ids.index(old.id)] = new.id

        # With state new, a member at a founder's address takes the ID of that founder.
        mistake = random.choice([catalog.ADDED_WITH_STATE_NEW, random.choice(catalog.AT_ANY_START), None, None])
        takes_founder_id = mistake is catalog.ADDED_WITH_STATE_NEW and url in catalog.list_founder_urls(site)
        if takes_founder_id and not site.may_lose_log(member_id([url], flags.token), [new]):
            self._outcomes[f"first start: {catalog.ADDED_WITH_STATE_NEW.name}", Outcome.EXCLUDED] += 1
            mistake = None
        if mistake is None:
            with self._count(f"replacement at {'the old' if is_at_old_address else 'a new'} address"):
                self._stop_for_mistake([])
                self._start_all()
        else:
            self._stop_for_mistake([])
            self._misconfigure_first_start(new, mistake)
        site.switch_off(old)

    # ---- the course of a mistake ----

    @contextmanager
    def _count(self, name: str) -> Iterator[None]:
        """Counts a mistake by what the members do about it within the block."""
        site = self._site
        site.add_trace_line(f"administrator: {name}")
        exits, rejections = site.exits, site.connections.rejections
        yield
        if site.exits > exits:
            self._outcomes[name, Outcome.STOPPED] += 1
        elif site.connections.rejections > rejections:
            self._outcomes[name, Outcome.REJECTED] += 1
        else:
            self._outcomes[name, Outcome.TOLERATED] += 1
        site.add_trace_line("administrator: done")

    def _stop_for_mistake(self, victims: Sequence[Machine]) -> None:
        """Stops the victims, which are misconfigured from now on. In half of the cases, it stops all members."""
        site, random = self._site, self._random
        others = [machine for machine in site.machines if machine not in victims]
        if random.random() < 0.5:
            # A member that misses writes can elect a leader without them, if a victim helps it.
            site.switch_off(random.choice(others))
            site.run(random.randint(0, 40))
            site.check_correct_members()
        for machine in victims:
            site.switch_off(machine)
            machine.is_correct = False
        if random.random() < 0.5:
            for machine in others:
                site.switch_off(machine)

    def _let_mistake_last(self) -> None:
        """Starts all members. In half of the cases, one of the correct ones is down at first. Raises Violation."""
        site, random = self._site, self._random
        if random.random() < 0.5:
            correct = [machine for machine in site.machines if machine.is_correct]
            # The others can lose the most while the member with the longest log is down.
            newest = max(correct, key=lambda machine: machine.storage.last_index())
            down = random.choice([newest, random.choice(correct)])
            site.switch_off(down)
            self._start([machine for machine in site.machines if machine is not down])
            site.run(random.randint(30, 80))
            site.check_correct_members()
        self._start(site.machines)
        site.run(random.randint(10, 40))
        site.check_correct_members()

    def _start(self, machines: Sequence[Machine]) -> None:
        """Starts those of the machines that are switched off, in a random order and with random pauses."""
        for machine in self._random.sample(machines, len(machines)):
            if not machine.is_enabled:
                self._site.switch_on(machine)
                self._site.run(self._random.choice([0, 0, 3, 20]))

    def _start_all(self) -> None:
        """Starts all members, and checks that each serves as a voter. Raises Violation."""
        site = self._site
        self._start(site.machines)
        site.check_serving(site.machines)
        for machine in site.machines:
            member = machine.member
            if member is None or member.store.revision < site.linearizability.newest_acknowledged:
                continue  # a fault has restarted it since, and it replays the entries from before it was added
            if member.is_learner:
                raise Violation(f"the voter on machine {machine.id} believes that it is a learner")

    def _list_started(self) -> list[Machine]:
        return [machine for machine in self._site.machines if machine.directory.config is not None]

    def _is_known(self, machine: Machine) -> bool:
        """Returns whether a member has met the machine's present directory."""
        return any(machine.directory in other.directory.met.values() for other in self._site.machines)

    def _have_stored_membership(self, machines: Sequence[Machine]) -> bool:
        version = self._site.membership.version
        return all(machine.directory.read_identity().membership.version == version for machine in machines)

    @contextmanager
    def _draw_wrong_url(self) -> Iterator[tuple[str, str]]:
        """Yields what a wrong URL reaches, and the URL. A stranger runs within the block, and must not stop either."""
        site = self._site
        if self._random.random() < 0.5:
            yield "a member", self._random.choice(site.machines).flags.url.replace("http://", ALIAS)
            return
        url = build_url(len(site.hosts) + 1)
        secret = self._random.choice(["secret", ""])
        stranger = site.add_machine(Flags(url=url, initial_cluster=(url,), secret=secret), Lineage())
        site.switch_on(stranger)
        yield "a stranger", url
        site.switch_off(stranger)

    # ---- etcdctl member … ----

    def _add_member(self, url: str, *, is_learner: bool) -> int:
        site = self._site
        id = member_id([url], "", added_ns=site.now)

        def add(leader: Member, names: dict[int, str], is_up: membership.IsUp) -> MembershipChange:
            return membership.add(leader.membership, names, id, (url,), is_learner, is_up)

        self._change_members(f"add {id:x} {url}", add, lambda: id in site.membership.members)
        return id

    def _remove_member(self, id: int) -> None:
        def remove(leader: Member, names: dict[int, str], is_up: membership.IsUp) -> MembershipChange:
            return membership.remove(leader.membership, names, id, leader.id, is_up, is_healthy=is_up)

        self._change_members(f"remove {id:x}", remove, lambda: id in self._site.membership.removed)

    def _update_member(self, id: int, url: str) -> None:
        def update(leader: Member, names: dict[int, str], is_up: membership.IsUp) -> MembershipChange:
            return membership.update(leader.membership, id, [url])

        def is_applied() -> bool:
            member = self._site.membership.members.get(id)
            return member is not None and member.peer_urls == (url,)

        self._change_members(f"update {id:x} {url}", update, is_applied)

    def _change_members(self, command: str, build: BuildChange, is_applied: Callable[[], bool]) -> None:
        """Repeats a command at the leader until it has been applied. Raises Violation if that never happens."""
        site = self._site
        site.add_trace_line(f"administrator: member {command}")

        def try_change() -> bool:
            if is_applied():
                return True
            number = site.find_leader()
            leader = None if number is None else site.find_member(number)
            if number is not None and leader is not None and site.now % RETRY_STEPS == 0:
                is_connected = partial(site.connections.is_up, site.hosts[number])
                names = {record.id: record.name for record in leader.members() if record.name}
                with suppress(EtcdError):
                    change = build(leader, names, lambda id: id == leader.id or is_connected(id))
                    leader.change_members(change, lambda applied: None)
            return False

        site.run_until(try_change, f"`member {command}` fails")
