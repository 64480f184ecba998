"""Fault injection for the simulator: the faults, and their random schedule.

A fault is a function on the simulation's `FaultTarget`. Faults may overlap: a member may be stopped while the network is cut
between the other two. Three members cannot work then; they must wait, and stay consistent.

Upstream: etcd's tests/robustness/failpoint.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Protocol

from tests.simulation.host import CrashPoint, SimulatedHost, Wait
from tests.simulation.network import Network


class FaultTarget(Protocol):
    """The interface through which faults act on the simulation.

    Attributes:
        now: The current step.
        ids: The IDs of the current members. Each has a host.
    """

    now: int
    network: Network

    @property
    def ids(self) -> Sequence[int]: ...

    @property
    def hosts(self) -> Mapping[int, SimulatedHost]: ...

    def find_leader(self) -> int | None: ...

    def change_members(self, id: int, *, is_learner: bool) -> None:
        """Promotes the member if it is a learner, removes it if the cluster has grown, and otherwise adds a member.

        Nothing happens where etcd would reject the change.
        """


Fault = Callable[[FaultTarget, Random, SimulatedHost], None]
"""A function that injects a fault, mainly into one host."""


def isolate(target: FaultTarget, random: Random, host: SimulatedHost) -> None:
    """Cuts all links of the member."""
    cut_inbound(target, random, host)
    cut_outbound(target, random, host)


def cut_inbound(target: FaultTarget, random: Random, host: SimulatedHost) -> None:
    """Cuts the links to the member: it receives nothing, so it campaigns, and its peers receive its messages."""
    for other in target.ids:
        target.network.cut(other, host.id)


def cut_outbound(target: FaultTarget, random: Random, host: SimulatedHost) -> None:
    """Cuts the links from the member: a leader does not notice at once that its peers receive nothing from it."""
    for other in target.ids:
        target.network.cut(host.id, other)


def cut_one_link(target: FaultTarget, random: Random, host: SimulatedHost) -> None:
    """Cuts the link between two members; both still reach the third."""
    peers = [other for other in target.ids if other != host.id]
    if peers:
        other = random.choice(peers)
        target.network.cut(host.id, other)
        target.network.cut(other, host.id)


def slow_link(target: FaultTarget, random: Random, host: SimulatedHost) -> None:
    """Limits the bandwidth to and from the member, from less than the load needs to a little more."""
    bytes_per_step = random.choice([100, 300, 1000])
    for other in target.ids:
        target.network.throttle(other, host.id, bytes_per_step)
        target.network.throttle(host.id, other, bytes_per_step)


def stop(target: FaultTarget, random: Random, host: SimulatedHost) -> None:
    host.stop()


def crash(target: FaultTarget, random: Random, host: SimulatedHost) -> None:
    """Crashes the member at a random point of its next Ready cycle."""
    if host.is_up:
        host.crash_point = random.choice(list(CrashPoint))


def restart_at_once(target: FaultTarget, random: Random, host: SimulatedHost) -> None:
    if host.is_up:
        host.stop()
        host.start()


def stop_all(target: FaultTarget, random: Random, host: SimulatedHost) -> None:
    """Stops all members: a power failure."""
    for id in target.ids:
        target.hosts[id].stop()


def restart_all(target: FaultTarget, random: Random, host: SimulatedHost) -> None:
    """Restarts all members at about the same time, so that they all campaign."""
    for id in target.ids:
        target.hosts[id].stop()
        target.hosts[id].start()


def pause(target: FaultTarget, random: Random, host: SimulatedHost) -> None:
    """Pauses the member's process for some steps. Messages to it are queued."""
    host.paused_until = target.now + random.randint(5, 120)


def slow_clock(target: FaultTarget, random: Random, host: SimulatedHost) -> None:
    host.steps_per_tick = random.randint(4, 10)


def fast_clock(target: FaultTarget, random: Random, host: SimulatedHost) -> None:
    host.steps_per_tick = 1


def jump_clock(target: FaultTarget, random: Random, host: SimulatedHost) -> None:
    """Advances the member's clock by many ticks at once, as when a closed laptop is opened."""
    host.due_ticks += random.choice([3, 10, 100])


def change_members(target: FaultTarget, random: Random, host: SimulatedHost) -> None:
    target.change_members(host.id, is_learner=random.random() < 0.5)


def compact_log(target: FaultTarget, random: Random, host: SimulatedHost) -> None:
    """Makes the member take a snapshot and drop its log, so that a member that lags needs the snapshot."""
    if host.member is not None:
        host.member.log.snapshot_now()


