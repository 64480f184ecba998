"""Deterministic simulation testing of whole clusters, in virtual time and with fault injection.

    python -m tests.simulation --seeds 100
    python -m tests.simulation --seed 42 --trace

or from a test:

    report = Simulation(42, draw_options(42)).run()           # raises Violation

The same seed always gives the same run. A seed that finds a bug becomes a test, named after the bug.

simulation                             the main loop
network, faults, workload, watchers    act on the members
ballast                                outgrows the smallest disk
host, disk                             run one member with its disk
history, checkers, liveness            detect violations
swarm                                  chooses the options of a seed
mistakes/                              runs in which an administrator makes mistakes
"""

from tests.simulation.checkers import ElectionSafety, Kind, Linearizability, LogMatching, Operation, StateEquality
from tests.simulation.disk import Disk
from tests.simulation.faults import FAULTS, FaultInjector, FaultOptions
from tests.simulation.history import ChangeHistory, EventSequence, KeyChange, Violation
from tests.simulation.liveness import CatchUp, SnapshotCount
from tests.simulation.network import Network, NetworkOptions
from tests.simulation.simulation import Simulation, SimulationOptions, SimulationReport
from tests.simulation.swarm import RESTARTS, draw_options, draw_options_for_mistakes
