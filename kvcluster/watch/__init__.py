"""Watches: delivers every change of the store to the matching watchers, in order and exactly once.

    hub = WatchHub(store)
    subscription = hub.subscribe(b"a", b"b", start_revision=5, prev_kv=True, receiver=receiver)
    event = store.put(b"ab", b"1"); hub.publish(store.revision, [event])
    while hub.catch_up(): ...

Read hub.py first. The guarantees are etcd's (etcd.io/docs: "KV API guarantees", "Watch APIs").

Upstream: server/storage/mvcc/watchable_store.go.
"""

from kvcluster.watch.hub import WatchHub
from kvcluster.watch.limits import MAX_HOLD_S, CatchUpLimits
from kvcluster.watch.subscription import Subscription, WatcherGroup, WatcherState
