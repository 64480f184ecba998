"""Kubernetes versions and feature gates: all behavioral differences between the served versions are declared here.

Code checks a feature by name, never a version number:

    if is_enabled("HPAScaleToZero"):
        ...

gates.py has the feature gates of Kubernetes, and support.py says which of them are implemented.
changes.py names the changes that had no gate. lifetimes.py has the
admission plugins and API versions that flags accept only in some versions. removed_apis.py has the API versions that
Kubernetes no longer serves, and beta_apis.py those that can be enabled. delays.py has the delays of Kubernetes
that a cluster imitates on request.
"""

from apiserver.features.beta_apis import BETA_APIS, BetaApi
from apiserver.features.feature_set import (
    CURRENT_FEATURES,
    DEFAULT_VERSION,
    RELEASES,
    FeatureSet,
    KubernetesVersion,
    current_features,
    find_features,
    find_nearest,
    is_enabled,
    nearest_version,
    parse_gates,
    parse_pin,
    parse_version,
    using_client_features,
    using_features,
)
from apiserver.features.gates import GATES
from apiserver.features.lifetimes import find_prereleases, has_plugin
from apiserver.features.removed_apis import find_removal
