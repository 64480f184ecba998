"""Chaos test of the Kubernetes API, which checks that each request takes effect at most once, and leaves nothing behind.

    python -m tests.histories faults --requests 20000      API servers and members as processes, under all faults
    python -m tests.histories failovers --kills 10         `apiserver up --members 3` with a rolling Deployment
    python -m tests.histories reads --changes 20000        lists, watches and authorizers; see the package `reads`

    clients ──▶ API servers ──▶ proxies ──▶ three members ──▶ the store's watch
       └─ requests ───────────────▶ checker ◀──────────────── changes ─┘

history                  the record of a run: requests, changes and violations
checker                  compares the requests with the changes; pure
leftovers                compares allocations with Services, and dependents with owners; pure
workload, recorder       make the requests, and record the changes
faults, proxy            inject the faults
in_process, processes    run a control plane: in virtual time for CI, or as processes, which may be upstream's
run, failovers           the two scenarios of writes

With --etcd and --kubernetes, `faults` runs upstream's binaries. Version 1.34.3 does not pass every run: its garbage collector
may leave orphans after a kill of the API server, and a restarted kube-apiserver may exit while a second one allocates.

Upstream: etcd's tests/robustness, which also validates requests against the watch.
"""
