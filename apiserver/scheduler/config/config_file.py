"""Parses a KubeSchedulerConfiguration with the defaults and the validation of kube-scheduler.

    apiVersion: kubescheduler.config.k8s.io/v1
    kind: KubeSchedulerConfiguration
    profiles:
      - schedulerName: default-scheduler
        plugins:
          multiPoint:
            enabled: [{name: "examples.zone_sticky:ZoneSticky", weight: 5}]    # package.module:Class
          score:
            disabled: [{name: ImageLocality}]
        pluginConfig:
          - name: examples.zone_sticky:ZoneSticky
            args: {zone: zone-a}                                               # keyword arguments of the class
          - name: NodeResourcesFit
            args: {scoringStrategy: {type: MostAllocated}}

Settings such as `parallelism`, `leaderElection` and `clientConnection` are validated, but have no effect.

Upstream: pkg/scheduler/apis/config/v1/defaults.go, pkg/scheduler/apis/config/validation/validation.go.
"""

from __future__ import annotations

from base64 import b64decode
from typing import Any, Literal, cast

from apiserver.errors import Causes
from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.objects.meta import check_qualified_name, child, duplicate, invalid, missing
from apiserver.objects.semantics.resources import is_native
from apiserver.scheduler.config import decoded
from apiserver.scheduler.config.config import ProfileConfig, SchedulerConfig
from apiserver.scheduler.config.config_types import API_VERSION, decode_strictly, parse_duration_s, raise_field_errors
from apiserver.scheduler.config.extender_config import ExtenderConfig
from apiserver.scheduler.config.plugin_args import VALIDATORS, decode_args, validate_qualified_name
from apiserver.scheduler.config.plugin_sets import POINTS
from apiserver.scheduler.runtime.profile import PluginError

_DEFAULTS: decoded.Configuration = {
    "parallelism": 16,
    "podInitialBackoffSeconds": 1,
    "podMaxBackoffSeconds": 10,
    "profiles": [{}],
}
_LEASE_DURATIONS: dict[Literal["leaseDuration", "renewDeadline", "retryPeriod"], str] = {
    "leaseDuration": "15s",
    "renewDeadline": "10s",
    "retryPeriod": "2s",
}
_REMOVED_PLUGINS = ("AzureDiskLimits", "CinderLimits", "EBSLimits", "GCEPDLimits")
_REMOVED = f'was invalid in version "v1" (KubeSchedulerConfiguration is version "{API_VERSION}")'


def parse_config(document: Any, *, version: str = DEFAULT_VERSION) -> SchedulerConfig:
    """Parses a KubeSchedulerConfiguration.

    Args:
        document: The configuration file, decoded from YAML or JSON.
        version: The Kubernetes version whose rules apply.

    Returns:
        The configuration. Its plugins are not loaded yet; `check_config` does that.

    Raises:
        PluginError: A field is unknown or invalid. The message includes its path.
    """
    with using_features(find_features(version)):
        return _parse_config(document)


def _parse_config(document: Any) -> SchedulerConfig:
    # Strict decoding has checked the types of all fields.
    config = _DEFAULTS | cast(decoded.Configuration, decode_strictly(document, "KubeSchedulerConfiguration"))
    profiles = config["profiles"]
    if len(profiles) == 1:
        profiles = config["profiles"] = [{"schedulerName": ProfileConfig().name, **profiles[0]}]
    for index, profile in enumerate(profiles):
        _decode_plugin_config(profile, f"profiles[{index}]")
    raise_field_errors(_validate(config))
    election, defaults = config.get("leaderElection", {}), SchedulerConfig()
    return SchedulerConfig(
        tuple(_to_profile(profile, config.get("percentageOfNodesToScore", 0)) for profile in profiles),
        float(config["podInitialBackoffSeconds"]),
        float(config["podMaxBackoffSeconds"]),
        extenders=tuple(
            _to_extender(extender, f"extenders[{index}]") for index, extender in enumerate(config.get("extenders", ()))
        ),
        lease_name=election.get("resourceName") or defaults.lease_name,
        lease_namespace=election.get("resourceNamespace") or defaults.lease_namespace,
    )


def _decode_plugin_config(profile: decoded.Profile, path: str) -> None:
    for index, entry in enumerate(profile.get("pluginConfig", ())):
        try:
            if entry.setdefault("name", "") in VALIDATORS:
                entry["args"] = decode_args(entry["name"], entry.get("args"))
        except PluginError as cause:
            raise PluginError(
                f"{path}.pluginConfig[{index}]: decoding args for plugin {entry['name']}: {cause}"
            ) from None


