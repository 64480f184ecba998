"""Distributed locks and leader election, compatible with etcd's.

    async with Session(client) as session:
        async with Lock(session, b"jobs"):          # excludes `etcdctl lock jobs`, and the reverse
            ...
        election = Election(session, b"leader")
        await election.campaign(b"me")

Each contender puts a key `name/lease` (the lease ID in hexadecimal) and waits until the key created before its own is
deleted. The lease is kept alive while the session's block runs. When the lease expires or is revoked, its locks and
leaderships are released. The tasks of one session take turns at its key (claims.py). `client.lock` and `client.lead` open
a session for each use (holding.py).

A holder may lose its key without noticing, for example while its process is paused. So it fences its writes: it puts
`compare_owner` or `compare_leader` into their transaction.

session    the lease
keys       the protocol of the contenders' keys, and what protects it from late writes
contender  turns and cleanup
lock       Lock
election   Election

Upstream: client/v3/concurrency.
"""

from kvcluster.client.concurrency.election import Election, ElectionNoLeader, ElectionNotLeader
from kvcluster.client.concurrency.lock import Lock
from kvcluster.client.concurrency.session import Origin, Session, SessionExpired

__all__ = [
    "Election",
    "ElectionNoLeader",
    "ElectionNotLeader",
    "Lock",
    "Origin",
    "Session",
    "SessionExpired",
]
