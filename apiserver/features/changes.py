"""Client-visible changes between the served Kubernetes versions that had no feature gate.

The names are ours. `is_enabled` accepts them like the names of gates, but --feature-gates does not.
"""

CHANGES: dict[str, int] = {
    "FeatureGateDependencies": 35,  # an enabled gate whose dependency is disabled is an error
    "PortworxPluginRemoved": 36,  # the volume controllers may not get Services; dated by the end of CSIMigrationPortworx
    "PvcProtectionWritesStatus": 36,  # its role may update the status of PVCs; dated by PersistentVolumeClaimUnusedSinceTime
    "PodLevelResizeErrorNamesGate": 35,  # the error for a resize of a pod with pod-level resources
    "CSINodeStatus": 37,  # a CSINode has a status
    "SentQosClassIgnored": 37,  # a new pod does not keep its status.qosClass; not known for 1.35 and 1.36
    "PoolNameSelector": 37,  # ResourceSlices can be selected by spec.pool.name; kubernetes/kubernetes#138456
    # Wording.
    "RuleErrorsShowValues": 35,  # a failed CEL rule shows a scalar value or none, not the type, as in `Invalid value: "object"`
    "LabelErrorsReworded": 35,  # length errors for labels and some names say bytes, not characters; errors say "label key"
    "NonStandardAddressesInvalid": 36,  # warnings say "invalid" instead of "invalid in a future release"
    "StatefulSetEventsCapitalized": 36,  # "Create Pod", not "create Pod"; seen in 1.36.2, and not known for 1.35
    "ContainerEventsWithoutName": 35,  # "Container started", not "Started container web"; kubernetes/kubernetes#134043
    "ResizeEventsForEachStep": 35,  # not only ResizeCompleted, and with the generation; only known to be newer than 1.34
    "PulledEventNamesAccess": 35,  # "… and can be accessed by the pod"; dated by KubeletEnsureSecretPulledImages
    "DecodingErrorsNameEmbedded": 35,  # the path in "cannot unmarshal" has the names of embedded Go structs
    "ResizePolicyErrorNamesPod": 37,  # "when pod `restartPolicy` is"; not known for 1.35 and 1.36
    "SelectorErrorsNameDevice": 37,  # the runtime error of a device selector names the device, and gives advice
    # Validation of built-in kinds. The changes are dated by the declarative validation that came with them.
    "EmptyDriverOnlyRequired": 35,  # a missing driver name is reported only as Required, not also as Invalid
    "DeviceErrorsReworded": 35,  # the errors of duplicates, unions and qualified names in resource.k8s.io
    "DriverCaseWarning": 35,  # about capital letters in the driver of a ResourceSlice; only known to be newer than 1.34
    "DeviceTaintEffectNone": 35,  # device taints accept the effect None
    "ZeroValuesOnlyRequired": 36,  # a missing maxReplicas, handler or attacher is Required, not Invalid
    "ConditionStatusRequired": 37,  # a missing status of a condition is Required, not Unsupported
    # Nodes.
    "SandboxReportedBeforePull": 36,  # PodReadyToStartContainers is True during a pull; kubernetes/kubernetes#134660
    "SandboxConditionSaysWhy": 37,  # while it is False, it has a reason and a message; kubernetes/kubernetes#135300
    # Tables.
    "SecretsColumnRemoved": 35,  # from the table of ServiceAccounts; only known to be newer than 1.34
    "DefinitionColumns": 37,  # the table of CRDs has their group, scope and versions
    # Writes.
    "CreateByUpdateWipesMetadata": 37,  # an object that a PUT or an apply creates loses its deletionTimestamp
    # Custom resources.
    "NameFormats": 35,  # the formats k8s-short-name and k8s-long-name
    "NumberFormats": 36,  # numbers must fit their type and format; a format that does not suit the type is ignored
    "SchemaKeepsExamples": 36,  # example and externalDocs count in a structural schema, so metadata may not have them
    "StatusResetsAllVersions": 35,  # a status write does not take ownership of the spec in any version
    "StatusResetsMetadata": 36,  # a status write does not take ownership of labels or annotations
    # CEL.
    "CelListExtension": 35,  # sort, sortBy, distinct, slice, reverse, flatten and lists.range
    "CelNameLengthLimited": 37,  # cost estimates use the maximum length of metadata.name
    "CelListsUseSchema": 37,  # `+` and `==` on the lists of a custom resource work on converted items, not on JSON
    "CelOptionalsKeepSchema": 37,  # an object or a list in an optional oldSelf is not plain JSON
    "CelAlternativesNeedOptional": 37,  # `or` and `orValue` fail on non-optional values instead of returning them
    "CelEmptySearchChecksOffset": 37,  # indexOf('', offset) and lastIndexOf stay inside the string
    "CelDurationOfIntRemoved": 37,  # duration(int), which always failed, is not declared
    # Others.
    "IncompletePoolsIgnored": 35,  # the scheduler allocates no devices from a pool with missing slices
    "UnusedScoringShapeRejected": 35,  # requestedToCapacityRatio with another strategy; only known to be newer than 1.34
    "BalanceChangeScored": 36,  # NodeResourcesBalancedAllocation scores the change of the balance; read from the source
    "DeviceTaintRulesInV1": 37,  # the scheduler and the controllers read them as v1, not as v1beta2
    "AuditGroupWildcard": 36,  # the group "*" in an audit policy
    # Controllers.
    "MigrationsInV1beta1": 35,  # StorageVersionMigrations; the v1alpha1 of 1.34 is not served
    "MigrationUpdatesDefinition": 36,  # the condition StorageMigrating and storedVersions; kubernetes/kubernetes#135297
    "MigrationsInV1": 37,  # the controller reads them as v1
    "MigrationReportsProgress": 37,  # its conditions count the objects that are left; kubernetes/kubernetes#138875
    "OnDeleteUpdateCompletes": 37,  # currentRevision follows updateRevision; kubernetes/kubernetes#136833
    "AutoscalerStartsAtOnce": 37,  # a new HPA does not wait for its period; kubernetes/kubernetes#138294
    "AutoscalerConditionGenerations": 37,  # its conditions have observedGeneration; kubernetes/kubernetes#138653
}
"""Maps each change to the first minor version that has it."""
