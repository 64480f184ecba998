"""The delays between a request and its effect: almost none by default, and those of Kubernetes with `delays="realistic"`.

A fast cluster hides a missing wait. For example, a test that deletes a namespace and creates it again passes, although
Kubernetes responds with 409 for five seconds. docs/reference/pod-states.md has this table for users.

All delays run on the cluster's clock. The measurements are five runs of tools/measure_delays.py against Kubernetes 1.34.3, on a
busy machine. Where they vary, we take the slow end, so that a missing wait fails every time. The comments
name the exceptions.
"""

from collections.abc import Callable, Mapping
from typing import Any, Literal, NamedTuple

Delays = Literal["fast", "realistic", "observed"]
"""Whether effects follow a request at once ("fast"), or after as long as in Kubernetes ("realistic").

"observed" is like "realistic", but a pod keeps each state until the client under test has seen it, and a workload keeps
its old status until that client has read it after a change.
"""
REACTION_TIME_S = 0.25
"""The default of `reaction_time_s`. It suffices for a client that needs 50 ms, also on a busy host."""
OBSERVER_TIMEOUT_S = 2.0
"""The default time for which a state waits for that client.

It suits a client that polls once a second. A Job that nobody reads still completes within the 30 s of `kube.wait`.
"""

StateGate = Callable[[str, Mapping[str, Any], Callable[[], object]], bool]
"""What a component asks before it moves an object to its next state. A cluster with `delays="observed"` has one.

`gate(kind, obj, resume)` returns whether a pod or a workload must keep its state. If so, it calls `resume` when it is time
to ask again. The kind is in lower case, such as "pod" or "job".
"""


class DelayTable(NamedTuple):
    """The delays in seconds. `REALISTIC` gives the source of each."""

    controller_reaction_s: float = 0.0
    """From a change of an object until the controllers see it."""
    job_batch_s: float = 0.0
    """From a change of a pod until its Job is reconciled."""
    endpoint_slice_batch_s: float = 0.0
    """From a change of an EndpointSlice until its controller checks it, and repairs or replaces it."""
    proxy_sync_s: float = 0.0
    """From the termination of a pod with a process until its Services stop choosing it. It passes in real time."""
    volume_resync_s: float = 0.0
    """The period at which a pending PVC notices a PV or a StorageClass that has appeared after it."""
    pod_collection_s: float = 0.0
    """The period at which the pod garbage collector looks for pods that no node will remove."""
    rbac_change_s: float = 0.0
    """From a change of a role or a role binding until it applies to requests."""
    namespace_deletion_s: float = 0.0
    """From the deletion of a namespace until its controller starts to delete the content."""
    crd_change_s: float = 0.0
    """From the creation, change or deletion of a CRD until the API server acts on it."""
    crd_deletion_s: float = 0.0
    """The further time until the API server deletes the objects of a deleted CRD, and then the CRD."""
    crd_cache_s: float = 0.0
    """From the first request for a custom resource until its watch cache is ready. Lists and watches get 429 meanwhile."""
    crd_discovery_s: float = 0.0
    """The age of a CRD at which kube-controller-manager has sent that first request."""
    policy_change_s: float = 0.0
    """From a change of an admission policy or its binding until it applies to requests."""
    rbac_start_s: float = 0.0
    """From the end of an outage until the API server knows its roles. Everyone outside system:masters gets 403 meanwhile."""
    server_start_s: float = 0.0
    """From the end of an outage until the API server serves custom resources and is ready; at least `rbac_start_s`."""
    pod_start_s: float = 0.0
    """From the arrival of a pod on a simulated node until its containers are created."""
    pod_state_s: float = 0.0
    """The minimum duration of each later state of a simulated pod. With 0, the pod skips the states in which it only waits."""
    pod_stop_s: float = 0.0
    """From SIGTERM until a simulated node reports that the container has exited, at most the grace period."""
    pod_resync_s: float = 0.0
    """From a crash or a failed pull until a simulated pod's status shows CrashLoopBackOff or ImagePullBackOff."""


