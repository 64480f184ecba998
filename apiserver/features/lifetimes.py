"""The admission plugins and alpha and beta API versions that flags accept only in some Kubernetes versions.

Upstream: pkg/kubeapiserver/options/plugins.go, and the packages of k8s.io/api.
"""

from typing import NamedTuple


class Lifetime(NamedTuple):
    """The first version that has a name, and the first that no longer has it. "" means outside the served versions."""

    added: str = ""
    removed: str = ""

    def includes(self, version: str) -> bool:
        # All minor versions have two digits, so they compare as strings.
        return self.added <= version and (not self.removed or version < self.removed)


ALWAYS = Lifetime()

_PLUGINS = {
    "JobValidation": Lifetime(added="1.36", removed="1.37"),
    "NodeDeclaredFeatureValidator": Lifetime(added="1.35"),
    "PodGroupProtection": Lifetime(added="1.36"),
    "PodGroupWorkloadExists": Lifetime(added="1.36", removed="1.37"),
    "PodResizeValidator": Lifetime(added="1.36"),
}
"""The lifetimes of the admission plugins that do not exist in every version."""

_PRERELEASES = {
    "admissionregistration.k8s.io": {"v1alpha1": ALWAYS, "v1beta1": ALWAYS},
    "apiextensions.k8s.io": {"v1beta1": ALWAYS},
    "apiregistration.k8s.io": {"v1beta1": ALWAYS},
    "apps": {"v1beta1": ALWAYS, "v1beta2": ALWAYS},
    "authentication.k8s.io": {"v1alpha1": ALWAYS, "v1beta1": ALWAYS},
    "authorization.k8s.io": {"v1beta1": ALWAYS},
    "autoscaling": {"v2beta1": Lifetime(removed="1.36"), "v2beta2": Lifetime(removed="1.36")},
    "batch": {"v1beta1": ALWAYS},
    "certificates.k8s.io": {"v1alpha1": ALWAYS, "v1beta1": ALWAYS},
    "coordination.k8s.io": {"v1alpha2": ALWAYS, "v1beta1": ALWAYS},
    "discovery.k8s.io": {"v1beta1": ALWAYS},
    "events.k8s.io": {"v1beta1": ALWAYS},
    "extensions": {"v1beta1": ALWAYS},
    "flowcontrol.apiserver.k8s.io": {"v1beta1": ALWAYS, "v1beta2": ALWAYS, "v1beta3": ALWAYS},
    "internal.apiserver.k8s.io": {"v1alpha1": ALWAYS},
    "lifecycle.k8s.io": {"v1alpha1": Lifetime(added="1.37")},
    "networking.k8s.io": {"v1beta1": ALWAYS},
    "node.k8s.io": {"v1alpha1": ALWAYS, "v1beta1": ALWAYS},
    "policy": {"v1beta1": ALWAYS},
    "rbac.authorization.k8s.io": {"v1alpha1": ALWAYS, "v1beta1": ALWAYS},
    "resource.k8s.io": {"v1alpha3": ALWAYS, "v1beta1": ALWAYS, "v1beta2": ALWAYS},
    "scheduling.k8s.io": {
        "v1alpha1": Lifetime(removed="1.36"),
        "v1alpha2": Lifetime(added="1.36", removed="1.37"),
        "v1alpha3": Lifetime(added="1.37"),
        "v1beta1": ALWAYS,
    },
    "storage.k8s.io": {"v1alpha1": ALWAYS, "v1beta1": ALWAYS},
    "storagemigration.k8s.io": {"v1alpha1": Lifetime(removed="1.35"), "v1beta1": Lifetime(added="1.35")},
}
"""The lifetimes of the alpha and beta versions of each group. kube-apiserver also recognizes many that it no longer serves."""


def has_plugin(version: str, plugin: str) -> bool:
    """Returns False if only other Kubernetes versions have the admission plugin."""
    return _PLUGINS.get(plugin, ALWAYS).includes(version)


def find_prereleases(version: str, group: str) -> list[str]:
    """Returns the alpha and beta versions of an API group that a Kubernetes version recognizes."""
    return [name for name, lifetime in _PRERELEASES.get(group, {}).items() if lifetime.includes(version)]
