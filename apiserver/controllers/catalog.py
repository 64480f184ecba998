"""The built-in controllers by name. The module of a controller is imported when the controller is built.

Upstream: cmd/kube-controller-manager/names, and the descriptors in cmd/kube-controller-manager/app.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from importlib import import_module
from typing import Any

from apiserver.controllers.controller import Controller, ControllerContext, Resumption
from kvcluster.support.predicates import check_callback

Factory = Callable[[ControllerContext], Controller[Any]]
CLOUD_AGENT = "cloud-controller-manager/kvcluster"
"""The user agent of the simulated cloud provider (clouds/simulated.py)."""


def _load(module: str, name: str) -> Factory:
    """Returns a factory for the class `name` of a module of this package."""

    def build(context: ControllerContext) -> Controller[Any]:
        factory: Factory = getattr(import_module(f"apiserver.controllers.{module}"), name)
        return factory(context)

    return build


SIMULATED_VOLUMES = "simulated-volume-controller"
CONTROLLERS: dict[str, Factory] = {
    "deployment-controller": _load("deployment.controller", "DeploymentController"),
    "replicaset-controller": _load("replica_set.controller", "ReplicaSetController"),
    "replicationcontroller-controller": _load("replica_set.controller", "ReplicationControllerController"),
    "statefulset-controller": _load("stateful_set.controller", "StatefulSetController"),
    "daemonset-controller": _load("daemon_set.controller", "DaemonSetController"),
    "job-controller": _load("job.controller", "JobController"),
    "cronjob-controller": _load("job.cron_job", "CronJobController"),
    "ttl-after-finished-controller": _load("job.ttl_after_finished", "TtlAfterFinishedController"),
    "horizontal-pod-autoscaler-controller": _load("autoscaling.autoscaler", "HorizontalPodAutoscalerController"),
    "disruption-controller": _load("disruption", "DisruptionController"),
    "resourcequota-controller": _load("resource_quota", "ResourceQuotaController"),
    "namespace-controller": _load("namespace.controller", "NamespaceController"),
    "serviceaccount-controller": _load("namespace.defaults", "ServiceAccountController"),
    "serviceaccount-token-controller": _load("auth.token_secrets", "TokenSecretController"),
    "root-ca-certificate-publisher-controller": _load("namespace.defaults", "RootCaController"),
    "clusterrole-aggregation-controller": _load("auth.cluster_role_aggregation", "ClusterRoleAggregationController"),
    "certificatesigningrequest-approving-controller": _load("auth.certificates", "CertificateApprover"),
    "certificatesigningrequest-signing-controller": _load("auth.certificates", "CertificateSigner"),
    "certificatesigningrequest-cleaner-controller": _load("auth.certificates", "CertificateCleaner"),
    "validatingadmissionpolicy-status-controller": _load("policy_types", "PolicyTypesController"),
    "storage-version-migrator-controller": _load("storage_migration", "StorageMigrationController"),
    "endpointslice-controller": _load("service.endpoint_slice", "EndpointSliceController"),
    "endpointslice-mirroring-controller": _load("service.endpoint_slice_mirroring", "EndpointSliceMirroringController"),
    "endpoints-controller": _load("service.endpoints", "EndpointsController"),
    "service-cidr-controller": _load("service.cidrs", "ServiceCidrController"),
    "garbage-collector-controller": _load("garbage_collector.controller", "GarbageCollector"),
    "node-lifecycle-controller": _load("node.lifecycle", "NodeLifecycleController"),
    "taint-eviction-controller": _load("node.taint_eviction", "TaintEvictionController"),
    "device-taint-eviction-controller": _load("devices.taint_eviction", "DeviceTaintEvictionController"),
    "pod-garbage-collector-controller": _load("node.pod_garbage_collector", "PodGarbageCollector"),
    "persistentvolume-binder-controller": _load("volume.binder", "VolumeBinder"),
    "persistentvolume-expander-controller": _load("volume.expander", "VolumeExpander"),
    "ephemeral-volume-controller": _load("volume.ephemeral", "EphemeralVolumeController"),
    "resourceclaim-controller": _load("devices.resource_claims", "ResourceClaimController"),
    "persistentvolumeclaim-protection-controller": _load("volume.protection", "PvcProtectionController"),
    "persistentvolume-protection-controller": _load("volume.protection", "PvProtectionController"),
    "volumeattributesclass-protection-controller": _load("volume.protection", "VacProtectionController"),
}

EXTERNAL_NODE_CONTROLLERS: dict[str, Factory] = {
    "bootstrap-signer-controller": _load("auth.bootstrap_tokens", "BootstrapSigner"),
    "token-cleaner-controller": _load("auth.bootstrap_tokens", "TokenCleaner"),
    "node-ipam-controller": _load("node.ipam", "NodeIpamController"),
    "persistentvolume-attach-detach-controller": _load("volume.attach_detach", "AttachDetachController"),
}
"""The controllers that are needed only if external nodes can join the cluster."""
DISABLED_BY_DEFAULT = {
    SIMULATED_VOLUMES: _load("volume.local_provisioner", "LocalVolumeController"),
    **EXTERNAL_NODE_CONTROLLERS,
}
"""Controllers that run only if they are named: "*" does not include them."""
NOT_IMPLEMENTED = frozenset(
    (
        "cloud-node-lifecycle-controller",
        "kube-apiserver-serving-clustertrustbundle-publisher-controller",
        "legacy-serviceaccount-token-cleaner-controller",
        "node-route-controller",
        "selinux-warning-controller",
        "service-lb-controller",
        "storageversion-garbage-collector-controller",
        "ttl-controller",
    )
)
"""The controllers of kube-controller-manager that are not implemented. "-name" is accepted for them."""


def choose_controllers(names: Iterable[str | type[Controller[Any]]]) -> dict[str, Factory]:
    """Resolves a `--controllers` list. Use it to validate the list before a cluster starts.

    Args:
        names: Controller names, "*" for the default ones, "-name" to disable one, or subclasses of `Controller`.

    Returns:
        The factories by name: built-in controllers first, then the classes.

    Raises:
        ValueError: A controller name is unknown.
        TypeError: An entry is neither a string nor a subclass of `Controller` that takes a context.
    """
    wanted, classes = [], {}
    for name in names:
        if isinstance(name, type) and issubclass(name, Controller):
            check_callback(name.__name__, name, ["context"])
            classes[name.__name__] = name
            continue
        if not isinstance(name, str):
            raise TypeError(f"a controller must be a name or a subclass of Controller, not {name!r}")
        wanted.append(name)
        is_known = name == "*" or name.removeprefix("-") in (*CONTROLLERS, *DISABLED_BY_DEFAULT)
        if not is_known and not (name.startswith("-") and name[1:] in NOT_IMPLEMENTED):
            raise ValueError(f"{name!r} is not a controller; there are: {', '.join(CONTROLLERS)}")
    chosen = {
        name: build
        for name, build in CONTROLLERS.items()
        if name in wanted or ("*" in wanted and f"-{name}" not in wanted)
    }
    requested = {
        name: build for name, build in DISABLED_BY_DEFAULT.items() if name in wanted and f"-{name}" not in wanted
    }
    return chosen | requested | classes


def as_restarted(factories: Mapping[str, Factory]) -> dict[str, Factory]:
    """Returns factories whose controllers skip the writes of their first start, which a user may have undone since."""
    return {name: partial(_build_restarted, build) for name, build in factories.items()}


def _build_restarted(build: Factory, context: ControllerContext) -> Controller[Any]:
    return build(context._replace(resumption=Resumption(context.clock.monotonic_s(), ())))


def is_custom(build: Factory) -> bool:
    """Returns whether a factory is a user's class or function. A subclass of a built-in controller is custom, too."""
    while isinstance(build, partial):
        build = build.args[0] if build.func is _build_restarted else build.func
    return not str(getattr(build, "__module__", "")).startswith("apiserver.")
