"""The built-in controllers, and the public API for writing your own.

catalog                   the names of the controllers, and their selection
manager                   runs their informers and workers
initial_objects           the objects that controllers write when a cluster starts
controller                the base classes, and shared API writes
deployment                Deployments (rollout, deployment_status)
replica_set               ReplicaSets and ReplicationControllers (replicas)
stateful_set              StatefulSets (stateful_pods, revisions)
daemon_set                DaemonSets (daemon_pods, revisions)
job                       Jobs (job_plan, job_status, job_policies, job_indexes, job_backoff)
                          shared by the workload controllers: pod_owner, pod_control, ownership, pods
autoscaling/              HorizontalPodAutoscalers (HPA)
cron_job                  CronJobs
ttl_after_finished        deletes finished Jobs
disruption                the status of PodDisruptionBudgets (PDB)
resource_quota            the usage of ResourceQuotas
namespace                 deletes the content of terminating namespaces
namespace_defaults        the default ServiceAccount and the root CA ConfigMap of each namespace
token_secrets             legacy service account tokens in Secrets
endpoint_slice            EndpointSlices of Services (backends, zone_hints)
endpoint_slice_mirroring  mirrors custom Endpoints to EndpointSlices
endpoints                 Endpoints of Services (backends)
service_cidrs             the readiness and the finalizer of ServiceCIDRs
garbage_collector         cascading deletion by owner references (dependency_graph)
node_lifecycle            node heartbeats and condition taints (node_zones)
taint_eviction            evicts pods from nodes with NoExecute taints
device_taint_eviction     evicts pods whose devices have NoExecute taints
pod_garbage_collector     deletes orphaned pods, and finished pods beyond a threshold
volume_protection         the protection finalizers of PersistentVolumes (PV), their claims (PVC) and VolumeAttributesClasses
volume_binder             binds PVCs to PVs, and reclaims PVs; volume_plugins has the in-tree plugins
volume_expander           reports PVCs that wait for a resizer
ephemeral_volumes         the PVCs of generic ephemeral volumes
resource_claims           creates ResourceClaims from templates, and deallocates them
local_volumes             a dynamic provisioner of local PVs; not in kube-controller-manager
bootstrap_tokens          signs cluster-info and cleans up tokens, for `kubeadm join`
node_ipam                 allocates pod CIDRs to nodes
attachments               attaches and detaches CSI volumes
certificates              approves, signs and cleans up CertificateSigningRequests (CSR)
cluster_role_aggregation  aggregated ClusterRoles
policy_types              type-checks ValidatingAdmissionPolicies
clouds/                   cloud-controller-manager and the cloud providers

Modules are loaded lazily, because a custom controller needs only the base class.

Upstream: pkg/controller, which kube-controller-manager runs.
"""

from typing import TYPE_CHECKING

from kvcluster.support.lazy import lazy_getattr

if TYPE_CHECKING:
    from apiserver.controllers.catalog import (
        CONTROLLERS,
        EXTERNAL_NODE_CONTROLLERS,
        SIMULATED_VOLUMES,
        choose_controllers,
    )
    from apiserver.controllers.controller import (
        Controller,
        ControllerContext,
        ObjectController,
        delete_object,
        set_finalizer,
    )
    from apiserver.controllers.local_volumes import LocalVolumeController
    from apiserver.controllers.manager import ControllerManager
else:
    __getattr__ = lazy_getattr(
        __name__,
        {
            "apiserver.controllers.controller": [
                "Controller",
                "ControllerContext",
                "ObjectController",
                "delete_object",
                "set_finalizer",
            ],
            "apiserver.controllers.local_volumes": ["LocalVolumeController"],
            "apiserver.controllers.manager": ["ControllerManager"],
            "apiserver.controllers.catalog": [
                "CONTROLLERS",
                "EXTERNAL_NODE_CONTROLLERS",
                "SIMULATED_VOLUMES",
                "choose_controllers",
            ],
        },
    )

__all__ = [
    "CONTROLLERS",
    "Controller",
    "ControllerContext",
    "ControllerManager",
    "ObjectController",
    "delete_object",
    "set_finalizer",
]
