"""The state here of each feature gate that a served version enables by default: implemented, invisible or missing.

There is no default, so a release that enables a gate fails a test until the gate is in one of these tables. A partial feature
is missing. A feature of nodes is implemented if real nodes have it, and simulated nodes report nothing that contradicts it.
`make compatibility` writes the tables into docs/compatibility.md.
"""

from collections.abc import Mapping
from typing import NamedTuple


class Gap(NamedTuple):
    """What a feature lacks here."""

    what: str
    is_partial: bool = False
    """Whether the rest of the feature works. Otherwise, a cluster behaves as if the gate were disabled."""
    fields: tuple[str, ...] = ()
    """The fields that lack their effect, so that setting them gives a warning. The paths are as in `Gate.fields`.

    "PATH=VALUE" names one value. A value that the server fills in as a default must not match.
    """


_CPU_MANAGER = Gap("the CPU manager")
_GRACEFUL_SHUTDOWN = Gap("the graceful shutdown of nodes")
_HINTS = Gap("routing by the hints in EndpointSlices, on real nodes", is_partial=True)
_IMAGE_COLLECTION = Gap("the garbage collection of images")
_KUBELET_CERTIFICATES = Gap("the rotation of a kubelet's certificates")
_SELINUX = Gap("SELinux labels of volumes", is_partial=True)
_TOPOLOGY_MANAGER = Gap("the topology manager")
_TRACING = Gap("tracing")
_WINDOWS = Gap("Windows nodes")