def _entries(profile: decoded.Profile, point: str, which: Literal["enabled", "disabled"]) -> list[tuple[str, int]]:
    """Returns the enabled or disabled plugins of an extension point. A missing weight is 1, not the plugin's default."""
    return [(plugin.get("name", ""), plugin.get("weight", 1)) for plugin in _plugin_set(profile, point).get(which, ())]


def _plugin_set(profile: decoded.Profile, point: str) -> decoded.PluginSet:
    return profile.get("plugins", {}).get(point, {})


def _to_profile(profile: decoded.Profile, default_percentage: int) -> ProfileConfig:
    points = {point: POINTS.get(point, point) for point in profile.get("plugins", ()) if point != "multiPoint"}
    return ProfileConfig(
        name=profile["schedulerName"],
        enabled=tuple(_entries(profile, "multiPoint", "enabled")),
        disabled=tuple(name for name, _ in _entries(profile, "multiPoint", "disabled")),
        args={entry["name"]: entry.get("args") or {} for entry in profile.get("pluginConfig", ())},
        disabled_at=tuple(
            (points[point], name) for point in points for name, _ in _entries(profile, point, "disabled")
        ),
        enabled_at=tuple((points[point], *entry) for point in points for entry in _entries(profile, point, "enabled")),
        percentage_of_nodes_to_score=profile.get("percentageOfNodesToScore", default_percentage),
        allows_unknown_names=True,
    )


def _to_extender(extender: decoded.Extender, path: str) -> ExtenderConfig:
    tls, resources = extender.get("tlsConfig", {}), extender.get("managedResources", ())
    timeout_s = parse_duration_s(extender.get("httpTimeout", "0"), f"{path}.httpTimeout")
    has_ca = "caFile" in tls or "caData" in tls
    return ExtenderConfig(
        extender.get("urlPrefix", ""),
        filter_verb=extender.get("filterVerb", ""),
        prioritize_verb=extender.get("prioritizeVerb", ""),
        preempt_verb=extender.get("preemptVerb", ""),
        bind_verb=extender.get("bindVerb", ""),
        weight=extender.get("weight", 1),
        timeout_s=timeout_s or ExtenderConfig("").timeout_s,
        sends_names="nodeCacheCapable" in extender,
        resources=tuple(resource["name"] for resource in resources),
        ignored_resources=tuple(resource["name"] for resource in resources if "ignoredByScheduler" in resource),
        is_ignorable="ignorable" in extender,
        # In upstream's makeTransport, this is the only effect of enableHTTPS. The URL decides whether TLS is used.
        is_insecure="insecure" in tls or ("enableHTTPS" in extender and not has_ca),
        ca_file=tls.get("caFile", ""),
        cert_file=tls.get("certFile", ""),
        key_file=tls.get("keyFile", ""),
        server_name=tls.get("serverName", ""),
        ca_data=b64decode(tls.get("caData", "")),
        cert_data=b64decode(tls.get("certData", "")),
        key_data=b64decode(tls.get("keyData", "")),
    )


# Validation -----------------------------------------------------------------------------------------------------------


def _validate(config: decoded.Configuration) -> Causes:
    if (burst := config.get("clientConnection", {}).get("burst", 0)) < 0:
        yield invalid("clientConnection.burst", burst, "must be non-negative")
    yield from _validate_leader_election(config.get("leaderElection", {}))
    if config["parallelism"] <= 0:
        yield invalid("parallelism", config["parallelism"], "should be an integer value greater than zero")
    names = [profile.get("schedulerName", "") for profile in config["profiles"]]
    for index, profile in enumerate(config["profiles"]):
        yield from _validate_profile(profile, f"profiles[{index}]")
        if names[index] in names[:index]:
            yield duplicate(f"profiles[{index}].schedulerName", names[index])
    yield from _validate_queue_sort(config["profiles"])
    yield from _validate_percentage(config, "")
    initial_s, max_s = config["podInitialBackoffSeconds"], config["podMaxBackoffSeconds"]
    if initial_s <= 0:
        yield invalid("podInitialBackoffSeconds", initial_s, "must be greater than 0")
    if max_s < initial_s:
        yield invalid("podMaxBackoffSeconds", max_s, "must be greater than or equal to PodInitialBackoffSeconds")
    yield from _validate_extenders(config.get("extenders", []))


