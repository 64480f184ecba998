"""Controllers: clients of an API server that bring the cluster into the state that its objects describe.

manager                   chooses controllers, runs their informers and workers
controller                the base class, and writes that several controllers share
deployment                rollouts                              (rollout, deployment_status)
replica_set               ReplicaSets and ReplicationControllers
stateful_set              pods with fixed names                 (stateful_pods, revisions)
daemon_set                one pod on every node                 (daemon_pods, revisions)
job                       pods until enough have succeeded      (job_plan, job_status, job_policies, job_indexes, job_backoff)
                          shared by these controllers: pod_owner, pod_control, ownership, pods
autoscaling/              HorizontalPodAutoscalers
cron_job                  Jobs on a schedule
ttl_after_finished        deletes finished Jobs
disruption                counts how many pods may be evicted
resource_quota            counts what the objects of a namespace use
namespace                 deletes the content of a deleted namespace
namespace_defaults        the ServiceAccount "default" and the CA certificate of each namespace
token_secrets             service account tokens in Secrets
endpoint_slice            EndpointSlices of Services            (backends)
endpoint_slice_mirroring  EndpointSlices of Endpoints that users write
endpoints                 Endpoints of Services                 (backends)
garbage_collector         owner references and propagation policies   (dependency_graph)
node_lifecycle            nodes that stop reporting, and the taints of nodes (node_zones)
taint_eviction            deletes pods that do not tolerate a taint of their node
device_taint_eviction     deletes pods that do not tolerate a taint of one of their devices
pod_garbage_collector     deletes pods of deleted nodes, and finished pods beyond a limit
volume_protection         finalizers of volumes and claims in use
volume_binder             binds claims to persistent volumes
ephemeral_volumes         claims of the ephemeral volumes of pods
resource_claims           claims for devices: from templates, and freed when pods end
local_volumes             provisions volumes on this machine; not a part of kube-controller-manager
bootstrap_tokens          for machines that join with `kubeadm join`
node_ipam                 networks for the pods of real machines
attachments               attaches CSI volumes to them
certificates              approves, signs and deletes certificate signing requests
cluster_role_aggregation  ClusterRoles that combine the rules of others
policy_types              checks the types in the expressions of admission policies

Modules are loaded on first use: a controller of another project needs only the base class.
"""

from typing import TYPE_CHECKING

from kvcluster.lazy import lazy_getattr

if TYPE_CHECKING:
    from apiserver.controllers.controller import Context, Controller, ObjectController, delete_object, set_finalizer
    from apiserver.controllers.local_volumes import LocalVolumeController
    from apiserver.controllers.manager import (
        CONTROLLERS,
        FOR_MACHINES,
        SIMULATED_VOLUMES,
        ControllerManager,
        choose_controllers,
    )
else:
    __getattr__ = lazy_getattr(
        __name__,
        controller=["Context", "Controller", "ObjectController", "delete_object", "set_finalizer"],
        local_volumes=["LocalVolumeController"],
        manager=["CONTROLLERS", "FOR_MACHINES", "SIMULATED_VOLUMES", "ControllerManager", "choose_controllers"],
    )

__all__ = [
    "CONTROLLERS",
    "FOR_MACHINES",
    "SIMULATED_VOLUMES",
    "Context",
    "Controller",
    "ControllerManager",
    "LocalVolumeController",
    "ObjectController",
    "choose_controllers",
    "delete_object",
    "set_finalizer",
]