MISSING: Mapping[str, Gap] = {
    "AllowUnsafeMalformedObjectDeletion": Gap("the deletion of objects that cannot be decoded", is_partial=True),
    "APIServerIdentity": Gap("the Lease of each API server"),
    "APIServerTracing": _TRACING,
    "ChangeContainerStatusOnKubeletRestart": Gap("pods that become unready when their kubelet restarts"),
    "ClusterTrustBundle": Gap(
        "the bundle with the API server's CA",
        is_partial=True,
        fields=("Projection.clusterTrustBundle.signerName=kubernetes.io/kube-apiserver-serving",),
    ),
    "ComponentFlagz": Gap("/flagz"),
    "ComponentStatusz": Gap("/statusz"),
    "ContainerCheckpoint": Gap("checkpoints of containers"),
    "CPUManagerPolicyBetaOptions": _CPU_MANAGER,
    "CPUManagerPolicyOptions": _CPU_MANAGER,
    "CRDObservedGenerationTracking": Gap("observedGeneration in the status of CRDs"),
    "CSIServiceAccountTokenSecrets": Gap(
        "tokens for CSI drivers", is_partial=True, fields=("CSIDriver.spec.serviceAccountTokenInSecrets=true",)
    ),
    "CustomCPUCFSQuotaPeriod": Gap("a kubelet's setting of the CFS period"),
    "DisableCPUQuotaWithExclusiveCPUs": _CPU_MANAGER,
    "DRASchedulerFilterTimeout": Gap("the scheduler's filterTimeout", is_partial=True),
    "ExtendWebSocketsToKubelet": Gap("its entry in the declaredFeatures of nodes", is_partial=True),
    "ExternalServiceAccountTokenSigner": Gap("external signers of tokens"),
    "GracefulNodeShutdown": _GRACEFUL_SHUTDOWN,
    "GracefulNodeShutdownBasedOnPodPriority": _GRACEFUL_SHUTDOWN,
    "HugepageAwareEviction": Gap("eviction by measured memory"),
    "ImageMaximumGCAge": _IMAGE_COLLECTION,
    "KubeletCrashLoopBackOffMax": Gap("a kubelet's setting of the longest restart backoff"),
    "KubeletEnsureSecretPulledImages": Gap("the check of credentials for an image that a node has"),
    "KubeletInUserNamespace": Gap("a node's report that it runs in a user namespace", is_partial=True),
    "KubeletPSI": Gap("pressure stall metrics"),
    "KubeletSeparateDiskGC": _IMAGE_COLLECTION,
    "KubeletServiceAccountTokenForCredentialProviders": Gap("credential providers for images"),
    "KubeletTracing": _TRACING,
    "KubeProxyIPVS": Gap("the IPVS mode of kube-proxy"),
    "LogarithmicScaleDown": Gap("a scale-down that treats pods of a similar age as equal"),
    "LoggingBetaOptions": Gap("logs in JSON"),
    "ManifestBasedAdmissionControlConfig": Gap("webhooks and policies from files", is_partial=True),
    "MemoryManager": Gap("the memory manager"),
    "MemoryQoS": Gap("the throttling and protection of memory"),
    "MutableCSINodeAllocatableCount": Gap(
        "updates of a CSINode's allocatable count by its node",
        is_partial=True,
        fields=("CSIDriver.spec.nodeAllocatableUpdatePeriodSeconds",),
    ),
    "NativeHistograms": Gap("native histograms in /metrics"),
    "NodeLogQuery": Gap("queries of a node's logs"),
    "NodeSwap": Gap("swap"),
    "NominatedNodeNameForExpectation": Gap("nominatedNodeName without a preemption"),
    "OpenAPIEnums": Gap("the enum of some fields in OpenAPI v3, such as Toleration.operator", is_partial=True),
    "PodCertificateRequest": Gap(
        "Events about denied and overdue certificates, the cleanup of old requests, and certificates for run_operator",
        is_partial=True,
    ),
    "PodLevelResources": Gap("a CPU limit that containers share, on real nodes", is_partial=True),
    "PodsAPI": Gap("a kubelet's gRPC API for pods"),
    "PreferSameTrafficDistribution": _HINTS,
    "PreventStaticPodAPIReferences": Gap("static pods"),
    "RecoverVolumeExpansionFailure": Gap("the expansion of volumes on real nodes", is_partial=True),
    "RecursiveReadOnlyMounts": Gap(
        "recursive read-only mounts",
        is_partial=True,
        fields=(
            "Container.volumeMounts.*.recursiveReadOnly=Enabled",
            "Container.volumeMounts.*.recursiveReadOnly=IfPossible",
        ),
    ),
    "ReloadKubeletClientCAFile": _KUBELET_CERTIFICATES,
    "ReloadKubeletServerCertificateFile": _KUBELET_CERTIFICATES,
    "RotateKubeletServerCertificate": _KUBELET_CERTIFICATES,
    "SELinuxChangePolicy": _SELINUX._replace(fields=("PodSpec.securityContext.seLinuxChangePolicy",)),
    "SELinuxMount": _SELINUX,
    "SELinuxMountReadWriteOncePod": _SELINUX._replace(fields=("CSIDriver.spec.seLinuxMount=true",)),
    "ServiceTrafficDistribution": _HINTS,
    "SizeBasedListCostEstimate": Gap("API priority and fairness"),
    "StatefulSetSemanticRevisionComparison": Gap("ignoring new defaults when revisions are compared"),
    "StructuredAuthenticationConfiguration": Gap("CEL expressions, and reloading", is_partial=True),
    "StructuredAuthenticationConfigurationEgressSelector": Gap("egress selectors of OIDC issuers"),
    "StructuredAuthenticationConfigurationJWKSMetrics": Gap("metrics about the keys of OIDC issuers"),
    "StructuredAuthorizationConfiguration": Gap("InClusterConfig, metrics, and reloading", is_partial=True),
    "SupplementalGroupsPolicy": Gap(
        "the policy Strict, and the user in a container's status",
        is_partial=True,
        fields=("PodSpec.securityContext.supplementalGroupsPolicy=Strict",),
    ),
    "TopologyAwareHints": _HINTS,
    "TopologyManagerPolicyBetaOptions": _TOPOLOGY_MANAGER,
    "TopologyManagerPolicyOptions": _TOPOLOGY_MANAGER,
    "UnknownVersionInteroperabilityProxy": Gap("proxying to API servers of other versions"),
    "UserNamespacesSupport": Gap("a user namespace for each pod, on real nodes", is_partial=True),
    "WatchListCompression": Gap("gzip for watches"),
    "WebhookRoundTripLoadBalancing": Gap("spreading the calls of a webhook over its endpoints"),
    "WindowsGracefulNodeShutdown": _WINDOWS,
    "WinDSR": _WINDOWS,
    "WinOverlay": _WINDOWS,
}
"""The features that are absent, wholly or in part."""

INVISIBLE = frozenset((
    "AtomicFIFO", "BtreeWatchCache", "ClientsAllowCARotation", "ClientsAllowTLSCacheGC", "ConcurrentWatchObjectDecode",
    "ConsistentListFromCache", "ContextualLogging", "DeclarativeValidation", "DeclarativeValidationBeta",
    "DetectCacheInconsistency", "DisableAllocatorDualWrite", "EtcdRangeStream", "HPAOptimizedSelectorStore",
    "InformerResourceVersion", "InOrderInformers", "InOrderInformersBatchProcess", "KubeletCgroupDriverFromCRI",
    "ListFromCacheSnapshot", "NFTablesNetlink", "NFTablesProxyMode", "NodeControllerLeaseCircuitBreaker",
    "OpportunisticBatching", "PLEGOnDemandRelist", "StaleControllerConsistencyDaemonSet",
    "StaleControllerConsistencyHPA", "StaleControllerConsistencyJob", "StaleControllerConsistencyReplicaSet",
    "StaleControllerConsistencyStatefulSet", "StorageNamespaceIndex", "StreamingCollectionEncodingToJSON",
    "StreamingCollectionEncodingToProtobuf", "SystemdWatchdog", "UnlockWhileProcessingFIFO",
    "WatchListClient",
))  # fmt: skip
"""The gates that change only the internals of a Kubernetes component, such as its caches."""

