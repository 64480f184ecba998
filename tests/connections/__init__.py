"""Generates faults of real connections: between members, from the store's clients, and from Kubernetes components.

    python -m tests.connections --rounds 100
    python -m tests.connections --rounds 1 --seed 7    # one round again
    python -m tests.connections --lasting              # one member stays broken
    python -m tests.connections --lasting --etcd PATH --kubernetes DIRECTORY    # the same rounds on the real servers

The simulator replaces the TCP transport, and a killed process resets its connections. Here every connection passes a relay,
which can fail without telling either side. Each round has its own cluster. Its seed decides the faults, but not their timing.

    plan          what a seed stands for
    relay         the faults of connections
    store         a round with three members and their clients
    kubernetes    a round with an API server, and the scheduler or the controllers
    lasting       a round in which one member stays broken
    etcdctl       that round's checks with etcdctl
    revocations   that round's checks of an API server
    members       starts, kills and calls a member
    rounds        what all kinds of rounds share
    run           plays the plan of a round
    processes     runs the servers as processes, for `make torture`
    in_process    runs them in one event loop whose waits are shortened, for CI
"""
