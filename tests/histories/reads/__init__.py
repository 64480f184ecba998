"""Chaos test of lists and watches, which checks that an informer misses nothing, and that no authorizer stays stale.

    writers ──▶ two API servers ──▶ proxies ──▶ three members ──▶ the store's watch
                       └──▶ informers ── sessions ──▶ checker ◀── changes ─┘

history      the record of a run: the store's changes, and what each informer received
checker      compares the two, and counts the cases that occurred; pure
oracle       records the changes
writers      change the objects
informers    list, watch, break off and resume
rights       grants and revokes permissions, and asks each authorizer
faults       the faults that concern only reads
run          the scenario

It runs in this process and in virtual time, because `outage`, `advance`, `lag` and the batched renewal of Leases are calls into
a server. So it does not cover HTTP connections.
"""
