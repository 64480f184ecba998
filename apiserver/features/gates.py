"""The feature gates of Kubernetes: their stage and default in each served version, and the features that they guard.

Upstream: pkg/features/kube_features.go.
"""

from typing import NamedTuple


class Gate(NamedTuple):
    """A feature gate."""

    states: str
    """The state in each served version, oldest first, such as `A- B+ G+! .+`.

    The letter is the stage: Alpha, Beta, GA or Deprecated. A dot means that the gate does not exist in that version. The
    sign says whether the feature is enabled by default, and `!` that the gate is locked to its default.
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
    """A description of any other behaviour that the gate enables. Its implementation calls `is_enabled`."""
    is_missing: bool = False
    """Whether the feature is not implemented here, although it is client-visible by default in some version."""

    @property
    def can_be_disabled(self) -> bool:
        """Whether disabling the gate is supported."""
        return bool(self.resources or self.fields or self.rules)

    @property
    def can_be_enabled(self) -> bool:
        """Whether enabling the gate is supported.

        A feature is implemented only if the newest version enables it by default, and its resources only as GA.
        """
        return self.can_be_disabled and not self.resources and "+" in self.states.split()[-1]


GATES: dict[str, Gate] = {
    # Gates with client-visible effects.
    "AtomicWriteVolumeUserFields": Gate(
        ".- .- .- A-",
        fields="Volume.*.defaultUser Volume.*.items.*.user Projection.*.user Projection.*.items.*.user",
    ),
    "AuthorizePodWebsocketUpgradeCreatePermission": Gate(
        ".- B+ B+ B+",
        rules="Exec, attach and port-forward need the verb create, even with GET.",
    ),
    "ClearingNominatedNodeNameAfterBinding": Gate(
        "A- B+ B+ B+",
        rules="A binding clears nominatedNodeName, and a bound pod cannot get one.",
    ),
    "ClusterTrustBundle": Gate("B- B- B- G+", resources="clustertrustbundles"),
    "ClusterTrustBundleProjection": Gate(
        "B- B- B- G+",
        requires="ClusterTrustBundle",
        fields="Projection.clusterTrustBundle",
    ),
    "ConstrainedImpersonation": Gate(
        ".- A- B+ B+",
        rules="The verbs impersonate:MODE and impersonate-on:MODE:VERB allow impersonation.",
    ),
    "ContainerRestartRules": Gate(
        "A- B+ B+ B+",
        fields="Container.restartPolicy Container.restartPolicyRules",
    ),
    "ContainerStopSignals": Gate("A- A- A- A-", fields="Container.lifecycle.stopSignal"),
    "CoordinatedLeaderElection": Gate("B- B- B- B-", fields="Lease.spec.strategy Lease.spec.preferredHolder"),
    "CRDObservedGenerationTracking": Gate(
        ".- B- B+ B+",
        fields="CustomResourceDefinition.status.observedGeneration "
        "CustomResourceDefinition.status.conditions.*.observedGeneration",
        is_missing=True,
    ),
    "CSIServiceAccountTokenSecrets": Gate(
        ".- B+ G+! G+!",
        fields="CSIDriver.spec.serviceAccountTokenInSecrets",
        rules="A CSIDriver with tokenRequests gets a warning without this field.",
    ),
    "CSIVolumeHealth": Gate(
        "A- A- A- A-",
        fields="Pod.status.volumeHealth PersistentVolumeClaim.status.healthStatus CSINode.status.storageHealth",
    ),
    "DeploymentReplicaSetTerminatingReplicas": Gate(
        "A- B+ B+ B+",
        fields="Deployment.status.terminatingReplicas ReplicaSet.status.terminatingReplicas",
        rules="The controllers count terminating pods.",
    ),
    "DRAAdminAccess": Gate("B+ B+ G+! G+!", fields="DeviceRequest.adminAccess DeviceResult.adminAccess"),
    "DRAConsumableCapacity": Gate(
        "A- A- B+ B+",
        fields="Device.allowMultipleAllocations Device.capacity.*.requestPolicy DeviceRequest.capacity "
        "DeviceResult.shareID DeviceResult.consumedCapacity "
        "ResourceClaim.status.devices.*.shareID",
    ),
    "DRADerivedAttributes": Gate(".- .- .- A-", fields="DeviceRequest.derivedAttributes"),
    "DRADeviceBindingConditions": Gate(
        "A- A- B+ B+",
        requires="DRAResourceClaimDeviceStatus",
        fields="Device.bindsToNode Device.bindingConditions Device.bindingFailureConditions "
        "DeviceResult.bindingConditions DeviceResult.bindingFailureConditions "
        "ResourceClaim.status.allocation.allocationTimestamp",
    ),
    "DRADeviceCompatibilityGroups": Gate(
        ".- .- .- A-",
        requires="DRAPartitionableDevices",
        fields="Device.consumesCounters.*.compatibilityGroups",
    ),
    "DRADeviceTaintRules": Gate(".- A- B- G+", requires="DRADeviceTaints", resources="devicetaintrules"),
    "DRADeviceTaints": Gate("A- A- B+ G+", fields="Device.taints"),
    "DRAExtendedResource": Gate(
        "A- A- B+ G+!",
        fields="DeviceClass.spec.extendedResourceName Pod.status.extendedResourceClaimStatus",
        rules="The scheduler and quotas treat each DeviceClass as an extended resource.",
    ),
    "DRAListTypeAttributes": Gate(
        ".- .- A- A-",
        fields="Device.attributes.*.bools Device.attributes.*.ints Device.attributes.*.strings "
        "Device.attributes.*.versions",
    ),
    "DRANodeAllocatableResources": Gate(
        ".- .- A- A-",
        fields="Device.nodeAllocatableResources Device.nodeAllocatableResourceMappings "
        "Pod.status.nodeAllocatableResourceClaimStatuses",
    ),
    "DRAOptionalNodeOperations": Gate(
        ".- .- .- A-",
        fields="ResourceSlice.spec.skipNodeOperations DeviceResult.skipNodeOperations",
    ),
    "DRAPartitionableDevices": Gate(
        "A- A- B+ B+",
        fields="ResourceSlice.spec.sharedCounters ResourceSlice.spec.perDeviceNodeSelection Device.consumesCounters "
        "Device.nodeName Device.nodeSelector Device.allNodes",
    ),
    "DRAPartitionableDevicesType": Gate(
        ".- .- .- A-",
        requires="DRAPartitionableDevices DRAResourcePoolStatus",
        fields="ResourceSlice.spec.partitionTypeAttribute",
    ),
    "DRAPrioritizedList": Gate("B+ B+ G+ G+!", fields="DeviceClaim.requests.*.firstAvailable"),
    "DRAResourceClaimDeviceStatus": Gate("B+ B+ B+ G+!", fields="ResourceClaim.status.devices"),
    "DRAResourceClaimGranularStatusAuthorization": Gate(
        ".- .- B+ B+",
        requires="DRAResourceClaimDeviceStatus",
        rules="Writes to the status of a ResourceClaim need resourceclaims/binding or resourceclaims/driver.",
    ),
    "EmptyDirVolumeMode": Gate(".- .- .- A-", fields="Volume.emptyDir.mode"),
    "EnvFiles": Gate("A- B+ B+ B+", fields="Container.env.*.valueFrom.fileKeyRef"),
    "EvictionRequestAPI": Gate(".- .- .- A-", fields="PodSpec.evictionResponders"),
    "ExcludeAdmissionWebhookVirtualResources": Gate(
        ".- .- .- B+", rules="Admission webhooks are not called for TokenReviews and access reviews."
    ),
    "GenericWorkload": Gate(".- A- A- B-", fields="PodSpec.schedulingGroup PodSpec.workloadRef"),
    "GRPCContainerProbeTLS": Gate(".- .- .- A-", fields="Handler.grpc.mode"),
    "H2CContainerProbe": Gate(".- .- .- A-", fields="Handler.httpGet.protocol"),
    "HostnameOverride": Gate("A- B+ B+ G+!", fields="PodSpec.hostnameOverride"),
    "HPAConfigurableTolerance": Gate("A- B+ B+ G+!", fields="HorizontalPodAutoscaler.spec.behavior.*.tolerance"),
    "HPAGeneration": Gate(".- .- .- B+", rules="An HPA has a generation and an observedGeneration."),
    "HPAScaleToZero": Gate("A- A- A- B+", rules="An HPA can have minReplicas 0, and has the condition ScaledToZero."),
    "ImageVolume": Gate("B- B+ G+! G+!", fields="Volume.image"),
    "ImageVolumeWithDigest": Gate(".- .- A- A-", fields="ContainerStatus.volumeMounts.*.volumeStatus"),
    "InPlacePodLevelResourcesVerticalScaling": Gate(
        ".- A- B+ B+",
        requires="PodLevelResources NodeDeclaredFeatures",
        fields="Pod.status.resources Pod.status.allocatedResources",
        rules="A pod with pod-level resources can be resized.",
    ),
    "InPlacePodVerticalScalingInitContainers": Gate(
        ".- .- B+ G+!",
        requires="NodeDeclaredFeatures",
        rules="Init containers that are not sidecars can be resized.",
    ),
    "InPlacePodVerticalScalingSchedulerPreemption": Gate(".- .- .- A-", fields="Node.spec.podPreemptionPolicy"),
    "JobManagedBy": Gate("B+ G+! G+! G+!", fields="JobSpec.managedBy"),
    "MatchLabelKeysInPodTopologySpread": Gate(
        "B+ B+ B+ B+",
        fields="PodSpec.topologySpreadConstraints.*.matchLabelKeys",
    ),
    "MaxUnavailableStatefulSet": Gate(
        "A- B- B- B+",
        fields="StatefulSet.spec.updateStrategy.rollingUpdate.maxUnavailable",
        rules="The field defaults to 1.",
    ),
    "MutableCSINodeAllocatableCount": Gate(
        "B- B+ G+! G+!",
        fields="CSIDriver.spec.nodeAllocatableUpdatePeriodSeconds VolumeAttachment.status.attachError.errorCode "
        "VolumeAttachment.status.detachError.errorCode",
        rules="The allocatable count of a driver in a CSINode can change.",
    ),
    "MutablePodResourcesForSuspendedJobs": Gate(
        ".- A- B+ B+",
        rules="The container resources of a suspended Job can change.",
    ),
    "MutableSchedulingDirectivesForSuspendedJobs": Gate(
        ".- A- B+ B+",
        rules="A Job that is suspended after its start loses its startTime, and its scheduling directives can change.",
    ),
    "MutatingAdmissionPolicy": Gate(
        "B- B- G+ G+",
        resources="mutatingadmissionpolicies mutatingadmissionpolicybindings",
    ),
    "NodeDeclaredFeatures": Gate(
        ".- A- B+ G+!",
        fields="Node.status.declaredFeatures",
        rules="A resize is denied if the node does not declare the features for it.",
    ),
    "PersistentVolumeClaimUnusedSinceTime": Gate(".- .- A- B+", rules="A bound PVC has the condition Unused."),
    "PodCertificateRequest": Gate(
        "A- B- B- G+",
        resources="podcertificaterequests",
        fields="Projection.podCertificate",
    ),
    "PodLevelResources": Gate("B+ B+ B+ B+", fields="PodSpec.resources"),
    "PodLevelResourcesFixDefaulting": Gate(
        ".- .- .- B+",
        requires="PodLevelResources",
        rules="Pod-level requests and limits are defaulted after admission, and an update may omit them.",
    ),
    "PodTopologyLabelsAdmission": Gate(
        "A- B+ B+ B+",
        rules="A pod gets the zone and region labels of its node, and the labels of its Binding.",
    ),
    "RelaxedServiceNameValidation": Gate("A- A- B+ G+!", rules="The name of a Service can start with a digit."),
    "ResourceHealthStatus": Gate("A- A- B+ B+", fields="ContainerStatus.allocatedResourcesStatus"),
    "ResourceHealthStatusMessage": Gate(
        ".- .- B+ B+",
        requires="ResourceHealthStatus",
        fields="ContainerStatus.allocatedResourcesStatus.*.resources.*.message",
    ),
    "RestartAllContainersOnContainerExits": Gate(
        ".- A- B+ B+",
        requires="ContainerRestartRules NodeDeclaredFeatures",
        rules="Restart rules can have the action RestartAllContainers, and sidecars can have rules.",
    ),
    "SELinuxChangePolicy": Gate("B+ B+ G+! G+!", fields="PodSpec.securityContext.seLinuxChangePolicy"),
    "SELinuxMount": Gate("B- B- B- G+", rules="seLinuxChangePolicy can be MountOption."),
    "ServiceCIDRStatusFieldWiping": Gate(
        ".- .- D+ D+",
        rules="Only writes to /status change the status of a ServiceCIDR.",
    ),
    "StorageVersionMigrator": Gate("A- B- B- G+", resources="storageversionmigrations"),
    "StrictIPCIDRValidation": Gate(
        "A- A- B+ B+",
        rules="Ambiguous IP addresses and CIDRs, such as 010.0.0.1 and 10.0.0.1/8, are errors instead of warnings.",
    ),
    "SupplementalGroupsPolicy": Gate(
        "B+ G+! G+! G+!",
        fields="PodSpec.securityContext.supplementalGroupsPolicy ContainerStatus.user",
    ),
    "UserNamespacesSupport": Gate("B+ B+ G+! G+!", fields="PodSpec.hostUsers"),
    "VolumeBindMountOptions": Gate(".- .- .- A-", fields="Container.volumeMounts.*.bindMountOptions"),
    "VolumeLimitScaling": Gate(
        ".- A- A- B+",
        fields="CSIDriver.spec.preventPodSchedulingIfMissing",
        rules="The field defaults to false. If it is true, the scheduler avoids nodes without the driver.",
    ),
    "WorkloadWithJob": Gate(".- .- A- A-", requires="GenericWorkload", fields="JobSpec.scheduling"),
    # Gates that are only validated: they are locked, internal to a component, or guard an unimplemented feature.
    "AggregatedDiscoveryRemoveBetaType": Gate("D+ D+! D+! D+!"),
    "AllowDNSOnlyNodeCSR": Gate("D- D- D- D-"),
    "AllowInsecureKubeletCertificateSigningRequests": Gate("D- D- D- D-"),
    "AllowOverwriteTerminationGracePeriodSeconds": Gate("D- D-! D-! D-!"),
    "AllowParsingUserUIDFromCertAuth": Gate("B+ B+ B+ B+"),
    "AllowServiceExternalIPs": Gate(".+ .+ G+ G+"),
    "AllowServiceLBStatusOnNonLB": Gate("D-! .- .- .-"),
    "AllowUnsafeMalformedObjectDeletion": Gate("A- A- A- B+", is_missing=True),
    "AnonymousAuthConfigurableEndpoints": Gate("G+! G+! G+! .+"),
    "AnyVolumeDataSource": Gate("G+! G+! G+! .+"),
    "APIResponseCompression": Gate("B+ B+ B+ B+"),
    "APIServerIdentity": Gate("B+ B+ B+ B+", is_missing=True),
    "APIServerTracing": Gate("G+! G+! G+! .+"),
    "APIServerWebhookAuthenticationToken": Gate(".- .- .- A-"),
    "APIServingWithRoutine": Gate("A- A- A- A-"),
    "AtomicFIFO": Gate(".- .- B+ B+"),
    "AuthorizeNodeWithSelectors": Gate("G+! G+! G+! .+"),
    "AuthorizeWithSelectors": Gate("G+! G+! G+! .+"),
    "BtreeWatchCache": Gate("G+! G+! G+! .+"),
    "CBORServingAndStorage": Gate("A- A- A- A-"),
    "ChangeContainerStatusOnKubeletRestart": Gate(".+ D- D- D-"),
    "ClientsAllowCARotation": Gate(".- .- B+ B+"),
    "ClientsAllowCBOR": Gate("A- A- A- A-"),
    "ClientsAllowTLSCacheGC": Gate(".- .- B+ B+"),
    "ClientsPreferCBOR": Gate("A- A- A- A-"),
    "CloudControllerManagerWatchBasedRoutesReconciliation": Gate(".- A- A- A-"),
    "CloudControllerManagerWebhook": Gate("A- A- A- A-"),
    "ComponentFlagz": Gate("A- A- B+ B+", is_missing=True),
    "ComponentSLIs": Gate("G+! .+ .+ .+"),
    "ComponentStatusz": Gate("A- A- B+ B+", is_missing=True),
    "CompositePodGroup": Gate(".- .- .- A-", requires="GenericWorkload TopologyAwareWorkloadScheduling"),
    "ConcurrentWatchObjectDecode": Gate("B- B- B- B+"),
    "ConsistentListFromCache": Gate("G+! G+! G+! .+"),
    "ConsistentListFromCacheSkipTimeoutFallback": Gate(".- .- .- A-"),
    "ContainerCheckpoint": Gate("B+ B+ B+ B+"),
    "ContextualLogging": Gate("B+ B+ B+ B+"),
    "CPUManagerPolicyAlphaOptions": Gate("A- A- A- A-"),
    "CPUManagerPolicyBetaOptions": Gate("B+ B+ B+ B+"),
    "CPUManagerPolicyOptions": Gate("G+! G+! G+! G+!"),
    "CRDValidationRatcheting": Gate("G+! G+! G+! G+!"),
    "CRIListStreaming": Gate(".- .- A- A-"),
    "CronJobsScheduledAnnotation": Gate("G+! .+ .+ .+"),
    "CrossNamespaceVolumeDataSource": Gate("A- A- A- A-"),
    "CSIMigrationPortworx": Gate("G+! G+! .+ .+"),
    "CustomCPUCFSQuotaPeriod": Gate("A- A- G+ G+"),
    "CustomResourceFieldSelectors": Gate("G+! G+! G+! G+!"),
    "DeclarativeValidation": Gate("B+ B+ G+! G+!"),
    "DeclarativeValidationBeta": Gate(".- .- B+ B+"),
    "DeclarativeValidationTakeover": Gate("B- B- D- D-!", requires="DeclarativeValidation"),
    "DefaultPodSysctls": Gate(".- .- .- A-"),
    "DetectCacheInconsistency": Gate("B+ B+ B+ B+"),
    "DisableAllocatorDualWrite": Gate("G+ G+! G+! G+!"),
    "DisableCPUQuotaWithExclusiveCPUs": Gate("B+ B+ D+ D+!"),
    "DisableNodeKubeProxyVersion": Gate("D+ D+ D+! D+!"),
    "DRAFractionalCapacityRange": Gate(".- .- .- B-", requires="DRAConsumableCapacity"),
    "DRAResourcePoolStatus": Gate(".- .- A- A-"),
    "DRASchedulerFilterTimeout": Gate("B+ B+ B+ B+"),
    "DRAWorkloadResourceClaims": Gate(".- .- A- B-", requires="GenericWorkload"),
    "DynamicResourceAllocation": Gate("G+ G+! G+! G+!"),
    "EtcdRangeStream": Gate(".- .- .- B+"),
    "EventedPLEG": Gate("A- A- A- A-"),
    "ExecProbeTimeout": Gate("G+ G+! G+! G+!"),
    "ExtendWebSocketsToKubelet": Gate(".- .- B+ B+", requires="NodeDeclaredFeatures"),
    "ExternalServiceAccountTokenSigner": Gate("B+ B+ G+! G+!"),
    "GangScheduling": Gate(".- A- A- .-", requires="GenericWorkload"),
    "GitRepoVolumeDriver": Gate("D- D- D-! D-!"),
    "GracefulNodeShutdown": Gate("B+ B+ B+ B+"),
    "GracefulNodeShutdownBasedOnPodPriority": Gate("B+ B+ B+ B+", requires="GracefulNodeShutdown"),
    "HonorPVReclaimPolicy": Gate("G+! G+! .+ .+"),
    "HPAOptimizedSelectorStore": Gate(".- .- .- B+"),
    "HugepageAwareEviction": Gate(".- .- .- B+"),
    "ImageMaximumGCAge": Gate("B+ G+! G+! G+!"),
    "InformerResourceVersion": Gate("A- G+ G+ G+"),
    "InOrderInformers": Gate("B+ B+ G+! G+!"),
    "InOrderInformersBatchProcess": Gate(".- B+ B+ B+"),
    "InPlacePodVerticalScaling": Gate("B+ G+! G+! G+!"),
    "InPlacePodVerticalScalingAllocatedStatus": Gate("D- D- .- .-"),
    "InPlacePodVerticalScalingExclusiveCPUs": Gate("A- A- A- A-"),
    "InPlacePodVerticalScalingExclusiveMemory": Gate("A- A- A- A-"),
    "InPlacePodVerticalScalingMemoryBackedVolumes": Gate(".- .- .- A-"),
    "InterPodAffinityHostnameFastPath": Gate(".- .- .- A-"),
    "InTreePluginPortworxUnregister": Gate("A- A- .- .-"),
    "JobBackoffLimitPerIndex": Gate("G+! G+! G+! .+"),
    "JobPodReplacementPolicy": Gate("G+! G+! G+! .+"),
    "JobSuccessPolicy": Gate("G+! G+! G+! .+"),
    "KMSv1": Gate("D- D- D- D-"),
    "KubeletAllocatedPodsEndpoint": Gate(".- .- .- A-"),
    "KubeletCgroupDriverFromCRI": Gate("G+! G+! G+! G+!"),
    "KubeletCrashLoopBackOffMax": Gate("A- B+ B+ B+"),
    "KubeletEnsureSecretPulledImages": Gate("A- B+ B+ B+"),
    "KubeletFineGrainedAuthz": Gate("B+ B+ G+! G+!"),
    "KubeletInUserNamespace": Gate("A- A- A- B+"),
    "KubeletPodResourcesDynamicResources": Gate("B+ B+ G+! G+!"),
    "KubeletPodResourcesGet": Gate("B+ B+ G+! G+!"),
    "KubeletPodResourcesListUseActivePods": Gate("D+ D+ D+ D+"),
    "KubeletPSI": Gate("B+ B+ G+! G+!"),
    "KubeletRegistrationGetOnExistsOnly": Gate("D- D- D- D-"),
    "KubeletSeparateDiskGC": Gate("B+ B+ B+ B+"),
    "KubeletServiceAccountTokenForCredentialProviders": Gate("B+ B+ B+ B+"),
    "KubeletTracing": Gate("G+! G+! G+! G+!"),
    "KubeProxyIPVS": Gate(".+ .+ .+ D+"),
    "KubeProxyNFTablesLocalhostNodePorts": Gate(".- .- .- A-"),
    "ListFromCacheSnapshot": Gate("B+ B+ B+ B+"),
    "LoadBalancerIPMode": Gate("G+! .+ .+ .+"),
    "LocalStorageCapacityIsolationFSQuotaMonitoring": Gate("B- B- B- B-"),
    "LogarithmicScaleDown": Gate("G+! G+! G+! .+"),
    "LoggingAlphaOptions": Gate("A- A- A- A-"),
    "LoggingBetaOptions": Gate("B+ B+ B+ B+"),
    "ManifestBasedAdmissionControlConfig": Gate(".- .- A- B+", is_missing=True),
    "MatchLabelKeysInPodAffinity": Gate("G+! G+! G+! G+!"),
    "MatchLabelKeysInPodTopologySpreadSelectorMerge": Gate("B+ B+ B+ B+", requires="MatchLabelKeysInPodTopologySpread"),
    "MemoryManager": Gate("G+! G+! .+ .+"),
    "MemoryQoS": Gate("A- A- A- B+"),
    "MultiCIDRServiceAllocator": Gate("G+! G+! G+! G+!"),
    "MutablePVNodeAffinity": Gate(".- A- A- A-"),
    "NativeHistograms": Gate(".- .- A- B+"),
    "NFTablesNetlink": Gate(".- .- .- B+"),
    "NFTablesProxyMode": Gate("G+! G+! G+! G+!"),
    "NodeControllerLeaseCircuitBreaker": Gate(".- .- .- B+", requires="AtomicFIFO"),
    "NodeInclusionPolicyInPodTopologySpread": Gate("G+! G+! G+! G+!"),
    "NodeLifecycleConditions": Gate(".- .- .- A-"),
    "NodeLogQuery": Gate("B- B- G+! G+!"),
    "NodeSwap": Gate("G+! G+! G+! G+!"),
    "NominatedNodeNameForExpectation": Gate("A- B+ B+ B+", is_missing=True),
    "OpenAPIEnums": Gate("B+ B+ B+ B+"),
    "OpportunisticBatching": Gate(".- B+ B+ B+"),
    "OrderedNamespaceDeletion": Gate("G+! G+! G+! .+"),
    "PLEGOnDemandRelist": Gate(".- .- B+ G+!"),
    "PodAndContainerStatsFromCRI": Gate("A- A- A- B-"),
    "PodDeletionCost": Gate("B+ B+ B+ B+"),
    "PodGroupPreemptionPolicy": Gate(".- .- .- A-", requires="GenericWorkload"),
    "PodIndexLabel": Gate("G+! .+ .+ .+"),
    "PodLevelResourceManagers": Gate(".- .- A- B-", requires="PodLevelResources"),
    "PodLevelResourcesFixKubeletQOSClass": Gate(".- .- .- B+", requires="PodLevelResources"),
    "PodLifecycleSleepAction": Gate("G+! G+! G+! .+"),
    "PodLifecycleSleepActionAllowZero": Gate("G+! G+! G+! .+"),
    "PodLogsQuerySplitStreams": Gate("A- A- A- A-"),
    "PodObservedGenerationTracking": Gate("B+ G+! G+! G+!"),
    "PodReadyToStartContainersCondition": Gate("B+ B+ B+ G+!"),
    "PodsAPI": Gate(".- .- A- B+"),
    "PodSchedulingReadiness": Gate("G+! G+! G+! G+!"),
    "PortForwardWebsockets": Gate("B+ B+ B+ B+"),
    "PreferSameTrafficDistribution": Gate("B+ G+! G+! G+!"),
    "PreventStaticPodAPIReferences": Gate("B+ B+ B+ .+"),
    "ProbeHostPodSecurityStandards": Gate("G+! .+ .+ .+"),
    "ProcMountType": Gate("B+ B+ G+! G+!", requires="UserNamespacesSupport"),
    "QOSReserved": Gate("A- A- A- A-"),
    "RecoverVolumeExpansionFailure": Gate("G+! G+! G+! G+!"),
    "RecursiveReadOnlyMounts": Gate("G+! G+! G+! G+!"),
    "ReduceDefaultCrashLoopBackOffDecay": Gate("A- A- A- A-"),
    "RelaxedDNSSearchValidation": Gate("G+! G+! G+! .+"),
    "RelaxedEnvironmentVariableValidation": Gate("G+! G+! G+! G+!"),
    "ReloadKubeletClientCAFile": Gate(".- .- B+ B+"),
    "ReloadKubeletServerCertificateFile": Gate("B+ B+ B+ B+"),
    "RemoteRequestHeaderUID": Gate("B+ B+ B+ B+"),
    "ResilientWatchCacheInitialization": Gate("G+! G+! G+! .+"),
    "RetryGenerateName": Gate("G+! G+! G+! .+"),
    "RotateKubeletServerCertificate": Gate("B+ B+ B+ B+"),
    "RuntimeClassInImageCriApi": Gate("A- A- A- A-"),
    "SchedulerAsyncAPICalls": Gate("B- B- B- B-"),
    "SchedulerAsyncPreemption": Gate("B+ B+ B+ B+"),
    "SchedulerPopFromBackoffQ": Gate("B+ B+ B+ B+"),
    "SchedulerPreQueueingHints": Gate(".- .- .- A-"),
    "SchedulerQueueingHints": Gate("G+! G+! G+! .+"),
    "SELinuxMountReadWriteOncePod": Gate("B+ B+ G+! G+!"),
    "SeparateCacheWatchRPC": Gate("D- D- D-! D-!"),
    "SeparateTaintEvictionController": Gate("G+! G+! G+! G+!"),
    "ServiceAccountNodeAudienceRestriction": Gate("B+ B+ B+ B+"),
    "ServiceAccountTokenJTI": Gate("G+! G+! G+! G+!"),
    "ServiceAccountTokenNodeBinding": Gate("G+! G+! G+! G+!"),
    "ServiceAccountTokenNodeBindingValidation": Gate("G+! G+! G+! G+!"),
    "ServiceAccountTokenPodNodeInfo": Gate("G+! G+! G+! G+!"),
    "ServiceTrafficDistribution": Gate("G+! G+! .+ .+"),
    "ShardedListAndWatch": Gate(".- .- A- A-"),
    "SidecarContainers": Gate("G+! G+! G+! .+"),
    "SizeBasedListCostEstimate": Gate("B+ B+ B+ B+"),
    "SizeMemoryBackedVolumes": Gate("G+! .+ .+ .+"),
    "StaleControllerConsistencyDaemonSet": Gate(".- .- B+ B+", requires="AtomicFIFO"),
    "StaleControllerConsistencyHPA": Gate(".- .- .- B+", requires="AtomicFIFO"),
    "StaleControllerConsistencyJob": Gate(".- .- B+ B+", requires="AtomicFIFO"),
    "StaleControllerConsistencyReplicaSet": Gate(".- .- B+ B+", requires="AtomicFIFO"),
    "StaleControllerConsistencyStatefulSet": Gate(".- .- B+ B+", requires="AtomicFIFO"),
    "StatefulSetAutoDeletePVC": Gate("G+! .+ .+ .+"),
    "StatefulSetRecreateStrategy": Gate(".- .- .- A-"),
    "StatefulSetSemanticRevisionComparison": Gate("B+ B+ B+ B+"),
    "StorageCapacityScoring": Gate("A- A- A- B+", is_missing=True),
    "StorageNamespaceIndex": Gate("D+ D+ D+ D+"),
    "StorageVersionAPI": Gate("A- A- A- A-", requires="APIServerIdentity"),
    "StorageVersionHash": Gate("B+ B+ B+ B+"),
    "StreamingCollectionEncodingToJSON": Gate("G+! G+! G+! .+"),
    "StreamingCollectionEncodingToProtobuf": Gate("G+! G+! G+! .+"),
    "StrictCostEnforcementForVAP": Gate("G+! .+ .+ .+"),
    "StrictCostEnforcementForWebhooks": Gate("G+! .+ .+ .+"),
    "StructuredAuthenticationConfiguration": Gate("G+! G+! G+! .+"),
    "StructuredAuthenticationConfigurationEgressSelector": Gate("B+ B+ B+ B+"),
    "StructuredAuthenticationConfigurationJWKSMetrics": Gate(".- B+ B+ B+"),
    "StructuredAuthorizationConfiguration": Gate("G+! G+! .+ .+"),
    "SystemdWatchdog": Gate("B+ G+! G+! G+!"),
    "TaintTolerationComparisonOperators": Gate(".- A- A- A-"),
    "TokenRequestServiceAccountUIDValidation": Gate("B+ B+ B+ B+"),
    "TopologyAwareHints": Gate("G+! G+! .+ .+"),
    "TopologyAwareWorkloadScheduling": Gate(".- .- A- A-", requires="GenericWorkload"),
    "TopologyManagerPolicyAlphaOptions": Gate("A- A- A- A-"),
    "TopologyManagerPolicyBetaOptions": Gate("B+ B+ B+ B+"),
    "TopologyManagerPolicyOptions": Gate("G+ G+ G+! G+!"),
    "TranslateStreamCloseWebsocketRequests": Gate("B+ B+ B+ B+"),
    "UnauthenticatedHTTP2DOSMitigation": Gate("B+ B+ B+ B+"),
    "UnknownVersionInteroperabilityProxy": Gate("A- A- B+ B+", requires="APIServerIdentity"),
    "UnlockWhileProcessingFIFO": Gate(".- .- B+ B+"),
    "UserNamespacesHostNetworkSupport": Gate(".- A- A- A-", requires="UserNamespacesSupport"),
    "UserNamespacesPodSecurityStandards": Gate("A- .- .- .-"),
    "VolumeAttributesClass": Gate("G+ G+ G+! G+!"),
    "WatchCacheInitializationPostStartHook": Gate("B- B- B+ G+!"),
    "WatchFromStorageWithoutResourceVersion": Gate("D-! D-! .- .-"),
    "WatchList": Gate("B+ B+ B+ B+"),
    "WatchListClient": Gate("B- B+ B+ B+"),
    "WatchListCompression": Gate(".- .- .- B+"),
    "WebhookRoundTripLoadBalancing": Gate(".- .- .- B+"),
    "WindowsCPUAndMemoryAffinity": Gate("A- A- A- A-"),
    "WindowsGracefulNodeShutdown": Gate("B+ B+ B+ B+", requires="GracefulNodeShutdown"),
    "WindowsHostNetwork": Gate("D- D- D- D-"),
    "WinDSR": Gate("G+! G+! G+! G+!"),
    "WinOverlay": Gate("G+! G+! G+! G+!"),
    "WorkloadAwarePreemption": Gate(".- .- A- .-", requires="GangScheduling"),
}