IMPLEMENTED: Mapping[str, str] = {
    "AggregatedDiscoveryRemoveBetaType": "server/http/encoding/media.py",
    "AllowParsingUserUIDFromCertAuth": "server/auth/credentials.py",
    "AllowServiceExternalIPs": "objects/semantics/routing.py",
    "AnonymousAuthConfigurableEndpoints": "server/auth/authentication_config.py",
    "AnyVolumeDataSource": "objects/kinds/core/persistent_volume_claim.py",
    "APIResponseCompression": "server/http/encoding/compression.py",
    "AuthorizeNodeWithSelectors": "server/auth/node_authorizer.py",
    "AuthorizePodWebsocketUpgradeCreatePermission": "server/subresources/pod_streams.py",
    "AuthorizeWithSelectors": "server/subresources/reviews.py",
    "ClearingNominatedNodeNameAfterBinding": "server/subresources/binding.py",
    "ClusterTrustBundleProjection": "nodes/pods/volume_files.py",
    "ComponentSLIs": "server/http/handlers/discovery.py",
    "ConstrainedImpersonation": "server/auth/impersonation.py",
    "ContainerRestartRules": "objects/semantics/restarts.py",
    "CRDValidationRatcheting": "objects/meta/structural/values.py",
    "CronJobsScheduledAnnotation": "controllers/job/cron_job.py",
    "CSIMigrationPortworx": "controllers/volume/plugins.py",
    "CustomResourceFieldSelectors": "objects/kinds/custom/resources.py",
    "DeploymentReplicaSetTerminatingReplicas": "controllers/replica_set/controller.py",
    "DisableNodeKubeProxyVersion": "nodes/simulated/node/node_objects.py",
    "DRAAdminAccess": "scheduler/dra/devices/in_use.py",
    "DRAConsumableCapacity": "scheduler/dra/devices/pools.py",
    "DRADeviceBindingConditions": "scheduler/dra/claim_writer.py",
    "DRADeviceTaintRules": "controllers/devices/taint_eviction.py",
    "DRADeviceTaints": "scheduler/dra/devices/criteria.py",
    "DRAExtendedResource": "scheduler/dra/device_claims.py",
    "DRAPartitionableDevices": "scheduler/dra/devices/pools.py",
    "DRAPrioritizedList": "scheduler/dra/devices/criteria.py",
    "DRAResourceClaimDeviceStatus": "objects/kinds/devices/resource_claim.py",
    "DRAResourceClaimGranularStatusAuthorization": "server/admission/devices.py",
    "DynamicResourceAllocation": "scheduler/plugins/dynamic_resources.py",
    "EnvFiles": "nodes/pods/environment.py",
    "ExcludeAdmissionWebhookVirtualResources": "server/subresources/reviews.py",
    "ExecProbeTimeout": "nodes/handlers.py",
    "HonorPVReclaimPolicy": "controllers/volume/plugins.py",
    "HostnameOverride": "nodes/pods/hosts.py",
    "HPAConfigurableTolerance": "controllers/autoscaling/autoscaler.py",
    "HPAGeneration": "objects/kinds/autoscaling/horizontal_pod_autoscaler.py",
    "HPAScaleToZero": "controllers/autoscaling/autoscaler.py",
    "ImageVolume": "nodes/volumes.py",
    "InPlacePodLevelResourcesVerticalScaling": "nodes/pods/pod_size.py",
    "InPlacePodVerticalScaling": "nodes/reports/resizing.py",
    "InPlacePodVerticalScalingInitContainers": "objects/kinds/core/pod_subresources.py",
    "JobBackoffLimitPerIndex": "controllers/job/plan.py",
    "JobManagedBy": "controllers/job/controller.py",
    "JobPodReplacementPolicy": "controllers/job/plan.py",
    "JobSuccessPolicy": "controllers/job/policies.py",
    "KubeletFineGrainedAuthz": "real_nodes/kubelet/secure_port.py",
    "KubeletPodResourcesDynamicResources": "real_nodes/devices/pod_resources.py",
    "KubeletPodResourcesGet": "real_nodes/devices/pod_resources.py",
    "KubeletPodResourcesListUseActivePods": "real_nodes/kubelet/kubelet.py",
    "LoadBalancerIPMode": "objects/semantics/routing.py",
    "MatchLabelKeysInPodAffinity": "objects/kinds/core/pod.py",
    "MatchLabelKeysInPodTopologySpread": "scheduler/plugins/pod_topology_spread.py",
    "MatchLabelKeysInPodTopologySpreadSelectorMerge": "objects/kinds/core/pod.py",
    "MaxUnavailableStatefulSet": "controllers/stateful_set/controller.py",
    "MultiCIDRServiceAllocator": "server/allocation/cluster_ips.py",
    "MutablePodResourcesForSuspendedJobs": "objects/kinds/batch/job.py",
    "MutableSchedulingDirectivesForSuspendedJobs": "controllers/job/status.py",
    "MutatingAdmissionPolicy": "server/admission/mutating_policies.py",
    "NodeDeclaredFeatures": "objects/semantics/node_features.py",
    "NodeInclusionPolicyInPodTopologySpread": "scheduler/plugins/pod_topology_spread.py",
    "OrderedNamespaceDeletion": "controllers/namespace/controller.py",
    "PersistentVolumeClaimUnusedSinceTime": "controllers/volume/protection.py",
    "PodDeletionCost": "controllers/workload/pods.py",
    "PodIndexLabel": "controllers/stateful_set/pods.py",
    "PodLevelResourcesFixDefaulting": "objects/kinds/core/pod.py",
    "PodLevelResourcesFixKubeletQOSClass": "objects/kinds/pod_template/resources.py",
    "PodLifecycleSleepAction": "nodes/handlers.py",
    "PodLifecycleSleepActionAllowZero": "objects/kinds/pod_template/probes.py",
    "PodObservedGenerationTracking": "nodes/pods/pod_report.py",
    "PodReadyToStartContainersCondition": "nodes/reports/pod_conditions.py",
    "PodSchedulingReadiness": "scheduler/plugins/basic.py",
    "PodTopologyLabelsAdmission": "server/admission/pods.py",
    "PortForwardWebsockets": "nodes/streaming/ports.py",
    "ProbeHostPodSecurityStandards": "server/admission/pod_standards.py",
    "ProcMountType": "real_nodes/kubelet/configs.py",
    "RelaxedDNSSearchValidation": "objects/kinds/pod_template/template.py",
    "RelaxedEnvironmentVariableValidation": "objects/meta/values/names.py",
    "RelaxedServiceNameValidation": "objects/kinds/fields.py",
    "RemoteRequestHeaderUID": "server/aggregation/aggregator.py",
    "ResilientWatchCacheInitialization": "server/http/watches/cold_caches.py",
    "ResourceHealthStatus": "real_nodes/devices/manager.py",
    "ResourceHealthStatusMessage": "real_nodes/devices/health.py",
    "RestartAllContainersOnContainerExits": "nodes/pods/state_machine.py",
    "RetryGenerateName": "server/registry/registry.py",
    "SchedulerAsyncPreemption": "scheduler/api_calls/evictions.py",
    "SchedulerPopFromBackoffQ": "scheduler/scheduler.py",
    "SchedulerQueueingHints": "scheduler/queue/queue.py",
    "SeparateTaintEvictionController": "controllers/node/taint_eviction.py",
    "ServiceAccountNodeAudienceRestriction": "server/admission/node_credentials.py",
    "ServiceAccountTokenJTI": "server/auth/service_account_tokens.py",
    "ServiceAccountTokenNodeBinding": "server/auth/service_account_tokens.py",
    "ServiceAccountTokenNodeBindingValidation": "server/auth/service_account_tokens.py",
    "ServiceAccountTokenPodNodeInfo": "server/auth/service_account_tokens.py",
    "ServiceCIDRStatusFieldWiping": "objects/kinds/networking/service_cidr.py",
    "SidecarContainers": "nodes/pods/state_machine.py",
    "SizeMemoryBackedVolumes": "nodes/volumes.py",
    "StatefulSetAutoDeletePVC": "controllers/stateful_set/pods.py",
    "StorageCapacityScoring": "scheduler/plugins/volume_binding.py",
    "StorageVersionHash": "objects/kinds/documents/discovery.py",
    "StorageVersionMigrator": "controllers/catalog.py",
    "StrictCostEnforcementForVAP": "server/admission/matching.py",
    "StrictCostEnforcementForWebhooks": "server/admission/matching.py",
    "StrictIPCIDRValidation": "objects/kinds/fields.py",
    "TokenRequestServiceAccountUIDValidation": "server/subresources/service_account_tokens.py",
    "TranslateStreamCloseWebsocketRequests": "nodes/streaming/channels.py",
    "UnauthenticatedHTTP2DOSMitigation": "server/assembly/listener.py",
    "VolumeAttributesClass": "objects/semantics/volumes.py",
    "VolumeLimitScaling": "scheduler/plugins/node_volume_limits.py",
    "WatchCacheInitializationPostStartHook": "server/http/handlers/health.py",
    "WatchList": "server/http/watches/watching.py",
}
"""Maps each implemented gate to its evidence: a module of `apiserver` with the feature's code."""
