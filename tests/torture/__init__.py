"""Chaos test of real member processes under load, which checks every response.

    python -m tests.torture --rounds 20

Three members run as processes. Clients write, read, swap, watch and hold leases while members are killed, paused and replaced
(faults.py). The checkers of tests.simulation compare every response with the history that watchers saw: no acknowledged write is
lost, no read is stale, no event is missing, duplicated or out of order. Leases must not expire early.
Other clients list in pages or as a stream, and then watch from that revision, while the store is compacted (lists.py).
After each fault the cluster must pass the simulator's liveness check, while the load continues.

The members have small limits (tests/helpers/faulty_member.py), so that a restarted member needs a
snapshot. With --disks, they also lose power and fill their disks.

The simulator finds bugs in the algorithm, reproducible by seed; this test finds bugs that involve sockets, processes and clocks.

Upstream: etcd's tests/robustness.
"""

from tests.torture.run import torture
