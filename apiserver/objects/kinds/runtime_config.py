"""--runtime-config: enables and disables API versions and resources. Feature gates can disable resources too.

    api/all, api/ga, api/beta, api/alpha     all versions, or those of a stage
    apps/v1, v1                              one version of a group
    apps/v1/daemonsets                       one resource

The most specific key wins. A version unknown to the cluster's Kubernetes release is an error. Most alpha and beta
versions are not served, and kube-apiserver ignores a misspelled resource; `find_unserved_apis` finds both.

Upstream: apiserver/pkg/server/resourceconfig, pkg/controlplane/apiserver/options.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from apiserver.features import BETA_APIS, GATES, BetaApi, FeatureSet, find_prereleases
from apiserver.objects.kinds.beta_versions import add_beta_versions
from apiserver.objects.kinds.catalogs import Catalog
from apiserver.objects.kinds.index import KINDS
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import join_api_version
from kvcluster.support.configuration.go_flags import parse_bool
from kvcluster.support.errors import ConfigError

_STAGES = ("api/all", "api/ga", "api/beta", "api/alpha")


def parse_runtime_config(settings: Iterable[str], catalog: Catalog, features: FeatureSet) -> dict[str, bool]:
    """Parses settings such as "batch/v1=false". The core group is "" in the resulting keys. Raises ConfigError."""
    config = {}
    for setting in settings:
        key, _, value = (part.strip() for part in setting.partition("="))
        key = re.sub(r"^(api/)?v1(?=/|$)", "/v1", key)
        if key == "api/legacy":  # deprecated, and without effect
            continue
        if key in _STAGES and value not in ("true", "false"):
            raise ConfigError(f"invalid value {key}={value}")
        if key not in _STAGES:
            _check_key(key, catalog, features)
        config[key] = parse_bool(f"invalid value of {key}", value or "true")
    if config == {"api/all": False}:
        raise ConfigError("invalid key with only api/all=false")
    return config


def _check_key(key: str, catalog: Catalog, features: FeatureSet) -> None:
    if key.count("/") not in (1, 2):
        raise ConfigError(f"runtime-config invalid key {key}")
    group, version, *plural = key.split("/")
    known = {resource.version for resource in catalog.resources() if resource.group == group}
    known.update(find_prereleases(features.version, group))
    if not known:
        raise ConfigError(f"unknown api groups {group}")
    if version not in known:
        name = f"{group}/{version}".removeprefix("/")
        raise ConfigError(f"group version {name} that has not been registered")
    if plural and plural[0] != plural[0].lower():
        why = f'group/version/resource and resource is always lowercase plural, not "{plural[0]}"'
        raise ConfigError(f"invalid key {key}: {why}")


def offer_beta_versions(catalog: Catalog, config: Mapping[str, bool], features: FeatureSet) -> Catalog:
    """Adds the beta resources if a setting may enable them. Most servers have none, and so share one catalog."""
    enabled_keys = [key for key, is_enabled in config.items() if is_enabled]
    offered = []
    for api in BETA_APIS:
        is_requested = any(key.startswith(("api/all", "api/beta", api.api_version)) for key in enabled_keys)
        if is_requested and not _explain_unavailable(api, features):
            offered.append(api)
    return add_beta_versions(catalog, offered, features.version) if offered else catalog


def _explain_unavailable(api: BetaApi, features: FeatureSet) -> str:
    """Returns why a beta API cannot be enabled; "" if it can."""
    if not api.releases.includes(features.version):
        return f"Kubernetes {features.version} does not have this API"
    if api.gate and not features.enabled[api.gate]:
        return f"this API is served only with the feature gate {api.gate}=true"
    return ""


def find_unserved_stages(config: Mapping[str, bool]) -> list[str]:
    """Returns the settings that enable all alpha or beta versions."""
    return [f"{key}=true" for key, value in config.items() if value and key in ("api/all", "api/beta", "api/alpha")]


def find_unserved_apis(config: Mapping[str, bool], catalog: Catalog, features: FeatureSet) -> dict[str, str]:
    """Returns the settings that enable an API that `catalog` lacks, or that misspell a resource, each with the reason."""
    unserved = {}
    for key, is_enabled in config.items():
        if key not in _STAGES and (reason := _explain_unserved(key, is_enabled, catalog, features)):
            unserved[f"{key.removeprefix('/')}={str(is_enabled).lower()}"] = reason
    return unserved


def _explain_unserved(key: str, is_enabled: bool, catalog: Catalog, features: FeatureSet) -> str:
    """Returns why a setting cannot have its effect; "" if it can."""
    group, version, *plural = key.split("/")
    api_version = join_api_version(group, version)
    is_version_served = catalog.serves(group, version)
    if is_version_served and (not plural or catalog.find(group, version, plural[0])):
        return ""
    for api in BETA_APIS:
        if api.api_version == api_version and (not plural or plural[0] in api.resources.split()):
            return _explain_unavailable(api, features) if is_enabled else ""
    if not is_version_served:
        return "kvcluster does not serve this API version" if is_enabled else ""
    if f"{api_version} {plural[0]}" in KINDS:  # one configuration may be used with several Kubernetes versions
        return f"Kubernetes {features.version} does not have this resource" if is_enabled else ""
    plurals = [resource.plural for resource in catalog.resources(group, version)]
    return f"{api_version} has no such resource, only {', '.join(plurals)}"


def disable_resources(catalog: Catalog, config: Mapping[str, bool], features: FeatureSet) -> Catalog:
    """Returns a catalog that does not serve the resources which the runtime config or a feature gate disables."""
    gated = {plural for name, gate in GATES.items() if not features.enabled[name] for plural in gate.resources.split()}
    disabled = [
        resource for resource in catalog.resources() if resource.plural in gated or not _is_enabled(resource, config)
    ]
    return catalog.without(disabled) if disabled else catalog


def _is_enabled(resource: Resource, config: Mapping[str, bool]) -> bool:
    version = f"{resource.group}/{resource.version}"
    is_beta = "beta" in resource.version
    keys = (f"{version}/{resource.plural}", version, "api/beta" if is_beta else "api/ga", "api/all")
    return next((config[key] for key in keys if key in config), not is_beta)
