"""Deterministic simulation testing of whole clusters, in virtual time and with fault injection.

    python -m kvcluster.sim --seeds 100
    python -m kvcluster.sim --seed 42 --trace

or from a test:

    report = Simulation(42, draw_options(42)).run()           # raises Violation

The same seed always gives the same run. A seed that finds a bug becomes a test, named after the bug.

simulation                             the main loop
network, faults, workload, watchers    act on the members
host, disk                             run one member with its disk
history, checkers                      detect violations
swarm                                  chooses the options of a seed
"""

from kvcluster.sim.checkers import ElectionSafety, Kind, Linearizability, LogMatching, Operation, StateEquality
from kvcluster.sim.disk import Disk
from kvcluster.sim.faults import FAULTS, FaultInjector, FaultOptions
from kvcluster.sim.history import ChangeHistory, EventSequence, KeyChange, Violation
from kvcluster.sim.network import Network, NetworkOptions
from kvcluster.sim.simulation import Simulation, SimulationOptions, SimulationReport
from kvcluster.sim.swarm import RESTARTS, draw_options
