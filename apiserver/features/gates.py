"""The feature gates of Kubernetes: their stage and default in each served version, and the features that they guard.

support.py says which of those features exist here.

Upstream: pkg/features/kube_features.go.
"""

from collections.abc import Mapping
from enum import Enum
from typing import NamedTuple


class Stage(Enum):
    """The maturity of a gate. The values are upstream's, as in the metric kubernetes_feature_enabled."""

    ALPHA = "ALPHA"
    BETA = "BETA"
    GA = ""
    DEPRECATED = "DEPRECATED"


class GateState(NamedTuple):
    """A gate in one Kubernetes version. `stage` is None if that version has no such gate."""

    stage: Stage | None
    is_on_by_default: bool
    is_locked: bool = False


ALPHA = GateState(Stage.ALPHA, is_on_by_default=False)
BETA = GateState(Stage.BETA, is_on_by_default=True)
BETA_OFF = GateState(Stage.BETA, is_on_by_default=False)
GA = GateState(Stage.GA, is_on_by_default=True)
GA_LOCKED = GateState(Stage.GA, is_on_by_default=True, is_locked=True)
DEPRECATED_ON = GateState(Stage.DEPRECATED, is_on_by_default=True)
DEPRECATED_OFF = GateState(Stage.DEPRECATED, is_on_by_default=False)
DEPRECATED_LOCKED_ON = GateState(Stage.DEPRECATED, is_on_by_default=True, is_locked=True)
DEPRECATED_LOCKED_OFF = GateState(Stage.DEPRECATED, is_on_by_default=False, is_locked=True)
NO_GATE_ON = GateState(None, is_on_by_default=True)
"""The version has the feature without a gate, usually because the gate was removed after GA."""
NO_GATE_OFF = GateState(None, is_on_by_default=False)
"""The version has neither the gate nor the feature."""


class Gate(NamedTuple):
    """A feature gate."""

    history: Mapping[str, GateState]
    """The served versions in which the state changes, oldest first. Before the first of them, it is NO_GATE_OFF.

    An entry for the oldest served version also stands for earlier releases.
    """
    requires: str = ""
    """The gates that must be enabled if this one is, separated by spaces. Gates that are locked on are left out."""
    resources: str = ""
    """The plural names of the resources that are not served while the gate is disabled, separated by spaces."""
    fields: str = ""
    """The paths of the fields that are dropped while the gate is disabled, separated by spaces.

    A path starts with a kind, or with a type in objects/kinds/features.py. `*` stands for all items of a list or map.
    """
    rules: str = ""
    """A description of any other behavior that the gate enables. Its implementation calls `is_enabled`."""

    def state_in(self, version: str) -> GateState:
        """Returns the state in a version such as "1.35"."""
        for since, state in reversed([*self.history.items()]):
            if since <= version:  # all minor versions have two digits
                return state
        return NO_GATE_OFF

    @property
    def can_be_disabled(self) -> bool:
        """Whether disabling the gate is supported."""
        return bool(self.resources or self.fields or self.rules)

    @property
    def is_ever_on(self) -> bool:
        """Whether some served version enables the gate by default."""
        return any(state.is_on_by_default for state in self.history.values())