def slow_disk(target: FaultTarget, random: Random, host: SimulatedHost) -> None:
    host.disk.sync_steps = random.choice([1, 3, 10, 40])


def full_disk(target: FaultTarget, random: Random, host: SimulatedHost) -> None:
    """Fills the disk: the member stays alive, but acknowledges nothing until there is space."""
    host.disk.is_full = True


def broken_disk(target: FaultTarget, random: Random, host: SimulatedHost) -> None:
    """Makes the next sync fail, which crashes the member."""
    host.disk.is_broken = True


FAULTS: dict[str, tuple[int, Fault]] = {
    # name: (weight, function)
    "isolate": (4, isolate),
    "deafen": (2, cut_inbound),
    "mute": (2, cut_outbound),
    "cut one link": (2, cut_one_link),
    "stop": (3, stop),
    "crash": (4, crash),
    "restart": (3, restart_at_once),
    "stop all": (1, stop_all),
    "restart all": (2, restart_all),
    "pause": (3, pause),
    "slow clock": (1, slow_clock),
    "fast clock": (1, fast_clock),
    "jump clock": (2, jump_clock),
    "change members": (5, change_members),
    "compact": (5, compact_log),
    "slow disk": (3, slow_disk),
    "full disk": (2, full_disk),
    "broken disk": (1, broken_disk),
    "slow link": (3, slow_link),
}


@dataclass(frozen=True, kw_only=True)
class FaultOptions:
    """The fault schedule.

    Attributes:
        rate: The probability of a fault in each step.
        max_steps: The maximum number of steps from the first fault until all faults are healed.
        names: The enabled faults, as keys of FAULTS.
        second_fault: The probability of a further fault when a member begins to wait for something (`Wait`).
    """

    rate: float = 0.02
    max_steps: int = 150
    names: tuple[str, ...] = field(default_factory=lambda: tuple(FAULTS))
    second_fault: float = 0.0


class FaultInjector:
    """Decides in each step whether to inject a fault, and whether to heal all faults.

    Attributes:
        count: The number of faults so far.
        interrupted_waits: The number of second faults in each kind of wait.
    """

    def __init__(self, random: Random, options: FaultOptions) -> None:
        self._random = random
        self._options = options
        self._weights = [FAULTS[name][0] for name in options.names]
        self._repair_at: int | None = None
        self._waits: list[tuple[int, Wait]] = []
        self.count = 0
        self.interrupted_waits: Counter[Wait] = Counter()

    def step(self, now: int, target: FaultTarget) -> str | None:
        """Injects or heals faults. Returns a description for the trace, or None if nothing happened."""
        if self._repair_at is not None and now >= self._repair_at:
            self._repair_at = None
            repair(target)
            return "repair"
        for id, wait in self._find_new_waits(now, target):
            if self._random.random() < self._options.second_fault:
                self.interrupted_waits[wait] += 1
                return f"{self._inject(now, target, id)} during the {wait.name} of {id}"
        if self._random.random() >= self._options.rate:
            return None
        return self._inject(now, target)

    def _find_new_waits(self, now: int, target: FaultTarget) -> list[tuple[int, Wait]]:
        """Returns the waits that began in the last step, with the IDs of their members."""
        if not self._options.second_fault:
            return []
        earlier = self._waits
        self._waits = [(id, wait) for id in target.ids for wait in target.hosts[id].find_waits(now)]
        return [wait for wait in self._waits if wait not in earlier]

    def _inject(self, now: int, target: FaultTarget, victim: int | None = None) -> str:
        """Injects a random fault into the leader, or else into `victim` or a random member. Returns its description."""
        (name,) = self._random.choices(self._options.names, self._weights)
        # Most bugs concern the leader, so half of the faults hit it.
        leader = target.find_leader()
        if leader is not None and self._random.random() < 0.5:
            id = leader
        else:
            id = victim or self._random.choice(target.ids)
        FAULTS[name][1](target, self._random, target.hosts[id])
        self.count += 1
        if self._repair_at is None:
            self._repair_at = now + self._random.randint(1, self._options.max_steps)
        return f"{name} {id}"


def repair(target: FaultTarget) -> None:
    """Restores all links, disks, clocks and members."""
    target.network.heal()
    for id in target.ids:
        host = target.hosts[id]
        host.disk.repair()
        host.steps_per_tick = 2
        if not host.is_up:
            host.start()
