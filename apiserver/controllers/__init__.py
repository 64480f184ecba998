"""The built-in controllers, and the public API for writing your own.

controller          the base classes, and shared API writes
catalog             the names of the controllers, and their selection
manager             runs their informers and workers
polls               periodic checks that sleep during an `advance`
initial_objects     the objects that controllers write when a cluster starts

deployment/         Deployments
replica_set/        ReplicaSets and ReplicationControllers
stateful_set/       StatefulSets
daemon_set/         DaemonSets
job/                Jobs and CronJobs
workload/           what these controllers share
autoscaling/        HorizontalPodAutoscalers (HPA)
disruption          the status of PodDisruptionBudgets (PDB)

service/            EndpointSlices, Endpoints and ServiceCIDRs
volume/             PersistentVolumes and their claims
devices/            ResourceClaims and device taints
node/               node heartbeats, taints and evictions
clouds/             cloud-controller-manager and the cloud providers

garbage_collector/  cascading deletion by owner references
namespace/          the default objects of a new namespace, and the deletion of a namespace
resource_quota      the usage of ResourceQuotas
quota_usage         sums that usage
auth/               certificates, tokens and aggregated ClusterRoles
policy_types        type-checks ValidatingAdmissionPolicies
storage_migration   StorageVersionMigrations

Further modules:

reconcile_errors  logs the errors of one controller without repeating them at each retry, and remembers them for a failure
                  report
requeues          recognizes the reconciles of a user's controller that only poll, so that they do not hold the virtual clock

Modules are loaded lazily, because a custom controller needs only the base class.

Upstream: pkg/controller, which kube-controller-manager runs.
"""

lazy from apiserver.controllers.catalog import (
    CONTROLLERS,
    EXTERNAL_NODE_CONTROLLERS,
    SIMULATED_VOLUMES,
    as_restarted,
    choose_controllers,
)
lazy from apiserver.controllers.controller import (
    Controller,
    ControllerContext,
    ObjectController,
    delete_object,
    set_finalizer,
)
lazy from apiserver.controllers.job.cron_job import build_job
lazy from apiserver.controllers.manager import ControllerManager
lazy from apiserver.controllers.volume.local_provisioner import LocalVolumeController

__all__ = [
    "CONTROLLERS",
    "Controller",
    "ControllerContext",
    "ControllerManager",
    "ObjectController",
]


def __dir__() -> list[str]:
    return __all__
