"""The controller manager: builds the enabled controllers, and runs their informers and workers.

    informers ──handlers──► queue ──worker──► reconcile(key) ──returned──► done
                              ▲                    │ raised
                              └───── backoff ──────┘

Workers start once every informer has synced; otherwise objects that are not listed yet would count as missing. A
reconcile that raises is retried with backoff, indefinitely. Conflict and NotFound are common (the informer was stale) and are
logged at debug level only.

Upstream: cmd/kube-controller-manager.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping
from functools import partial

from apiserver.client import (
    Client,
    EventRecorder,
    InformerFactory,
    LoopClock,
    Object,
    ServerUnreachableError,
    TimerClock,
)
from apiserver.controllers.attachments import AttachDetachController
from apiserver.controllers.autoscaling import HorizontalPodAutoscalerController
from apiserver.controllers.bootstrap_tokens import BootstrapSigner, TokenCleaner
from apiserver.controllers.certificates import CertificateApprover, CertificateCleaner, CertificateSigner
from apiserver.controllers.cluster_role_aggregation import ClusterRoleAggregationController
from apiserver.controllers.controller import Controller, ControllerContext
from apiserver.controllers.cron_job import CronJobController
from apiserver.controllers.daemon_set import DaemonSetController
from apiserver.controllers.deployment import DeploymentController
from apiserver.controllers.device_taint_eviction import DeviceTaintEvictionController
from apiserver.controllers.disruption import DisruptionController
from apiserver.controllers.endpoint_slice import EndpointSliceController
from apiserver.controllers.endpoint_slice_mirroring import EndpointSliceMirroringController
from apiserver.controllers.endpoints import EndpointsController
from apiserver.controllers.ephemeral_volumes import EphemeralVolumeController
from apiserver.controllers.garbage_collector import GarbageCollector
from apiserver.controllers.job import JobController
from apiserver.controllers.local_volumes import LocalVolumeController
from apiserver.controllers.namespace import NamespaceController
from apiserver.controllers.namespace_defaults import RootCaController, ServiceAccountController
from apiserver.controllers.node_ipam import NodeIpamController
from apiserver.controllers.node_lifecycle import NodeLifecycleController
from apiserver.controllers.pod_garbage_collector import PodGarbageCollector
from apiserver.controllers.policy_types import PolicyTypesController
from apiserver.controllers.replica_set import ReplicaSetController, ReplicationControllerController
from apiserver.controllers.resource_claims import ResourceClaimController
from apiserver.controllers.resource_quota import ResourceQuotaController
from apiserver.controllers.service_cidrs import ServiceCidrController
from apiserver.controllers.stateful_set import StatefulSetController
from apiserver.controllers.taint_eviction import TaintEvictionController
from apiserver.controllers.token_secrets import TokenSecretController
from apiserver.controllers.ttl_after_finished import TtlAfterFinishedController
from apiserver.controllers.volume_binder import VolumeBinder
from apiserver.controllers.volume_expander import VolumeExpander
from apiserver.controllers.volume_protection import (
    PvcProtectionController,
    PvProtectionController,
    VacProtectionController,
)
from apiserver.errors import StatusError
from apiserver.features import DEFAULT_VERSION, KubernetesVersion, find_features, using_features

log = logging.getLogger(__name__)

SIMULATED_VOLUMES = "simulated-volume-controller"
CONTROLLERS: dict[str, Callable[[ControllerContext], Controller]] = {
    "deployment-controller": DeploymentController,
    "replicaset-controller": ReplicaSetController,
    "replicationcontroller-controller": ReplicationControllerController,
    "statefulset-controller": StatefulSetController,
    "daemonset-controller": DaemonSetController,
    "job-controller": JobController,
    "cronjob-controller": CronJobController,
    "ttl-after-finished-controller": TtlAfterFinishedController,
    "horizontal-pod-autoscaler-controller": HorizontalPodAutoscalerController,
    "disruption-controller": DisruptionController,
    "resourcequota-controller": ResourceQuotaController,
    "namespace-controller": NamespaceController,
    "serviceaccount-controller": ServiceAccountController,
    "serviceaccount-token-controller": TokenSecretController,
    "root-ca-certificate-publisher-controller": RootCaController,
    "clusterrole-aggregation-controller": ClusterRoleAggregationController,
    "certificatesigningrequest-approving-controller": CertificateApprover,
    "certificatesigningrequest-signing-controller": CertificateSigner,
    "certificatesigningrequest-cleaner-controller": CertificateCleaner,
    "validatingadmissionpolicy-status-controller": PolicyTypesController,
    "endpointslice-controller": EndpointSliceController,
    "endpointslice-mirroring-controller": EndpointSliceMirroringController,
    "endpoints-controller": EndpointsController,
    "service-cidr-controller": ServiceCidrController,
    "garbage-collector-controller": GarbageCollector,
    "node-lifecycle-controller": NodeLifecycleController,
    "taint-eviction-controller": TaintEvictionController,
    "device-taint-eviction-controller": DeviceTaintEvictionController,
    "pod-garbage-collector-controller": PodGarbageCollector,
    "persistentvolume-binder-controller": VolumeBinder,
    "persistentvolume-expander-controller": VolumeExpander,
    "ephemeral-volume-controller": EphemeralVolumeController,
    "resourceclaim-controller": ResourceClaimController,
    "persistentvolumeclaim-protection-controller": PvcProtectionController,
    "persistentvolume-protection-controller": PvProtectionController,
    "volumeattributesclass-protection-controller": VacProtectionController,
}

EXTERNAL_NODE_CONTROLLERS: dict[str, Callable[[ControllerContext], Controller]] = {
    "bootstrap-signer-controller": BootstrapSigner,
    "token-cleaner-controller": TokenCleaner,
    "node-ipam-controller": NodeIpamController,
    "persistentvolume-attach-detach-controller": AttachDetachController,
}
"""The controllers that are needed only if external nodes can join the cluster."""
DISABLED_BY_DEFAULT = {SIMULATED_VOLUMES: LocalVolumeController, **EXTERNAL_NODE_CONTROLLERS}
"""Controllers that run only if they are named: "*" does not include them."""


class ControllerManager:
    """Runs built-in and custom controllers against any Kubernetes API server, until `run` is cancelled.

    A fake cluster starts one for you. Create your own to run controllers against another cluster.

    Args:
        client: The connection to the API server.
        clock: The clock for delays and backoffs. Defaults to the system clock.
        names: The controllers, as in kube-controller-manager's `--controllers`: "*" enables the default ones, "-name"
            disables one. `Controller` subclasses run in addition to those.
        root_ca: The CA certificate (PEM) to publish in every namespace.
        signing: Returns the certificate and private key (PEM) of the CA that signs CSRs. With None, nothing is signed.
        sign_account_token: Returns a token for a service account and the name of a Secret.
        collect_after_s: Seconds until the garbage collector starts to watch every resource.
        others: Factories of additional controllers by name. Use it to pass extra arguments, such as a cloud provider.
        version: The Kubernetes version to behave like, which should be that of the API server.
        feature_gates: The feature gates that differ from the defaults of that version.

    Raises:
        ValueError: A controller name is unknown.
        TypeError: An entry of `names` is neither a string nor a subclass of `Controller`.
        ConfigError: The version or a feature gate is unknown.

    Example:

        manager = ControllerManager(client, names=["deployment-controller", "replicaset-controller"])
        task = asyncio.create_task(manager.run())
        ...
        task.cancel()
    """

    def __init__(
        self,
        client: Client,
        clock: TimerClock | None = None,
        names: Iterable[str | type[Controller]] = ("*",),
        *,
        root_ca: str = "",
        signing: Callable[[], tuple[bytes, bytes]] | None = None,
        sign_account_token: Callable[[Object, str], str] | None = None,
        collect_after_s: float = 0.0,
        others: Mapping[str, Callable[[ControllerContext], Controller]] = {},
        version: KubernetesVersion = DEFAULT_VERSION,
        feature_gates: Mapping[str, bool] = {},
    ) -> None:
        clock = clock if clock is not None else LoopClock()
        self._informers = InformerFactory(client, clock)
        self._client = client
        self._clock = clock
        self._features = find_features(version, feature_gates)
        self.recorders: list[EventRecorder] = []
        context = ControllerContext(
            client, self._informers, clock, self._recorder, root_ca, signing, sign_account_token, collect_after_s
        )
        chosen = {**choose_controllers(names), **others}
        # As upstream, each controller's user agent is the manager's, followed by the controller's name.
        agent = client.user_agent
        with using_features(self._features):
            self.controllers = {
                name: build(context.with_user_agent(f"{agent}/{name}") if agent else context)
                for name, build in chosen.items()
            }

    async def run(self) -> None:
        """Reconciles until cancelled."""
        with using_features(self._features):
            await self._run()

    async def _run(self) -> None:
        async with self._informers:
            await self._informers.synced()
            try:
                async with asyncio.TaskGroup() as group:
                    for name, controller in self.controllers.items():
                        work = controller.queue.run(controller.workers, controller.reconcile, partial(_log_error, name))
                        group.create_task(work, name=name)
            finally:
                for controller in self.controllers.values():
                    controller.queue.close()
                for recorder in self.recorders:
                    await recorder.close()

    def start_garbage_collector(self) -> None:
        """Starts the garbage collector now, because something is being deleted and may have dependents."""
        for controller in self.controllers.values():
            if isinstance(controller, GarbageCollector):
                controller.begin()

    def _recorder(self, component: str, client: Client | None = None) -> EventRecorder:
        recorder = EventRecorder(client or self._client, component=component, clock=self._clock)
        self.recorders.append(recorder)
        return recorder

    def is_idle(self) -> bool:
        """Returns whether no key is queued or being reconciled. Delayed keys may be pending."""
        return all(controller.queue.is_idle() for controller in self.controllers.values())


NOT_IMPLEMENTED = frozenset((
    "cloud-node-lifecycle-controller",
    "kube-apiserver-serving-clustertrustbundle-publisher-controller", "legacy-serviceaccount-token-cleaner-controller",
    "node-route-controller",
    "selinux-warning-controller",
    "service-lb-controller", "storageversion-garbage-collector-controller", "storage-version-migrator-controller",
    "ttl-controller",
))  # fmt: skip
"""The controllers of kube-controller-manager that are not implemented. "-name" is accepted for them."""


def choose_controllers(names: Iterable[str | type[Controller]]) -> dict[str, Callable[[ControllerContext], Controller]]:
    """Resolves a `--controllers` list. Use it to validate the list before a cluster starts.

    Args:
        names: Controller names, "*" for the default ones, "-name" to disable one, or subclasses of `Controller`.

    Returns:
        The factories by name: built-in controllers first, then the classes.

    Raises:
        ValueError: A controller name is unknown.
        TypeError: An entry is neither a string nor a subclass of `Controller`.
    """
    wanted, classes = [], {}
    for name in names:
        if isinstance(name, type) and issubclass(name, Controller):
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


def _log_error(name: str, key: str, error: Exception) -> None:
    if isinstance(error, StatusError) and error.reason in ("AlreadyExists", "Conflict", "NotFound"):
        log.debug("%s %s: %s", name, key, error)
    elif isinstance(error, StatusError | ServerUnreachableError):
        log.warning("%s %s: %s", name, key, error)
    else:
        log.error("%s %s", name, key, exc_info=error)
