"""ClusterSnapshot: everything that passes from one control plane (control_plane.py) to the next.

A snapshot is never changed. State that it does not name does not survive a restore
(docs/decisions/0023-a-new-cluster-for-each-test.md).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from apiserver.cluster.builtin_components import ComponentState
    from apiserver.nodes.simulated import PodRule
    from apiserver.server import SavedServer
    from apiserver.server.fault_injection import SavedFault
    from kvcluster.member import Keyspace
    from kvcluster.support.files.private_dir import PrivateDir
    from kvcluster.virtual_time.virtual_clock import ClockReading


class ClusterSnapshot(NamedTuple):
    """The state of a cluster at one moment, from `snapshot`. Pass it to `restore`, any number of times.

    Attributes:
        store: The keys of the store, with their leases.
        server: What the API server knows besides the store.
        components: The simulated nodes, what they have assumed, and which components are still dormant.
        clock: The time of the virtual clock; None with the real clock.
        pod_rules: The active rules of simulated pods, with the UIDs that count toward `times`. Only a baseline has them.
        down_nodes: The simulated nodes that have failed or were removed. Only a baseline has them.
        faults: The active faults of the API server. Only a baseline has them.
        kubeconfig: The kubeconfig file if clients have changed it, or else b"". Only a baseline has it; others have None.
        volume_files: A copy of what processes have written to their volumes; None if no process has run.

    Example:

        from apiserver import AsyncLocalCluster

        async with AsyncLocalCluster(nodes=0) as cluster:
            empty = await cluster.snapshot()
            ...  # create objects
            await cluster.restore(empty)
    """

    store: Keyspace
    server: SavedServer
    components: ComponentState
    clock: ClockReading | None
    pod_rules: Mapping[PodRule, frozenset[str]] = frozendict()
    down_nodes: Sequence[str] = ()
    faults: Sequence[SavedFault] = ()
    kubeconfig: bytes | None = None
    volume_files: PrivateDir | None = None
