"""Chaos test of real member processes under load, which checks every response. Upstream: tests/robustness.

    python -m kvcluster.torture --rounds 20

Three members run as processes. Clients write, read, swap, watch and hold leases while members are killed, frozen and replaced
(faults.py). The checkers of kvcluster.sim compare every response with the history that watchers saw: no acknowledged write is
lost, no read is stale, no event is missing, duplicated or out of order. Leases must not expire early.

The simulator finds errors of the algorithm, reproducible by seed; this finds errors that involve sockets, processes and clocks.
"""

from kvcluster.torture.run import torture
