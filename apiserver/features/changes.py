"""The changes between the served versions that clients can see, and that had no feature gate.

The names are ours. `is_enabled` accepts them like the names of gates, but --feature-gates does not.
"""

CHANGES: dict[str, int] = {
    "FeatureGateDependencies": 35,  # an enabled gate whose dependency is disabled is an error
    "PortworxPluginRemoved": 36,  # the volume controllers may not get Services; dated by the end of CSIMigrationPortworx
    "PvcProtectionWritesStatus": 36,  # its role may update the status of PVCs; dated by PersistentVolumeClaimUnusedSinceTime
    "PodLevelResizeErrorNamesGate": 35,  # the error for a resize of a pod with pod-level resources
    "CSINodeStatus": 37,  # a CSINode has a status
}
"""Maps each change to the first minor version that has it."""
