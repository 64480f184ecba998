"""Leases: their keys and expiry, in logical time.

    lessor = Lessor(ticks_per_second=10, min_ttl_s=2)
    lessor.grant(7, ttl_s=5); lessor.attach(b"key", 7)
    lessor.promote(extend_ticks=10)          # this member leads: from now on leases expire
    lessor.tick(); lessor.renew(7); lessor.expired(500)

Read lessor.py first. Upstream: server/lease.
"""

from kvcluster.lease.lessor import MAX_TTL_S, RETRY_S, Lease, Lessor
from kvcluster.lease.snapshot import encode_header, read_snapshot, split_body
