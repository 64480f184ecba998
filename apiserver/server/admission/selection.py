"""Selects admission plugins by name, as --enable-admission-plugins and --disable-admission-plugins do.

Upstream: apiserver/pkg/server/options/admission.go and pkg/kubeapiserver/options/plugins.go.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from apiserver.features import has_plugin
from apiserver.server.admission.chain import Plugin

ORDER = (
    "AlwaysAdmit",
    "NamespaceLifecycle",
    "NamespaceExists",
    "LimitPodHardAntiAffinityTopology",
    "LimitRanger",
    "ServiceAccount",
    "NodeRestriction",
    "TaintNodesByCondition",
    "AlwaysPullImages",
    "PodSecurity",
    "Priority",
    "DefaultTolerationSeconds",
    "ExtendedResourceToleration",
    "DefaultStorageClass",
    "StorageObjectInUseProtection",
    "OwnerReferencesPermissionEnforcement",
    "PersistentVolumeClaimResize",
    "RuntimeClass",
    "CertificateApproval",
    "CertificateSigning",
    "ClusterTrustBundleAttest",
    "CertificateSubjectRestriction",
    "DefaultIngressClass",
    "DenyServiceExternalIPs",
    "PodTopologyLabels",
    "NodeDeclaredFeatureValidator",
    "PodResizeValidator",
    # These are not plugins in kube-apiserver.
    "ApiServerAddresses",
    "IgnoredObjects",
    "Certificates",
    "DeviceClaims",
    "PolicyParameters",
    "RoleEscalation",
    # Policies and webhooks see what all other plugins have changed, and the quota is charged last.
    "MutatingAdmissionPolicy",
    "MutatingAdmissionWebhook",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionWebhook",
    "ResourceQuota",
)
"""The order of all plugins, whether they are on by default or not. kube-apiserver logs it at its start with `-v=2`."""
NOT_IMPLEMENTED = (
    "AlwaysDeny",
    "EventRateLimit",
    "ImagePolicyWebhook",
    "NamespaceAutoProvision",
    "PodNodeSelector",
    "PodTolerationRestriction",
)
"""The plugins of kube-apiserver that are not implemented. All are off by default. They can be disabled, but not enabled."""
_WITHOUT_EFFECT = ("JobValidation", "PodGroupProtection", "PodGroupWorkloadExists")
"""The plugins that are on by default, but act only on pod groups, which are not served."""
_ACCESS_CHECKS = ("RoleEscalation", "PolicyParameters")
"""Plugins here, but part of the registry in kube-apiserver. So no flag knows them, and they cannot be disabled."""


def select_plugins(
    plugins: Sequence[Plugin],
    off_by_default: Collection[str],
    enabled: Collection[str],
    disabled: Collection[str],
    version: str,
) -> tuple[Plugin, ...]:
    """Returns the plugins that run in a Kubernetes version, sorted by ORDER.

    Raises:
        ValueError: A name is unknown or both enabled and disabled, or an enabled plugin is not implemented.
    """
    known = {*NOT_IMPLEMENTED, *_WITHOUT_EFFECT, *(plugin.name for plugin in plugins)} - {*_ACCESS_CHECKS}
    for flag, names in (("enable-admission-plugins", enabled), ("disable-admission-plugins", disabled)):
        for name in names:
            if name not in known or not has_plugin(version, name):
                raise ValueError(f'{flag} plugin "{name}" is unknown')
    if both := sorted({*enabled} & {*disabled}):
        raise ValueError(f"[{' '.join(both)}] in enable-admission-plugins and disable-admission-plugins overlapped")
    for name in enabled:
        if name in NOT_IMPLEMENTED:
            raise ValueError(f'enable-admission-plugins plugin "{name}" is not implemented')
    off = {*off_by_default, *disabled} - {*enabled}
    selected = [plugin for plugin in plugins if plugin.name not in off and has_plugin(version, plugin.name)]
    return tuple(sorted(selected, key=lambda plugin: ORDER.index(plugin.name)))
