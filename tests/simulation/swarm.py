"""Chooses random options for each seed: which faults happen, and how often ("swarm testing").

A run with a little of every fault misses bugs that need much of one fault and none of another (Groce et al., "Swarm Testing",
2012): a double vote needs restarts during elections, a compacted log matters only to a member that was down for a long time. So
each seed draws a few, some or most of the faults, and their frequency and duration, the loss rate and the load.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random

from tests.simulation.checkers import Kind
from tests.simulation.faults import FAULTS, FaultOptions
from tests.simulation.network import NetworkOptions
from tests.simulation.simulation import SimulationOptions
from tests.simulation.workload import WorkloadOptions

SLOW_LINK = "slow link"

RESTARTS = SimulationOptions(
    election_ticks=3,
    network=NetworkOptions(straggle=0.4, max_straggle_steps=15),
    faults=FaultOptions(rate=0.1, max_steps=10, names=("restart", "restart all")),
    workload=WorkloadOptions(clients=1, call=0.1),
)
"""Options with many restarts during elections, for bugs that need a message to reach a restarted member."""


def draw_options(seed: int, *, members: int = 3, steps: int = SimulationOptions.steps) -> SimulationOptions:
    """Returns the options of a seed, deterministically. One seed in three has slow links and slow snapshots.

    One seed in four has disks of different sizes, if the members with large disks are a quorum. Two in ten aim second
    faults at members that wait.
    """
    options = _draw_faults(seed, members, steps)
    if seed % 10 >= 8:
        options = replace(options, faults=replace(options.faults, second_fault=0.3))
    random = Random(f"{seed} disks")
    if random.random() < 1 / 4 and members >= 3:
        # Appends shrink by the same factor as the reserve (host.py). A long log makes members catch up without a snapshot.
        # The members stay the same, because a change can make every quorum depend on the smallest disk.
        names = tuple(name for name in options.faults.names if name != "change members")
        options = replace(
            options,
            faults=replace(options.faults, names=names or ("stop",)),
            smallest_disk_bytes=random.choice([800, 1200]) << 10,
            max_append_bytes=64 << 10,
            catch_up_entries=random.choice([options.catch_up_entries, 5000]),
        )
    if Random(f"{seed} pauses").random() < 0.5:
        options = replace(options, step_records=1, turn_cost=1)
    random = Random(f"{seed} slowness")
    if random.random() >= 1 / 3:
        return options
    # A leader holds a snapshot for 40 steps, and probes after 200 steps without an acknowledgment.
    durations = [0, 10, 60, 220]
    return replace(
        options,
        network=replace(options.network, snapshot_steps=random.choice(durations)),
        faults=replace(options.faults, names=(*options.faults.names, SLOW_LINK)),
        decode_steps=random.choice(durations),
        snapshot_sync_steps=random.choice(durations[:-1]),
    )


def draw_options_for_mistakes(
    seed: int, *, members: int = 3, steps: int = SimulationOptions.steps
) -> SimulationOptions:
    """Returns the options of a run with an administrator (mistakes/). One seed in four has two more members."""
    random = Random(f"{seed} swarm with mistakes")
    # Only the administrator changes the members.
    candidates = [name for name in FAULTS if name not in (SLOW_LINK, "change members")]
    names = [name for name in candidates if random.random() < 0.4]
    return SimulationOptions(
        members=members + random.choice([0, 0, 0, 2]),
        steps=steps,
        election_ticks=random.choice([5, 10]),
        snapshot_entries=random.choice([5, 40, 200]),
        catch_up_entries=random.choice([1, 10, 5000]),
        max_sync_steps=random.choice([0, 0, 1]),
        network=NetworkOptions(drop=random.choice([0.0, 0.02]), max_delay_steps=random.choice([1, 3])),
        faults=FaultOptions(rate=random.choice([0.0, 0.01, 0.05]), max_steps=40, names=tuple(names or candidates)),
        # No serializable reads: they need no peer, so a member serves them from whichever directory it was given.
        workload=WorkloadOptions(
            clients=3, call=0.1, weights=((Kind.PUT, 30), (Kind.DELETE, 5), (Kind.SWAP, 25), (Kind.READ, 30))
        ),
    )


def _draw_faults(seed: int, members: int, steps: int) -> SimulationOptions:
    """Draws all options that do not concern slowness. One seed in ten gets RESTARTS."""
    random = Random(f"{seed} swarm")
    if random.random() < 0.1:
        return replace(RESTARTS, members=members, steps=steps)
    share = random.choice([0.15, 0.4, 0.7])
    candidates = [name for name in FAULTS if name != SLOW_LINK]
    names = [name for name in candidates if random.random() < share]
    # Healing keeps up with faults: the cluster is faulty for a fifth to half of the time, so that it makes progress.
    rate = random.choice([0.003, 0.01, 0.03, 0.1])
    max_steps = int(random.choice([0.5, 1.0, 2.0]) / rate)
    return SimulationOptions(
        members=members,
        steps=steps,
        election_ticks=random.choice([3, 5, 10]),
        snapshot_entries=random.choice([5, 40, 200]),
        catch_up_entries=random.choice([1, 10, 50]),
        network=NetworkOptions(
            drop=random.choice([0.0, 0.02, 0.05, 0.2]),
            duplicate=random.choice([0.0, 0.03, 0.2]),
            straggle=random.choice([0.0, 0.05, 0.4]),
            max_delay_steps=random.choice([1, 3, 8]),
            max_straggle_steps=random.choice([15, 60, 200]),
        ),
        faults=FaultOptions(
            rate=rate,
            max_steps=max_steps,
            names=tuple(names or candidates),
        ),
        workload=WorkloadOptions(
            clients=random.choice([2, 5, 10]),
            registers=random.choice([1, 3, 10]),
            call=random.choice([0.1, 0.5, 1.0]),
        ),
        max_sync_steps=random.choice([0, 0, 1, 3]),
    )
