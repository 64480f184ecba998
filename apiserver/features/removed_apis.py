"""The API versions that Kubernetes has stopped serving since 1.16, and their replacements.

Upstream: the Deprecated API Migration Guide, and APILifecycleRemoved in the packages of k8s.io/api.
"""

from __future__ import annotations

from typing import NamedTuple


class Removal(NamedTuple):
    """The removal of some kinds from an API version.

    Attributes:
        minor: The first minor version of Kubernetes that does not serve them.
        api_version: The removed version.
        kinds: The kinds, separated by spaces.
        replacement: What to use instead, if it is not another version of the same kind.
    """

    minor: int
    api_version: str
    kinds: str
    replacement: str = ""


_ACCESS_REVIEWS = "LocalSubjectAccessReview SelfSubjectAccessReview SelfSubjectRulesReview SubjectAccessReview"
_DEVICES = "DeviceClass ResourceClaim ResourceClaimTemplate ResourceSlice"
_FLOW_CONTROL = "FlowSchema PriorityLevelConfiguration"
_POD_SECURITY = "Pod Security admission (the namespace label pod-security.kubernetes.io/enforce)"
_POLICIES = "ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding"
_RBAC = "ClusterRole ClusterRoleBinding Role RoleBinding"
_WEBHOOKS = "MutatingWebhookConfiguration ValidatingWebhookConfiguration"

REMOVALS = (
    Removal(16, "apps/v1beta1", "ControllerRevision Deployment ReplicaSet StatefulSet"),
    Removal(16, "apps/v1beta2", "ControllerRevision DaemonSet Deployment ReplicaSet StatefulSet"),
    Removal(16, "extensions/v1beta1", "DaemonSet Deployment NetworkPolicy ReplicaSet"),
    Removal(16, "extensions/v1beta1", "PodSecurityPolicy", _POD_SECURITY),
    Removal(19, "auditregistration.k8s.io/v1alpha1", "AuditSink", "an audit webhook"),
    Removal(20, "settings.k8s.io/v1alpha1", "PodPreset", "a mutating admission webhook or policy"),
    Removal(21, "batch/v2alpha1", "CronJob"),
    Removal(21, "discovery.k8s.io/v1alpha1", "EndpointSlice"),
    Removal(21, "flowcontrol.apiserver.k8s.io/v1alpha1", _FLOW_CONTROL),
    Removal(22, "admissionregistration.k8s.io/v1beta1", _WEBHOOKS),
    Removal(22, "apiextensions.k8s.io/v1beta1", "CustomResourceDefinition"),
    Removal(22, "apiregistration.k8s.io/v1beta1", "APIService"),
    Removal(22, "authentication.k8s.io/v1beta1", "TokenReview"),
    Removal(22, "authorization.k8s.io/v1beta1", _ACCESS_REVIEWS),
    Removal(22, "certificates.k8s.io/v1beta1", "CertificateSigningRequest"),
    Removal(22, "coordination.k8s.io/v1beta1", "Lease"),
    Removal(22, "extensions/v1beta1", "Ingress"),
    Removal(22, "networking.k8s.io/v1beta1", "Ingress IngressClass"),
    Removal(22, "rbac.authorization.k8s.io/v1beta1", _RBAC),
    Removal(22, "scheduling.k8s.io/v1beta1", "PriorityClass"),
    Removal(22, "storage.k8s.io/v1beta1", "CSIDriver CSINode StorageClass VolumeAttachment"),
    Removal(24, "storage.k8s.io/v1alpha1", "CSIStorageCapacity VolumeAttachment"),
    Removal(25, "autoscaling/v2beta1", "HorizontalPodAutoscaler"),
    Removal(25, "batch/v1beta1", "CronJob"),
    Removal(25, "discovery.k8s.io/v1beta1", "EndpointSlice"),
    Removal(25, "events.k8s.io/v1beta1", "Event"),
    Removal(25, "node.k8s.io/v1beta1", "RuntimeClass"),
    Removal(25, "policy/v1beta1", "PodDisruptionBudget"),
    Removal(25, "policy/v1beta1", "PodSecurityPolicy", _POD_SECURITY),
    Removal(26, "autoscaling/v2beta2", "HorizontalPodAutoscaler"),
    Removal(26, "flowcontrol.apiserver.k8s.io/v1beta1", _FLOW_CONTROL),
    Removal(27, "resource.k8s.io/v1alpha1", "ResourceClaim ResourceClaimTemplate"),
    Removal(27, "resource.k8s.io/v1alpha1", "ResourceClass", "a DeviceClass"),
    Removal(27, "storage.k8s.io/v1beta1", "CSIStorageCapacity"),
    Removal(29, "flowcontrol.apiserver.k8s.io/v1beta2", _FLOW_CONTROL),
    Removal(29, "networking.k8s.io/v1alpha1", "ClusterCIDR"),
    Removal(31, "resource.k8s.io/v1alpha2", "ResourceClaim ResourceClaimTemplate ResourceSlice"),
    Removal(31, "resource.k8s.io/v1alpha2", "ResourceClass", "a DeviceClass"),
    Removal(32, "admissionregistration.k8s.io/v1alpha1", _POLICIES),
    Removal(32, "authentication.k8s.io/v1alpha1", "SelfSubjectReview"),
    Removal(32, "flowcontrol.apiserver.k8s.io/v1beta3", _FLOW_CONTROL),
    Removal(33, "authentication.k8s.io/v1beta1", "SelfSubjectReview"),
    Removal(34, "admissionregistration.k8s.io/v1beta1", _POLICIES),
    Removal(34, "networking.k8s.io/v1alpha1", "IPAddress ServiceCIDR"),
    Removal(34, "resource.k8s.io/v1alpha3", _DEVICES),
    Removal(35, "certificates.k8s.io/v1alpha1", "PodCertificateRequest"),
    Removal(35, "storage.k8s.io/v1alpha1", "VolumeAttributesClass"),
    Removal(35, "storagemigration.k8s.io/v1alpha1", "StorageVersionMigration"),
    Removal(37, "certificates.k8s.io/v1alpha1", "ClusterTrustBundle"),
    Removal(37, "networking.k8s.io/v1beta1", "IPAddress ServiceCIDR"),
    Removal(37, "storage.k8s.io/v1beta1", "VolumeAttributesClass"),
)


def find_removal(api_version: str, kind: str, minor: int) -> Removal | None:
    """Returns the removal of a kind's API version; None unless Kubernetes 1.`minor` or an earlier release removed it."""
    for removal in REMOVALS:
        if removal.api_version == api_version and kind in removal.kinds.split() and removal.minor <= minor:
            return removal
    return None