REALISTIC = DelayTable(
    # In 20 runs, a Secret had its token after 0.015 to 0.17 s, with a median of 0.06 s. We stay near the median: it is many
    # times as long as a client's next request, and it adds up along a chain such as Deployment, ReplicaSet and pod.
    controller_reaction_s=0.05,
    # SyncJobBatchPeriod in pkg/controller/job. A Job ended 1.0 to 1.2 s after its pod.
    job_batch_s=1.0,
    # endpointSliceChangeMinSyncDelay in pkg/controller/endpointslice and endpointslicemirroring.
    endpoint_slice_batch_s=1.0,
    # kube-proxy's minSyncPeriod. A change after a quiet second applies at once, but in a rollout it follows another change.
    proxy_sync_s=1.0,
    # kube-controller-manager's --pvclaimbinder-sync-period. As upstream, a PVC waits only for the rest of the period.
    volume_resync_s=15.0,
    # gcCheckPeriod in pkg/controller/podgc. A pod, too, waits only for the rest of it.
    pod_collection_s=20.0,
    # Only 2 to 8 of 100 requests right after their role binding got 403. We take the fast end, less than most clients need
    # for their next request, because suites that pass on Kubernetes do not wait here. With 0.001, a quick client got 403
    # in 70 of 100 tries.
    rbac_change_s=0.0005,
    # namespaceDeletionGracePeriod in pkg/controller/namespace. An empty namespace was gone after 5.2 to 5.4 s.
    namespace_deletion_s=5.0,
    # In 20 runs, a new CRD was in discovery after 0.012 to 0.043 s, and a change after 0.007 to 0.053 s. We take the fast end:
    # our own work adds to it, and suites that pass on Kubernetes rely on a few other requests taking longer than this.
    crd_change_s=0.01,
    # In the same runs, a deleted CRD was gone after 0.05 to 0.17 s, with a median of 0.14 s.
    crd_deletion_s=0.13,
    # After the first watch, which usually got 429, another one was accepted within 0.015 s.
    crd_cache_s=0.02,
    # The period with which the garbage collector reads discovery, in cmd/kube-controller-manager. Not measured.
    crd_discovery_s=30.0,
    # policyRefreshInterval in apiserver/pkg/admission/plugin/policy/generic. A new policy denied after 0.3 to 0.8 s.
    policy_change_s=1.0,
    # Eight restarts in tests/apiserver/testing/restart. Four had 403, for up to 0.57 s, and all had 503, for 0.41 to 1.33 s.
    # /readyz failed for longer, 1.6 to 4.2 s; we end that together with the 503.
    rbac_start_s=0.6,
    server_start_s=1.3,
    # Estimates, for an image that the node has: the kubelet polls its containers once a second (genericPlegRelistPeriod), and
    # we add half a second for the runtime. They are too long for brief steps of a manual clock, so a test can see both states.
    pod_start_s=1.5,
    pod_stop_s=1.5,
    # genericPlegRelistPeriod: the kubelet notices that a container has started or exited at its next poll.
    pod_state_s=1.0,
    # The kubelet's backOffPeriod of 10 s after a failed sync, with its jitter. A crashed container stayed `terminated` for 11 to
    # 15.5 s in 21 of 23 cases, and ErrImagePull lasted 13 to 15 s.
    pod_resync_s=15.0,
)

FAST = DelayTable(
    # `kubectl apply --prune` deletes a CRD and then its objects, and fails if one of them is gone. In eight runs on Kubernetes
    # 1.34.3, an object outlived the deletion of its CRD by 0.011 to 0.049 s.
    crd_deletion_s=0.05,
)

# The client sets the pace of pods. Their delays only separate the states, and are so short that a manual clock skips them.
OBSERVED = REALISTIC._replace(pod_start_s=0.01, pod_state_s=0.01, pod_stop_s=0.01, pod_resync_s=0.0)

DELAY_TABLES: dict[Delays, DelayTable] = {"fast": FAST, "realistic": REALISTIC, "observed": OBSERVED}
