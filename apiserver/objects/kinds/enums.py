"""The values of Kubernetes' string enums, for validation and for `kubectl explain`.

They are in the order of Kubernetes' error messages.

Upstream: the constants of the types that k8s.io/api marks as enum.
"""

from __future__ import annotations

_ENUMS = {
    "v1.AddressType": "FQDN IPv4 IPv6",
    "v1.CompletionMode": "Indexed NonIndexed",
    "v1.ConcurrencyPolicy": "Allow Forbid Replace",
    "v1.DNSPolicy": "ClusterFirstWithHostNet ClusterFirst Default None",
    "v1.DaemonSetUpdateStrategyType": "OnDelete RollingUpdate",
    "v1.DeploymentStrategyType": "Recreate RollingUpdate",
    "v1.FailurePolicyType": "Fail Ignore",
    "v1.IPFamilyPolicy": "PreferDualStack RequireDualStack SingleStack",
    "v1.MatchPolicyType": "Equivalent Exact",
    "v1.MountPropagationMode": "Bidirectional HostToContainer None",
    "v1.NamespacePhase": "Active Terminating",
    "v1.NodeInclusionPolicy": "Honor Ignore",
    "v1.NodePhase": "Pending Running Terminated",
    "v1.NodeSelectorOperator": "DoesNotExist Exists Gt In Lt NotIn",
    "v1.OperationType": "* CONNECT CREATE DELETE UPDATE",
    "v1.PathType": "Exact ImplementationSpecific Prefix",
    "v1.PersistentVolumeAccessMode": "ReadOnlyMany ReadWriteMany ReadWriteOnce ReadWriteOncePod",
    "v1.PersistentVolumeClaimPhase": "Bound Lost Pending",
    "v1.PersistentVolumeMode": "Block Filesystem",
    "v1.PersistentVolumePhase": "Available Bound Failed Pending Released",
    "v1.PersistentVolumeReclaimPolicy": "Delete Recycle Retain",
    "v1.PodFSGroupChangePolicy": "Always OnRootMismatch",
    "v1.PodFailurePolicyAction": "Count FailIndex FailJob Ignore",
    "v1.PodFailurePolicyOnExitCodesOperator": "In NotIn",
    "v1.PodManagementPolicyType": "OrderedReady Parallel",
    "v1.PodPhase": "Failed Pending Running Succeeded Unknown",
    "v1.PodQOSClass": "BestEffort Burstable Guaranteed",
    "v1.PodReplacementPolicy": "Failed TerminatingOrFailed",
    "v1.PolicyType": "Ingress Egress",
    "v1.PreemptionPolicy": "PreemptLowerPriority Never",
    "v1.ProcMountType": "Default Unmasked",
    "v1.Protocol": "SCTP TCP UDP",
    "v1.PullPolicy": "Always IfNotPresent Never",
    "v1.ReinvocationPolicyType": "IfNeeded Never",
    "v1.RestartPolicy": "Always Never OnFailure",
    "v1.ScopeType": "* Cluster Namespaced",
    "v1.SeccompProfileType": "Localhost RuntimeDefault Unconfined",
    "v1.ServiceAffinity": "ClientIP None",
    "v1.ServiceExternalTrafficPolicy": "Cluster Local",
    "v1.ServiceInternalTrafficPolicy": "Cluster Local",
    "v1.ServiceType": "ClusterIP ExternalName LoadBalancer NodePort",
    "v1.SideEffectClass": "None NoneOnDryRun Some Unknown",
    "v1.StatefulSetUpdateStrategyType": "OnDelete RollingUpdate",
    "v1.SupplementalGroupsPolicy": "Merge Strict",
    "v1.TaintEffect": "NoSchedule PreferNoSchedule NoExecute",
    "v1.TerminationMessagePolicy": "FallbackToLogsOnError File",
    "v1.URIScheme": "HTTP HTTPS",
    "v1.UnhealthyPodEvictionPolicyType": "AlwaysAllow IfHealthyBudget",
    "v1.UnsatisfiableConstraintAction": "DoNotSchedule ScheduleAnyway",
    "v1.VolumeBindingMode": "Immediate WaitForFirstConsumer",
}
_VALUES = {name: tuple(values.split()) for name, values in _ENUMS.items()}


def enum(go_name: str) -> tuple[str, ...]:
    """Returns the values of an enum, given its Go name, such as "v1.RestartPolicy". Raises KeyError if it is unknown."""
    return _VALUES[go_name]


def is_enum(go_name: str) -> bool:
    return go_name in _VALUES


PROTOCOLS = enum("v1.Protocol")