GATES: dict[str, Gate] = {
    # Gates with client-visible effects.
    "AtomicWriteVolumeUserFields": Gate(
        {"1.37": ALPHA},
        fields="Volume.*.defaultUser Volume.*.items.*.user Projection.*.user Projection.*.items.*.user",
    ),
    "AuthorizePodWebsocketUpgradeCreatePermission": Gate(
        {"1.35": BETA},
        rules="Exec, attach and port-forward need the verb create, even with GET.",
    ),
    "ClearingNominatedNodeNameAfterBinding": Gate(
        {"1.34": ALPHA, "1.35": BETA},
        rules="A binding clears nominatedNodeName, and a bound pod cannot get one.",
    ),
    "ClusterTrustBundle": Gate({"1.34": BETA_OFF, "1.37": GA}, resources="clustertrustbundles"),
    "ClusterTrustBundleProjection": Gate(
        {"1.34": BETA_OFF, "1.37": GA},
        requires="ClusterTrustBundle",
        fields="Projection.clusterTrustBundle",
    ),
    "ConstrainedImpersonation": Gate(
        {"1.35": ALPHA, "1.36": BETA},
        rules="The verbs impersonate:MODE and impersonate-on:MODE:VERB allow impersonation.",
    ),
    "ContainerRestartRules": Gate(
        {"1.34": ALPHA, "1.35": BETA},
        fields="Container.restartPolicy Container.restartPolicyRules",
    ),
    "ContainerStopSignals": Gate({"1.34": ALPHA}, fields="Container.lifecycle.stopSignal"),
    "CoordinatedLeaderElection": Gate({"1.34": BETA_OFF}, fields="Lease.spec.strategy Lease.spec.preferredHolder"),
    "CRDObservedGenerationTracking": Gate(
        {"1.35": BETA_OFF, "1.36": BETA},
        fields="CustomResourceDefinition.status.observedGeneration "
        "CustomResourceDefinition.status.conditions.*.observedGeneration",
    ),
    "CrossNamespaceVolumeDataSource": Gate({"1.34": ALPHA}, rules="A PVC keeps a dataSourceRef that has a namespace."),
    "CSIServiceAccountTokenSecrets": Gate(
        {"1.35": BETA, "1.36": GA_LOCKED},
        fields="CSIDriver.spec.serviceAccountTokenInSecrets",
        rules="A CSIDriver with tokenRequests gets a warning without this field.",
    ),
    "CSIVolumeHealth": Gate(
        {"1.34": ALPHA},
        fields="Pod.status.volumeHealth PersistentVolumeClaim.status.healthStatus CSINode.status.storageHealth",
    ),
    "DeploymentReplicaSetTerminatingReplicas": Gate(
        {"1.34": ALPHA, "1.35": BETA},
        fields="Deployment.status.terminatingReplicas ReplicaSet.status.terminatingReplicas",
        rules="The controllers count terminating pods.",
    ),
    "DRAAdminAccess": Gate(
        {"1.34": BETA, "1.36": GA_LOCKED}, fields="DeviceRequest.adminAccess DeviceResult.adminAccess"
    ),
    "DRAConsumableCapacity": Gate(
        {"1.34": ALPHA, "1.36": BETA},
        fields="Device.allowMultipleAllocations Device.capacity.*.requestPolicy DeviceRequest.capacity "
        "DeviceResult.shareID DeviceResult.consumedCapacity "
        "ResourceClaim.status.devices.*.shareID",
    ),
    "DRADerivedAttributes": Gate({"1.37": ALPHA}, fields="DeviceRequest.derivedAttributes"),
    "DRADeviceBindingConditions": Gate(
        {"1.34": ALPHA, "1.36": BETA},
        requires="DRAResourceClaimDeviceStatus",
        fields="Device.bindsToNode Device.bindingConditions Device.bindingFailureConditions "
        "DeviceResult.bindingConditions DeviceResult.bindingFailureConditions "
        "ResourceClaim.status.allocation.allocationTimestamp",
    ),
    "DRADeviceCompatibilityGroups": Gate(
        {"1.37": ALPHA},
        requires="DRAPartitionableDevices",
        fields="Device.consumesCounters.*.compatibilityGroups",
    ),
    "DRADeviceTaintRules": Gate(
        {"1.35": ALPHA, "1.36": BETA_OFF, "1.37": GA}, requires="DRADeviceTaints", resources="devicetaintrules"
    ),
    "DRADeviceTaints": Gate({"1.34": ALPHA, "1.36": BETA, "1.37": GA}, fields="Device.taints"),
    "DRAExtendedResource": Gate(
        {"1.34": ALPHA, "1.36": BETA, "1.37": GA_LOCKED},
        fields="DeviceClass.spec.extendedResourceName Pod.status.extendedResourceClaimStatus",
        rules="The scheduler and quotas treat each DeviceClass as an extended resource.",
    ),
    "DRAListTypeAttributes": Gate(
        {"1.36": ALPHA},
        fields="Device.attributes.*.bools Device.attributes.*.ints Device.attributes.*.strings "
        "Device.attributes.*.versions",
    ),
    "DRANodeAllocatableResources": Gate(
        {"1.36": ALPHA},
        fields="Device.nodeAllocatableResources Device.nodeAllocatableResourceMappings "
        "Pod.status.nodeAllocatableResourceClaimStatuses",
    ),
    "DRAOptionalNodeOperations": Gate(
        {"1.37": ALPHA},
        fields="ResourceSlice.spec.skipNodeOperations DeviceResult.skipNodeOperations",
    ),
    "DRAPartitionableDevices": Gate(
        {"1.34": ALPHA, "1.36": BETA},
        fields="ResourceSlice.spec.sharedCounters ResourceSlice.spec.perDeviceNodeSelection Device.consumesCounters "
        "Device.nodeName Device.nodeSelector Device.allNodes",
    ),
    "DRAPartitionableDevicesType": Gate(
        {"1.37": ALPHA},
        requires="DRAPartitionableDevices DRAResourcePoolStatus",
        fields="ResourceSlice.spec.partitionTypeAttribute",
    ),
    "DRAPrioritizedList": Gate(
        {"1.34": BETA, "1.36": GA, "1.37": GA_LOCKED}, fields="DeviceClaim.requests.*.firstAvailable"
    ),
    "DRAResourceClaimDeviceStatus": Gate({"1.34": BETA, "1.37": GA_LOCKED}, fields="ResourceClaim.status.devices"),
    "DRAResourceClaimGranularStatusAuthorization": Gate(
        {"1.36": BETA},
        requires="DRAResourceClaimDeviceStatus",
        rules="Writes to the status of a ResourceClaim need resourceclaims/binding or resourceclaims/driver.",
    ),
    "EmptyDirVolumeMode": Gate({"1.37": ALPHA}, fields="Volume.emptyDir.mode"),
    "EnvFiles": Gate({"1.34": ALPHA, "1.35": BETA}, fields="Container.env.*.valueFrom.fileKeyRef"),
    "EvictionRequestAPI": Gate({"1.37": ALPHA}, fields="PodSpec.evictionResponders"),
    "ExcludeAdmissionWebhookVirtualResources": Gate(
        {"1.37": BETA}, rules="Admission webhooks are not called for TokenReviews and access reviews."
    ),
    "GenericWorkload": Gate({"1.35": ALPHA, "1.37": BETA_OFF}, fields="PodSpec.schedulingGroup PodSpec.workloadRef"),
    "GRPCContainerProbeTLS": Gate({"1.37": ALPHA}, fields="Handler.grpc.mode"),
    "H2CContainerProbe": Gate({"1.37": ALPHA}, fields="Handler.httpGet.protocol"),
    "HostnameOverride": Gate({"1.34": ALPHA, "1.35": BETA, "1.37": GA_LOCKED}, fields="PodSpec.hostnameOverride"),
    "HPAConfigurableTolerance": Gate(
        {"1.34": ALPHA, "1.35": BETA, "1.37": GA_LOCKED}, fields="HorizontalPodAutoscaler.spec.behavior.*.tolerance"
    ),
    "HPAGeneration": Gate({"1.37": BETA}, rules="An HPA has a generation and an observedGeneration."),
    "HPAScaleToZero": Gate(
        {"1.34": ALPHA, "1.37": BETA}, rules="An HPA can have minReplicas 0, and has the condition ScaledToZero."
    ),
    "ImageVolume": Gate({"1.34": BETA_OFF, "1.35": BETA, "1.36": GA_LOCKED}, fields="Volume.image"),
    "ImageVolumeWithDigest": Gate({"1.36": ALPHA}, fields="ContainerStatus.volumeMounts.*.volumeStatus"),
    "InPlacePodLevelResourcesVerticalScaling": Gate(
        {"1.35": ALPHA, "1.36": BETA},
        requires="PodLevelResources NodeDeclaredFeatures",
        fields="Pod.status.resources Pod.status.allocatedResources",
        rules="A pod with pod-level resources can be resized.",
    ),
    "InPlacePodVerticalScalingInitContainers": Gate(
        {"1.36": BETA, "1.37": GA_LOCKED},
        requires="NodeDeclaredFeatures",
        rules="Init containers that are not sidecars can be resized.",
    ),
    "InPlacePodVerticalScalingSchedulerPreemption": Gate({"1.37": ALPHA}, fields="Node.spec.podPreemptionPolicy"),
    "JobManagedBy": Gate({"1.34": BETA, "1.35": GA_LOCKED}, fields="JobSpec.managedBy"),
    "MatchLabelKeysInPodTopologySpread": Gate(
        {"1.34": BETA},
        fields="PodSpec.topologySpreadConstraints.*.matchLabelKeys",
    ),
    "MaxUnavailableStatefulSet": Gate(
        {"1.34": ALPHA, "1.35": BETA_OFF, "1.37": BETA},
        fields="StatefulSet.spec.updateStrategy.rollingUpdate.maxUnavailable",
        rules="The field defaults to 1.",
    ),
    "MutableCSINodeAllocatableCount": Gate(
        {"1.34": BETA_OFF, "1.35": BETA, "1.36": GA_LOCKED},
        fields="CSIDriver.spec.nodeAllocatableUpdatePeriodSeconds VolumeAttachment.status.attachError.errorCode "
        "VolumeAttachment.status.detachError.errorCode",
        rules="The allocatable count of a driver in a CSINode can change.",
    ),
    "MutablePodResourcesForSuspendedJobs": Gate(
        {"1.35": ALPHA, "1.36": BETA},
        rules="The container resources of a suspended Job can change.",
    ),
    "MutableSchedulingDirectivesForSuspendedJobs": Gate(
        {"1.35": ALPHA, "1.36": BETA},
        rules="A Job that is suspended after its start loses its startTime, and its scheduling directives can change.",
    ),
    "MutatingAdmissionPolicy": Gate(
        {"1.34": BETA_OFF, "1.36": GA},
        resources="mutatingadmissionpolicies mutatingadmissionpolicybindings",
    ),
    "NodeDeclaredFeatures": Gate(
        {"1.35": ALPHA, "1.36": BETA, "1.37": GA_LOCKED},
        fields="Node.status.declaredFeatures",
        rules="A resize is denied if the node does not declare the features for it.",
    ),
    "PersistentVolumeClaimUnusedSinceTime": Gate(
        {"1.36": ALPHA, "1.37": BETA}, rules="A bound PVC has the condition Unused."
    ),
    "PodCertificateRequest": Gate(
        {"1.34": ALPHA, "1.35": BETA_OFF, "1.37": GA},
        resources="podcertificaterequests",
        fields="Projection.podCertificate",
    ),
    "PodLevelResources": Gate({"1.34": BETA}, fields="PodSpec.resources"),
    "PodLevelResourcesFixDefaulting": Gate(
        {"1.37": BETA},
        requires="PodLevelResources",
        rules="Pod-level requests and limits are defaulted after admission, and an update may omit them.",
    ),
    "PodLevelResourcesFixKubeletQOSClass": Gate(
        {"1.37": BETA}, requires="PodLevelResources", rules="Empty pod-level resources do not make a pod BestEffort."
    ),
    "PodTopologyLabelsAdmission": Gate(
        {"1.34": ALPHA, "1.35": BETA},
        rules="A pod gets the zone and region labels of its node, and the labels of its Binding.",
    ),
    "RelaxedServiceNameValidation": Gate(
        {"1.34": ALPHA, "1.36": BETA, "1.37": GA_LOCKED}, rules="The name of a Service can start with a digit."
    ),
    "ResourceHealthStatus": Gate({"1.34": ALPHA, "1.36": BETA}, fields="ContainerStatus.allocatedResourcesStatus"),
    "ResourceHealthStatusMessage": Gate(
        {"1.36": BETA},
        requires="ResourceHealthStatus",
        fields="ContainerStatus.allocatedResourcesStatus.*.resources.*.message",
    ),
    "RestartAllContainersOnContainerExits": Gate(
        {"1.35": ALPHA, "1.36": BETA},
        requires="ContainerRestartRules NodeDeclaredFeatures",
        rules="Restart rules can have the action RestartAllContainers, and sidecars can have rules.",
    ),
    "SchedulerPopFromBackoffQ": Gate(
        {"1.34": BETA},
        rules="An idle scheduler retries an unschedulable pod without waiting for its backoff.",
    ),
    "SELinuxChangePolicy": Gate(
        {"1.34": BETA, "1.36": GA_LOCKED}, fields="PodSpec.securityContext.seLinuxChangePolicy"
    ),
    "SELinuxMount": Gate({"1.34": BETA_OFF, "1.37": GA}, rules="seLinuxChangePolicy can be MountOption."),
    "ServiceCIDRStatusFieldWiping": Gate(
        {"1.36": DEPRECATED_ON},
        rules="Only writes to /status change the status of a ServiceCIDR.",
    ),
    "StorageVersionMigrator": Gate({"1.34": ALPHA, "1.35": BETA_OFF, "1.37": GA}, resources="storageversionmigrations"),
    "StrictIPCIDRValidation": Gate(
        {"1.34": ALPHA, "1.36": BETA},
        rules="Ambiguous IP addresses and CIDRs, such as 010.0.0.1 and 10.0.0.1/8, are errors instead of warnings.",
    ),
    "SupplementalGroupsPolicy": Gate(
        {"1.34": BETA, "1.35": GA_LOCKED},
        fields="PodSpec.securityContext.supplementalGroupsPolicy ContainerStatus.user",
    ),
    "UserNamespacesSupport": Gate({"1.34": BETA, "1.36": GA_LOCKED}, fields="PodSpec.hostUsers"),
    "VolumeBindMountOptions": Gate({"1.37": ALPHA}, fields="Container.volumeMounts.*.bindMountOptions"),
    "VolumeLimitScaling": Gate(
        {"1.35": ALPHA, "1.37": BETA},
        fields="CSIDriver.spec.preventPodSchedulingIfMissing",
        rules="The field defaults to false. If it is true, the scheduler avoids nodes without the driver.",
    ),
    "WorkloadWithJob": Gate({"1.36": ALPHA}, requires="GenericWorkload", fields="JobSpec.scheduling"),
    # Gates that are only validated: they are locked, internal to a component, or guard an unimplemented feature.
    "AggregatedDiscoveryRemoveBetaType": Gate({"1.34": DEPRECATED_ON, "1.35": DEPRECATED_LOCKED_ON}),
    "AllowDNSOnlyNodeCSR": Gate({"1.34": DEPRECATED_OFF}),
    "AllowInsecureKubeletCertificateSigningRequests": Gate({"1.34": DEPRECATED_OFF}),
    "AllowOverwriteTerminationGracePeriodSeconds": Gate({"1.34": DEPRECATED_OFF, "1.35": DEPRECATED_LOCKED_OFF}),
    "AllowParsingUserUIDFromCertAuth": Gate({"1.34": BETA}),
    "AllowServiceExternalIPs": Gate({"1.34": NO_GATE_ON, "1.36": GA}),
    "AllowServiceLBStatusOnNonLB": Gate({"1.34": DEPRECATED_LOCKED_OFF, "1.35": NO_GATE_OFF}),
    "AllowUnsafeMalformedObjectDeletion": Gate(
        {"1.34": ALPHA, "1.37": BETA}, rules="a delete for corrupt objects rejects other objects"
    ),
    "AnonymousAuthConfigurableEndpoints": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "AnyVolumeDataSource": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "APIResponseCompression": Gate({"1.34": BETA}),
    "APIServerIdentity": Gate({"1.34": BETA}),
    "APIServerTracing": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "APIServerWebhookAuthenticationToken": Gate({"1.37": ALPHA}),
    "APIServingWithRoutine": Gate({"1.34": ALPHA}),
    "AtomicFIFO": Gate({"1.36": BETA}),
    "AuthorizeNodeWithSelectors": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "AuthorizeWithSelectors": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "BtreeWatchCache": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "CBORServingAndStorage": Gate({"1.34": ALPHA}),
    "ChangeContainerStatusOnKubeletRestart": Gate({"1.34": NO_GATE_ON, "1.35": DEPRECATED_OFF}),
    "ClientsAllowCARotation": Gate({"1.36": BETA}),
    "ClientsAllowCBOR": Gate({"1.34": ALPHA}),
    "ClientsAllowTLSCacheGC": Gate({"1.36": BETA}),
    "ClientsPreferCBOR": Gate({"1.34": ALPHA}),
    "CloudControllerManagerWatchBasedRoutesReconciliation": Gate({"1.35": ALPHA}),
    "CloudControllerManagerWebhook": Gate({"1.34": ALPHA}),
    "ComponentFlagz": Gate({"1.34": ALPHA, "1.36": BETA}),
    "ComponentSLIs": Gate({"1.34": GA_LOCKED, "1.35": NO_GATE_ON}),
    "ComponentStatusz": Gate({"1.34": ALPHA, "1.36": BETA}),
    "CompositePodGroup": Gate({"1.37": ALPHA}, requires="GenericWorkload TopologyAwareWorkloadScheduling"),
    "ConcurrentWatchObjectDecode": Gate({"1.34": BETA_OFF, "1.37": BETA}),
    "ConsistentListFromCache": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "ConsistentListFromCacheSkipTimeoutFallback": Gate({"1.37": ALPHA}),
    "ContainerCheckpoint": Gate({"1.34": BETA}),
    "ContextualLogging": Gate({"1.34": BETA}),
    "CPUManagerPolicyAlphaOptions": Gate({"1.34": ALPHA}),
    "CPUManagerPolicyBetaOptions": Gate({"1.34": BETA}),
    "CPUManagerPolicyOptions": Gate({"1.34": GA_LOCKED}),
    "CRDValidationRatcheting": Gate({"1.34": GA_LOCKED}),
    "CRIListStreaming": Gate({"1.36": ALPHA}),
    "CronJobsScheduledAnnotation": Gate({"1.34": GA_LOCKED, "1.35": NO_GATE_ON}),
    "CSIMigrationPortworx": Gate({"1.34": GA_LOCKED, "1.36": NO_GATE_ON}),
    "CustomCPUCFSQuotaPeriod": Gate({"1.34": ALPHA, "1.36": GA}),
    "CustomResourceFieldSelectors": Gate({"1.34": GA_LOCKED}),
    "DeclarativeValidation": Gate({"1.34": BETA, "1.36": GA_LOCKED}),
    "DeclarativeValidationBeta": Gate({"1.36": BETA}),
    "DeclarativeValidationTakeover": Gate(
        {"1.34": BETA_OFF, "1.36": DEPRECATED_OFF, "1.37": DEPRECATED_LOCKED_OFF}, requires="DeclarativeValidation"
    ),
    "DefaultPodSysctls": Gate({"1.37": ALPHA}),
    "DetectCacheInconsistency": Gate({"1.34": BETA}),
    "DisableAllocatorDualWrite": Gate({"1.34": GA, "1.35": GA_LOCKED}),
    "DisableCPUQuotaWithExclusiveCPUs": Gate({"1.34": BETA, "1.36": DEPRECATED_ON, "1.37": DEPRECATED_LOCKED_ON}),
    "DisableNodeKubeProxyVersion": Gate({"1.34": DEPRECATED_ON, "1.36": DEPRECATED_LOCKED_ON}),
    "DRAFractionalCapacityRange": Gate({"1.37": BETA_OFF}, requires="DRAConsumableCapacity"),
    "DRAResourcePoolStatus": Gate({"1.36": ALPHA}),
    "DRASchedulerFilterTimeout": Gate({"1.34": BETA}),
    "DRAWorkloadResourceClaims": Gate({"1.36": ALPHA, "1.37": BETA_OFF}, requires="GenericWorkload"),
    "DynamicResourceAllocation": Gate({"1.34": GA, "1.35": GA_LOCKED}),
    "EtcdRangeStream": Gate({"1.37": BETA}),
    "EventedPLEG": Gate({"1.34": ALPHA}),
    "ExecProbeTimeout": Gate({"1.34": GA, "1.35": GA_LOCKED}),
    "ExtendWebSocketsToKubelet": Gate({"1.36": BETA}, requires="NodeDeclaredFeatures"),
    "ExternalServiceAccountTokenSigner": Gate({"1.34": BETA, "1.36": GA_LOCKED}),
    "GangScheduling": Gate({"1.35": ALPHA, "1.37": NO_GATE_OFF}, requires="GenericWorkload"),
    "GitRepoVolumeDriver": Gate(
        {"1.34": DEPRECATED_OFF, "1.36": DEPRECATED_LOCKED_OFF}, rules="A simulated pod with a gitRepo volume starts."
    ),
    "GracefulNodeShutdown": Gate({"1.34": BETA}),
    "GracefulNodeShutdownBasedOnPodPriority": Gate({"1.34": BETA}, requires="GracefulNodeShutdown"),
    "HonorPVReclaimPolicy": Gate({"1.34": GA_LOCKED, "1.36": NO_GATE_ON}),
    "HPAOptimizedSelectorStore": Gate({"1.37": BETA}),
    "HugepageAwareEviction": Gate({"1.37": BETA}),
    "ImageMaximumGCAge": Gate({"1.34": BETA, "1.35": GA_LOCKED}),
    "InformerResourceVersion": Gate({"1.34": ALPHA, "1.35": GA}),
    "InOrderInformers": Gate({"1.34": BETA, "1.36": GA_LOCKED}),
    "InOrderInformersBatchProcess": Gate({"1.35": BETA}),
    "InPlacePodVerticalScaling": Gate({"1.34": BETA, "1.35": GA_LOCKED}),
    "InPlacePodVerticalScalingAllocatedStatus": Gate({"1.34": DEPRECATED_OFF, "1.36": NO_GATE_OFF}),
    "InPlacePodVerticalScalingExclusiveCPUs": Gate({"1.34": ALPHA}),
    "InPlacePodVerticalScalingExclusiveMemory": Gate({"1.34": ALPHA}),
    "InPlacePodVerticalScalingMemoryBackedVolumes": Gate({"1.37": ALPHA}),
    "InterPodAffinityHostnameFastPath": Gate({"1.37": ALPHA}),
    "InTreePluginPortworxUnregister": Gate({"1.34": ALPHA, "1.36": NO_GATE_OFF}),
    "JobBackoffLimitPerIndex": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "JobPodReplacementPolicy": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "JobSuccessPolicy": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "KMSv1": Gate({"1.34": DEPRECATED_OFF}),
    "KubeletAllocatedPodsEndpoint": Gate({"1.37": ALPHA}),
    "KubeletCgroupDriverFromCRI": Gate({"1.34": GA_LOCKED}),
    "KubeletCrashLoopBackOffMax": Gate({"1.34": ALPHA, "1.35": BETA}),
    "KubeletEnsureSecretPulledImages": Gate({"1.34": ALPHA, "1.35": BETA}),
    "KubeletFineGrainedAuthz": Gate({"1.34": BETA, "1.36": GA_LOCKED}),
    "KubeletInUserNamespace": Gate({"1.34": ALPHA, "1.37": BETA}),
    "KubeletPodResourcesDynamicResources": Gate({"1.34": BETA, "1.36": GA_LOCKED}),
    "KubeletPodResourcesGet": Gate({"1.34": BETA, "1.36": GA_LOCKED}),
    "KubeletPodResourcesListUseActivePods": Gate({"1.34": DEPRECATED_ON}),
    "KubeletPSI": Gate({"1.34": BETA, "1.36": GA_LOCKED}),
    "KubeletRegistrationGetOnExistsOnly": Gate({"1.34": DEPRECATED_OFF}),
    "KubeletSeparateDiskGC": Gate({"1.34": BETA}),
    "KubeletServiceAccountTokenForCredentialProviders": Gate({"1.34": BETA}),
    "KubeletTracing": Gate({"1.34": GA_LOCKED}),
    "KubeProxyIPVS": Gate({"1.34": NO_GATE_ON, "1.37": DEPRECATED_ON}),
    "KubeProxyNFTablesLocalhostNodePorts": Gate({"1.37": ALPHA}),
    "ListFromCacheSnapshot": Gate({"1.34": BETA}),
    "LoadBalancerIPMode": Gate({"1.34": GA_LOCKED, "1.35": NO_GATE_ON}),
    "LocalStorageCapacityIsolationFSQuotaMonitoring": Gate({"1.34": BETA_OFF}),
    "LogarithmicScaleDown": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "LoggingAlphaOptions": Gate({"1.34": ALPHA}),
    "LoggingBetaOptions": Gate({"1.34": BETA}),
    "ManifestBasedAdmissionControlConfig": Gate(
        {"1.36": ALPHA, "1.37": BETA},
        rules="Admission configurations cannot have a name that ends with .static.k8s.io.",
    ),
    "MatchLabelKeysInPodAffinity": Gate({"1.34": GA_LOCKED}),
    "MatchLabelKeysInPodTopologySpreadSelectorMerge": Gate(
        {"1.34": BETA}, requires="MatchLabelKeysInPodTopologySpread"
    ),
    "MemoryManager": Gate({"1.34": GA_LOCKED, "1.36": NO_GATE_ON}),
    "MemoryQoS": Gate({"1.34": ALPHA, "1.37": BETA}),
    "MultiCIDRServiceAllocator": Gate({"1.34": GA_LOCKED}),
    "MutablePVNodeAffinity": Gate({"1.35": ALPHA}),
    "NativeHistograms": Gate({"1.36": ALPHA, "1.37": BETA}),
    "NFTablesNetlink": Gate({"1.37": BETA}),
    "NFTablesProxyMode": Gate({"1.34": GA_LOCKED}),
    "NodeControllerLeaseCircuitBreaker": Gate({"1.37": BETA}, requires="AtomicFIFO"),
    "NodeInclusionPolicyInPodTopologySpread": Gate({"1.34": GA_LOCKED}),
    "NodeLifecycleConditions": Gate({"1.37": ALPHA}),
    "NodeLogQuery": Gate({"1.34": BETA_OFF, "1.36": GA_LOCKED}),
    "NodeSwap": Gate({"1.34": GA_LOCKED}),
    "NominatedNodeNameForExpectation": Gate({"1.34": ALPHA, "1.35": BETA}),
    "OpenAPIEnums": Gate({"1.34": BETA}),
    "OpportunisticBatching": Gate({"1.35": BETA}),
    "OrderedNamespaceDeletion": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "PLEGOnDemandRelist": Gate({"1.36": BETA, "1.37": GA_LOCKED}),
    "PodAndContainerStatsFromCRI": Gate({"1.34": ALPHA, "1.37": BETA_OFF}),
    "PodDeletionCost": Gate({"1.34": BETA}),
    "PodGroupPreemptionPolicy": Gate({"1.37": ALPHA}, requires="GenericWorkload"),
    "PodIndexLabel": Gate({"1.34": GA_LOCKED, "1.35": NO_GATE_ON}),
    "PodLevelResourceManagers": Gate({"1.36": ALPHA, "1.37": BETA_OFF}, requires="PodLevelResources"),
    "PodLifecycleSleepAction": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "PodLifecycleSleepActionAllowZero": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "PodLogsQuerySplitStreams": Gate({"1.34": ALPHA}),
    "PodObservedGenerationTracking": Gate({"1.34": BETA, "1.35": GA_LOCKED}),
    "PodReadyToStartContainersCondition": Gate({"1.34": BETA, "1.37": GA_LOCKED}),
    "PodsAPI": Gate({"1.36": ALPHA, "1.37": BETA}),
    "PodSchedulingReadiness": Gate({"1.34": GA_LOCKED}),
    "PortForwardWebsockets": Gate({"1.34": BETA}),
    "PreferSameTrafficDistribution": Gate({"1.34": BETA, "1.35": GA_LOCKED}),
    "PreventStaticPodAPIReferences": Gate({"1.34": BETA, "1.37": NO_GATE_ON}),
    "ProbeHostPodSecurityStandards": Gate({"1.34": GA_LOCKED, "1.35": NO_GATE_ON}),
    "ProcMountType": Gate({"1.34": BETA, "1.36": GA_LOCKED}, requires="UserNamespacesSupport"),
    "QOSReserved": Gate({"1.34": ALPHA}),
    "RecoverVolumeExpansionFailure": Gate({"1.34": GA_LOCKED}),
    "RecursiveReadOnlyMounts": Gate({"1.34": GA_LOCKED}),
    "ReduceDefaultCrashLoopBackOffDecay": Gate({"1.34": ALPHA}),
    "RelaxedDNSSearchValidation": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "RelaxedEnvironmentVariableValidation": Gate({"1.34": GA_LOCKED}),
    "ReloadKubeletClientCAFile": Gate({"1.36": BETA}),
    "ReloadKubeletServerCertificateFile": Gate({"1.34": BETA}),
    "RemoteRequestHeaderUID": Gate({"1.34": BETA}),
    "ResilientWatchCacheInitialization": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "RetryGenerateName": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "RotateKubeletServerCertificate": Gate({"1.34": BETA}),
    "RuntimeClassInImageCriApi": Gate({"1.34": ALPHA}),
    "SchedulerAsyncAPICalls": Gate({"1.34": BETA_OFF}),
    "SchedulerAsyncPreemption": Gate({"1.34": BETA}),
    "SchedulerPreQueueingHints": Gate({"1.37": ALPHA}),
    "SchedulerQueueingHints": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "SELinuxMountReadWriteOncePod": Gate({"1.34": BETA, "1.36": GA_LOCKED}),
    "SeparateCacheWatchRPC": Gate({"1.34": DEPRECATED_OFF, "1.36": DEPRECATED_LOCKED_OFF}),
    "SeparateTaintEvictionController": Gate({"1.34": GA_LOCKED}),
    "ServiceAccountNodeAudienceRestriction": Gate({"1.34": BETA}),
    "ServiceAccountTokenJTI": Gate({"1.34": GA_LOCKED}),
    "ServiceAccountTokenNodeBinding": Gate({"1.34": GA_LOCKED}),
    "ServiceAccountTokenNodeBindingValidation": Gate({"1.34": GA_LOCKED}),
    "ServiceAccountTokenPodNodeInfo": Gate({"1.34": GA_LOCKED}),
    "ServiceTrafficDistribution": Gate({"1.34": GA_LOCKED, "1.36": NO_GATE_ON}),
    "ShardedListAndWatch": Gate({"1.36": ALPHA}),
    "SidecarContainers": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "SizeBasedListCostEstimate": Gate({"1.34": BETA}),
    "SizeMemoryBackedVolumes": Gate({"1.34": GA_LOCKED, "1.35": NO_GATE_ON}),
    "StaleControllerConsistencyDaemonSet": Gate({"1.36": BETA}, requires="AtomicFIFO"),
    "StaleControllerConsistencyHPA": Gate({"1.37": BETA}, requires="AtomicFIFO"),
    "StaleControllerConsistencyJob": Gate({"1.36": BETA}, requires="AtomicFIFO"),
    "StaleControllerConsistencyReplicaSet": Gate({"1.36": BETA}, requires="AtomicFIFO"),
    "StaleControllerConsistencyStatefulSet": Gate({"1.36": BETA}, requires="AtomicFIFO"),
    "StatefulSetAutoDeletePVC": Gate({"1.34": GA_LOCKED, "1.35": NO_GATE_ON}),
    "StatefulSetRecreateStrategy": Gate({"1.37": ALPHA}),
    "StatefulSetSemanticRevisionComparison": Gate({"1.34": BETA}),
    "StorageCapacityScoring": Gate(
        {"1.34": ALPHA, "1.37": BETA}, rules="The scheduler scores nodes by their free storage."
    ),
    "StorageNamespaceIndex": Gate({"1.34": DEPRECATED_ON}),
    "StorageVersionAPI": Gate({"1.34": ALPHA}, requires="APIServerIdentity"),
    "StorageVersionHash": Gate({"1.34": BETA}),
    "StreamingCollectionEncodingToJSON": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "StreamingCollectionEncodingToProtobuf": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "StrictCostEnforcementForVAP": Gate({"1.34": GA_LOCKED, "1.35": NO_GATE_ON}),
    "StrictCostEnforcementForWebhooks": Gate({"1.34": GA_LOCKED, "1.35": NO_GATE_ON}),
    "StructuredAuthenticationConfiguration": Gate({"1.34": GA_LOCKED, "1.37": NO_GATE_ON}),
    "StructuredAuthenticationConfigurationEgressSelector": Gate({"1.34": BETA}),
    "StructuredAuthenticationConfigurationJWKSMetrics": Gate({"1.35": BETA}),
    "StructuredAuthorizationConfiguration": Gate({"1.34": GA_LOCKED, "1.36": NO_GATE_ON}),
    "SystemdWatchdog": Gate({"1.34": BETA, "1.35": GA_LOCKED}),
    "TaintTolerationComparisonOperators": Gate({"1.35": ALPHA}),
    "TokenRequestServiceAccountUIDValidation": Gate(
        {"1.34": BETA}, rules="The UID of a TokenRequest must be that of its ServiceAccount."
    ),
    "TopologyAwareHints": Gate({"1.34": GA_LOCKED, "1.36": NO_GATE_ON}),
    "TopologyAwareWorkloadScheduling": Gate({"1.36": ALPHA}, requires="GenericWorkload"),
    "TopologyManagerPolicyAlphaOptions": Gate({"1.34": ALPHA}),
    "TopologyManagerPolicyBetaOptions": Gate({"1.34": BETA}),
    "TopologyManagerPolicyOptions": Gate({"1.34": GA, "1.36": GA_LOCKED}),
    "TranslateStreamCloseWebsocketRequests": Gate({"1.34": BETA}),
    "UnauthenticatedHTTP2DOSMitigation": Gate({"1.34": BETA}, rules="GOAWAY after an unauthenticated HTTP/2 request"),
    "UnknownVersionInteroperabilityProxy": Gate({"1.34": ALPHA, "1.36": BETA}, requires="APIServerIdentity"),
    "UnlockWhileProcessingFIFO": Gate({"1.36": BETA}),
    "UserNamespacesHostNetworkSupport": Gate({"1.35": ALPHA}, requires="UserNamespacesSupport"),
    "UserNamespacesPodSecurityStandards": Gate({"1.34": ALPHA, "1.35": NO_GATE_OFF}),
    "VolumeAttributesClass": Gate({"1.34": GA, "1.36": GA_LOCKED}),
    "WatchCacheInitializationPostStartHook": Gate(
        {"1.34": BETA_OFF, "1.36": BETA, "1.37": GA_LOCKED},
        rules="The health checks include poststarthook/storage-readiness.",
    ),
    "WatchFromStorageWithoutResourceVersion": Gate({"1.34": DEPRECATED_LOCKED_OFF, "1.36": NO_GATE_OFF}),
    "WatchList": Gate({"1.34": BETA}),
    "WatchListClient": Gate({"1.34": BETA_OFF, "1.35": BETA}),
    "WatchListCompression": Gate({"1.37": BETA}),
    "WebhookRoundTripLoadBalancing": Gate({"1.37": BETA}),
    "WindowsCPUAndMemoryAffinity": Gate({"1.34": ALPHA}),
    "WindowsGracefulNodeShutdown": Gate({"1.34": BETA}, requires="GracefulNodeShutdown"),
    "WindowsHostNetwork": Gate({"1.34": DEPRECATED_OFF}),
    "WinDSR": Gate({"1.34": GA_LOCKED}),
    "WinOverlay": Gate({"1.34": GA_LOCKED}),
    "WorkloadAwarePreemption": Gate({"1.36": ALPHA, "1.37": NO_GATE_OFF}, requires="GangScheduling"),
}