def _validate_leader_election(election: decoded.LeaderElection) -> Causes:
    durations = {
        field: election[field] if parse_duration_s(election.get(field, "0"), f"leaderElection.{field}") else default
        for field, default in _LEASE_DURATIONS.items()
    }
    if not election.get("leaderElect", True):
        return
    seconds = {field: parse_duration_s(duration, field) for field, duration in durations.items()}
    for field, duration in durations.items():
        if seconds[field] <= 0:
            yield invalid(f"leaderElection.{field}", duration, "must be greater than zero")
    if seconds["leaseDuration"] <= seconds["renewDeadline"]:
        yield invalid(
            "leaderElection.leaseDuration", durations["renewDeadline"], "must be greater than `RenewDeadline`"
        )
    if election.get("resourceLock", "leases") != "leases":
        yield invalid("leaderElection.resourceLock", election["resourceLock"], 'resourceLock value must be "leases"')


def _validate_percentage(settings: decoded.Configuration | decoded.Profile, path: str) -> Causes:
    if not 0 <= (percentage := settings.get("percentageOfNodesToScore", 0)) <= 100:
        yield invalid(child(path, "percentageOfNodesToScore"), percentage, "not in valid range [0-100]")


def _validate_profile(profile: decoded.Profile, path: str) -> Causes:
    if not profile.get("schedulerName"):
        yield missing(f"{path}.schedulerName")
    yield from _validate_percentage(profile, path)
    for point in POINTS:
        for index, (name, _) in enumerate(_entries(profile, point, "enabled")):
            if name in _REMOVED_PLUGINS:
                yield invalid(f"{path}.plugins.{point}.enabled[{index}]", name, _REMOVED)
    seen = []
    for index, entry in enumerate(profile.get("pluginConfig", ())):
        name, where = entry["name"], f"{path}.pluginConfig[{index}]"
        if name in seen:
            yield duplicate(where, name)
        seen.append(name)
        if name in _REMOVED_PLUGINS:
            yield invalid(where, name, _REMOVED)
        elif (
            name in VALIDATORS and name != "NodeResourcesFit"
        ):  # upstream validates its arguments only if it is enabled
            yield from VALIDATORS[name](entry["args"], f"{where}.args")


def _validate_queue_sort(profiles: list[decoded.Profile]) -> Causes:
    """Validates that all profiles use the same QueueSort plugin, because they share one queue."""
    first, enabled = profiles[0], _entries(profiles[0], "queueSort", "enabled")
    if len(enabled) > 1:
        yield invalid(
            "profiles[0].plugins.queueSort.Enabled", len(enabled), "only one queue sort plugin can be enabled"
        )
    name = enabled[0][0] if enabled else None
    args = next((entry.get("args") for entry in first.get("pluginConfig", ()) if entry["name"] == name), None)
    for index, profile in enumerate(profiles[1:], 1):
        if (plugin_set := _plugin_set(profile, "queueSort")) != _plugin_set(first, "queueSort"):
            yield invalid(f"profiles[{index}].plugins.queueSort", plugin_set, "must be the same for all profiles")
        for entry in profile.get("pluginConfig", ()):
            if entry["name"] == name and entry.get("args") != args:
                rule = "queueSort must be the same for all profiles"
                yield invalid(f"profiles[{index}].pluginConfig.args", entry.get("args"), rule)


def _validate_extenders(extenders: list[decoded.Extender]) -> Causes:
    seen = []
    for index, extender in enumerate(extenders):
        if "prioritizeVerb" in extender and (weight := extender.get("weight", 0)) <= 0:
            yield invalid(f"extenders[{index}].weight", weight, "must have a positive weight applied to it")
        for position, resource in enumerate(extender.get("managedResources", ())):
            name, path = resource.get("name", ""), f"extenders[{index}].managedResources[{position}].name"
            if causes := validate_qualified_name(name, path):
                yield from causes
            elif is_native(name) or name.startswith("requests.") or check_qualified_name(f"requests.{name}"):
                yield invalid(path, name, "is an invalid extended resource name")
            if name in seen:
                yield invalid(path, name, "duplicate extender managed resource name")
            seen.append(name)
    if (binders := sum(1 for extender in extenders if "bindVerb" in extender)) > 1:
        rule = "only one extender can implement bind"
        yield invalid("extenders", f"found {binders} extenders implementing bind", rule)
