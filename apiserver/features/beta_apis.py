"""The beta APIs that --runtime-config can enable: those whose fields equal the fields of v1.

Upstream: the storage providers in pkg/registry, and zz_generated.prerelease-lifecycle.go in k8s.io/api.
"""

from typing import NamedTuple

from apiserver.features.lifetimes import Lifetime


class BetaApi(NamedTuple):
    """Resources in a beta version of their group.

    Attributes:
        resources: Their plural names, separated by spaces.
        releases: The Kubernetes versions that have them. `removed` may be a future version, which the warning announces.
        deprecated: The first Kubernetes version that warns about each request.
        gate: A feature gate without which they are not served.
        recommends_v1: Whether the warning names v1 as the replacement.
    """

    group: str
    version: str
    resources: str
    releases: Lifetime
    deprecated: str
    gate: str = ""
    recommends_v1: bool = False

    @property
    def api_version(self) -> str:
        return f"{self.group}/{self.version}"


BETA_APIS = (
    BetaApi(
        "admissionregistration.k8s.io", "v1beta1", "mutatingadmissionpolicies mutatingadmissionpolicybindings",
        Lifetime(removed="1.40"), deprecated="1.37", gate="MutatingAdmissionPolicy", recommends_v1=True,
    ),
    BetaApi(
        "certificates.k8s.io", "v1beta1", "clustertrustbundles",
        Lifetime(removed="1.40"), deprecated="1.37", gate="ClusterTrustBundle", recommends_v1=True,
    ),
    BetaApi(
        "networking.k8s.io", "v1beta1", "ipaddresses servicecidrs",
        Lifetime(removed="1.37"), deprecated="1.34",
    ),
    BetaApi(
        "resource.k8s.io", "v1beta2", "deviceclasses resourceclaims resourceclaimtemplates resourceslices",
        Lifetime(removed="1.39"), deprecated="1.36",
    ),
    BetaApi(
        "resource.k8s.io", "v1beta2", "devicetaintrules",
        Lifetime(added="1.36", removed="1.42"), deprecated="1.39", gate="DRADeviceTaintRules",
    ),
    BetaApi(
        "storage.k8s.io", "v1beta1", "volumeattributesclasses",
        Lifetime(removed="1.37"), deprecated="1.34", recommends_v1=True,
    ),
    BetaApi(
        "storagemigration.k8s.io", "v1beta1", "storageversionmigrations",
        Lifetime(added="1.35", removed="1.40"), deprecated="1.37", gate="StorageVersionMigrator", recommends_v1=True,
    ),
)  # fmt: skip
