"""--runtime-config: disables API versions and resources. Feature gates can disable resources too.

    api/all, api/ga, api/beta, api/alpha     all versions, or those of a stage
    apps/v1, v1                              one version of a group
    apps/v1/daemonsets                       one resource

The most specific key wins. Alpha and beta versions are never served, so enabling one only gives a warning.
A version unknown to the cluster's Kubernetes release is an error.

Upstream: apiserver/pkg/server/resourceconfig, pkg/controlplane/apiserver/options.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from apiserver.features import GATES, FeatureSet, find_prereleases
from apiserver.objects.kinds.catalogs import Catalog
from apiserver.objects.kinds.resource import Resource
from kvcluster.support.configuration.go_flags import parse_bool
from kvcluster.support.errors import ConfigError

_STAGES = ("api/all", "api/ga", "api/beta", "api/alpha")
_PRERELEASE = re.compile(r"v\d+(alpha|beta)\d+")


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


def find_unserved_versions(config: Mapping[str, bool]) -> list[str]:
    """Returns the settings that enable alpha or beta versions."""
    return [
        f"{key}=true"
        for key, value in config.items()
        if value and (key in ("api/all", "api/beta", "api/alpha") or _PRERELEASE.search(key))
    ]


def disable_resources(catalog: Catalog, config: Mapping[str, bool], features: FeatureSet) -> Catalog:
    """Returns a catalog that does not serve the resources which the runtime config or a feature gate disables."""
    gated = {plural for name, gate in GATES.items() if not features.enabled[name] for plural in gate.resources.split()}
    disabled = [
        resource for resource in catalog.resources() if resource.plural in gated or not _is_enabled(resource, config)
    ]
    return catalog.without(disabled) if disabled else catalog


def _is_enabled(resource: Resource, config: Mapping[str, bool]) -> bool:
    version = f"{resource.group}/{resource.version}"
    keys = (f"{version}/{resource.plural}", version, "api/ga", "api/all")
    return next((config[key] for key in keys if key in config), True)
