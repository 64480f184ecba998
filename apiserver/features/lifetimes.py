"""The admission plugins and alpha and beta API versions that flags accept only in some Kubernetes versions.

A lifetime has one character for each served version, oldest first: `+` if the name exists in that version, and `.` if not.

Upstream: pkg/kubeapiserver/options/plugins.go, and the packages of k8s.io/api.
"""

from apiserver.features.feature_set import RELEASES

_PLUGINS = {
    "JobValidation": "..+.",
    "NodeDeclaredFeatureValidator": ".+++",
    "PodGroupProtection": "..++",
    "PodGroupWorkloadExists": "..+.",
    "PodResizeValidator": "..++",
}
"""The lifetimes of the admission plugins that do not exist in every version."""

_PRERELEASES = {
    "admissionregistration.k8s.io": {"v1alpha1": "++++", "v1beta1": "++++"},
    "apiextensions.k8s.io": {"v1beta1": "++++"},
    "apiregistration.k8s.io": {"v1beta1": "++++"},
    "apps": {"v1beta1": "++++", "v1beta2": "++++"},
    "authentication.k8s.io": {"v1alpha1": "++++", "v1beta1": "++++"},
    "authorization.k8s.io": {"v1beta1": "++++"},
    "autoscaling": {"v2beta1": "++..", "v2beta2": "++.."},
    "batch": {"v1beta1": "++++"},
    "certificates.k8s.io": {"v1alpha1": "++++", "v1beta1": "++++"},
    "coordination.k8s.io": {"v1alpha2": "++++", "v1beta1": "++++"},
    "discovery.k8s.io": {"v1beta1": "++++"},
    "events.k8s.io": {"v1beta1": "++++"},
    "extensions": {"v1beta1": "++++"},
    "flowcontrol.apiserver.k8s.io": {"v1beta1": "++++", "v1beta2": "++++", "v1beta3": "++++"},
    "internal.apiserver.k8s.io": {"v1alpha1": "++++"},
    "lifecycle.k8s.io": {"v1alpha1": "...+"},
    "networking.k8s.io": {"v1beta1": "++++"},
    "node.k8s.io": {"v1alpha1": "++++", "v1beta1": "++++"},
    "policy": {"v1beta1": "++++"},
    "rbac.authorization.k8s.io": {"v1alpha1": "++++", "v1beta1": "++++"},
    "resource.k8s.io": {"v1alpha3": "++++", "v1beta1": "++++", "v1beta2": "++++"},
    "scheduling.k8s.io": {"v1alpha1": "++..", "v1alpha2": "..+.", "v1alpha3": "...+", "v1beta1": "++++"},
    "storage.k8s.io": {"v1alpha1": "++++", "v1beta1": "++++"},
    "storagemigration.k8s.io": {"v1alpha1": "+...", "v1beta1": ".+++"},
}
"""The lifetimes of the alpha and beta versions of each group. kube-apiserver also recognizes many that it no longer serves."""


def has_plugin(version: str, plugin: str) -> bool:
    """Returns False if only other Kubernetes versions have the admission plugin."""
    return plugin not in _PLUGINS or _includes(_PLUGINS[plugin], version)


def find_prereleases(version: str, group: str) -> list[str]:
    """Returns the alpha and beta versions of an API group that a Kubernetes version recognizes."""
    return [name for name, lifetime in _PRERELEASES.get(group, {}).items() if _includes(lifetime, version)]


def _includes(lifetime: str, version: str) -> bool:
    return lifetime[list(RELEASES).index(version)] == "+"
