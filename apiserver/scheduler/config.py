"""The scheduler's configuration: a subset of KubeSchedulerConfiguration, fully validated before startup.

    apiVersion: kubescheduler.config.k8s.io/v1
    kind: KubeSchedulerConfiguration
    podInitialBackoffSeconds: 1
    podMaxBackoffSeconds: 10
    profiles:
      - schedulerName: default-scheduler
        plugins:
          multiPoint:
            enabled:
              - name: examples.zone_sticky:ZoneSticky     # a third-party plugin is package.module:Class
                weight: 5
              - name: TaintToleration                     # a built-in plugin gets another weight
                weight: 1
            disabled:
              - name: NodeResourcesBalancedAllocation
        pluginConfig:
          - name: examples.zone_sticky:ZoneSticky
            args: {zone: zone-a}                          # keyword arguments of the class
          - name: NodeResourcesFit
            args: {scoringStrategy: {type: MostAllocated}}   # as in kube-scheduler

`plugins` may also name single extension points, such as `score: {disabled: [{name: ImageLocality}]}`. A plugin that is enabled
for one point is used for all points that it implements. The fields in IGNORED_FIELDS are ignored; any other field is an error.

Upstream: pkg/scheduler/apis/config.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import Any, NamedTuple

from apiserver.client import Client, TimerClock
from apiserver.scheduler.device_claims import DeviceClaims
from apiserver.scheduler.extender_config import ExtenderConfig, check_fields, parse_extender
from apiserver.scheduler.extension_points import Plugin
from apiserver.scheduler.plugins import default_plugins
from apiserver.scheduler.profile import (
    PluginError,
    SchedulingProfile,
    WeightedPlugin,
    create_plugin,
    load_plugin,
    name_of,
    split_weight,
)
from kvcluster.configuration.settings import show_changes

POINT_NAMES = {
    "preEnqueue": "pre_enqueue", "queueSort": "sort_key", "preFilter": "pre_filter", "filter": "filter",
    "postFilter": "post_filter", "preScore": "pre_score", "score": "score", "reserve": "reserve", "permit": "permit",
    "preBind": "pre_bind", "bind": "bind", "postBind": "post_bind",
}  # fmt: skip
IGNORED_FIELDS = ("parallelism", "percentageOfNodesToScore", "leaderElection", "clientConnection")
"""The kube-scheduler settings that do not affect its decisions, or that are command-line flags of this scheduler."""


class ProfileConfig(NamedTuple):
    """The plugins of one scheduling profile. Pods select a profile with `spec.schedulerName`.

    Attributes:
        name: The scheduler name.
        enabled: Additional plugins, as (name, weight). A weight of None keeps the plugin's default.
        disabled: The names of default plugins to disable, or "*" for all.
        args: The keyword arguments of plugins, by plugin name.
        left_out: Plugins to disable at single extension points, as (extension point, plugin name or "*").

    Example:

        profile = ProfileConfig(name="batch-scheduler", disabled=("PodTopologySpread",))
    """

    name: str = "default-scheduler"
    enabled: tuple[tuple[str, int | None], ...] = ()
    disabled: tuple[str, ...] = ()
    args: Mapping[str, dict[str, Any]] = MappingProxyType({})
    left_out: tuple[tuple[str, str], ...] = ()


class SchedulerConfig(NamedTuple):
    """The configuration of a scheduler. Use it to add plugins, profiles or extenders.

    Attributes:
        profiles: The scheduling profiles.
        initial_backoff_s: The backoff after a pod's first failed attempt, in seconds. It doubles with each attempt.
        max_backoff_s: The maximum backoff, in seconds.
        max_unschedulable_s: Seconds after which an unschedulable pod is retried even without a cluster event.
        seed: Seeds the random choice among nodes with equal scores.
        plugins: Additional plugins for every profile: objects, classes, `WeightedPlugin`s or strings. A string is the
            name of a built-in plugin or "package.module:Class", optionally followed by "=weight". When the scheduler of
            a fake cluster restarts, objects are reused and classes are instantiated again.
        extenders: The scheduler extenders.
        max_bindings: The maximum number of concurrent bindings.
        plugin_limit_s: Seconds that a method of a third-party plugin may block the scheduler before its pod is
            requeued.

    Example:

        config = SchedulerConfig(profiles=(ProfileConfig(disabled=("ImageLocality",)),), plugins=["TaintToleration=1"])
        check_config(config)
    """

    profiles: tuple[ProfileConfig, ...] = (ProfileConfig(),)
    initial_backoff_s: float = 1.0
    max_backoff_s: float = 10.0
    max_unschedulable_s: float = 300.0
    seed: int = 0
    plugins: Sequence[Plugin | type[Plugin] | WeightedPlugin | str] = ()
    extenders: tuple[ExtenderConfig, ...] = ()
    max_bindings: int = 64
    plugin_limit_s: float = 5.0

    def __repr__(self) -> str:
        return show_changes(self)


def _names(path: str, value: Any) -> list[dict[str, Any]]:
    if not isinstance(value, list):
        raise PluginError(f"{path}: expected a list, got {type(value).__name__}")
    for item in value:
        if not isinstance(check_fields(path, item, ("name", "weight", "args")).get("name"), str):
            raise PluginError(f"{path}: every entry needs a name")
        weight = item.get("weight")
        if weight is not None and (not isinstance(weight, int) or isinstance(weight, bool)):
            raise PluginError(f"{path}: weight of {item['name']} is not a whole number")
    return value


def _parse_profile(path: str, value: Any) -> ProfileConfig:
    profile = check_fields(path, value, ("schedulerName", "plugins", "pluginConfig"))
    points = check_fields(f"{path}.plugins", profile.get("plugins") or {}, ("multiPoint", *POINT_NAMES))
    enabled, disabled, left_out = [], [], []
    for point, given in points.items():
        point_path = f"{path}.plugins.{point}"
        lists = check_fields(point_path, given or {}, ("enabled", "disabled"))
        enabled += _names(f"{point_path}.enabled", lists.get("enabled") or [])
        names = [item["name"] for item in _names(f"{point_path}.disabled", lists.get("disabled") or [])]
        if point == "multiPoint":
            disabled += names
        else:
            left_out += [(POINT_NAMES[point], name) for name in names]
    configs = _names(f"{path}.pluginConfig", profile.get("pluginConfig") or [])
    return ProfileConfig(
        name=str(profile.get("schedulerName") or "default-scheduler"),
        enabled=tuple((item["name"], item.get("weight")) for item in enabled),
        disabled=tuple(disabled),
        left_out=tuple(left_out),
        args={item["name"]: dict(item.get("args") or {}) for item in configs},
    )


def parse_config(document: Any) -> SchedulerConfig:
    """Parses a KubeSchedulerConfiguration.

    Args:
        document: The configuration file, decoded from YAML or JSON.

    Returns:
        The configuration. Its plugins are not loaded yet; `check_config` does that.

    Raises:
        PluginError: A field is unknown or invalid. The message has its path.
    """
    known = (
        "apiVersion",
        "kind",
        "profiles",
        "extenders",
        "podInitialBackoffSeconds",
        "podMaxBackoffSeconds",
        *IGNORED_FIELDS,
    )
    config = check_fields("scheduler configuration", document, known)
    if config.get("kind") != "KubeSchedulerConfiguration":
        raise PluginError("scheduler configuration: kind must be KubeSchedulerConfiguration")
    backoffs = []
    for field, default in (("podInitialBackoffSeconds", 1.0), ("podMaxBackoffSeconds", 10.0)):
        value = config.get(field, default)
        if not isinstance(value, int | float) or isinstance(value, bool) or value < 0:
            raise PluginError(f"scheduler configuration: {field} must be a number of seconds")
        backoffs.append(float(value))
    profiles = config.get("profiles") or [{}]
    if not isinstance(profiles, list):
        raise PluginError("scheduler configuration: profiles must be a list")
    parsed = tuple(_parse_profile(f"profiles[{index}]", value) for index, value in enumerate(profiles))
    names = [profile.name for profile in parsed]
    if len(dict.fromkeys(names)) != len(names):
        raise PluginError("scheduler configuration: two profiles have the same schedulerName")
    given = config.get("extenders") or []
    extenders = tuple(parse_extender(f"extenders[{index}]", value) for index, value in enumerate(given))
    if sum(bool(each.bind_verb) for each in extenders) > 1:
        raise PluginError("scheduler configuration: only one extender can have a bindVerb")
    return SchedulerConfig(parsed, backoffs[0], backoffs[1], extenders=extenders)


def check_config(config: SchedulerConfig) -> None:
    """Validates a configuration by creating all of its plugins. Use it to fail before a cluster starts.

    Args:
        config: The configuration to validate.

    Raises:
        TypeError: It is not a `SchedulerConfig` with `ProfileConfig`s.
        PluginError: A plugin is unknown or cannot be created.
    """
    if not isinstance(config, SchedulerConfig) or not all(isinstance(each, ProfileConfig) for each in config.profiles):
        message = "a scheduler needs a SchedulerConfig with ProfileConfigs, which parse_config makes of a dict"
        raise TypeError(f"{message}; this is {config!r}")
    build_profiles(config, None)


def build_profiles(
    config: SchedulerConfig, client: Client | None, clock: TimerClock | None = None
) -> dict[str, SchedulingProfile]:
    """Builds the profiles with their plugins, by name. Without a client they cannot bind pods.

    Raises PluginError for an unknown plugin, or one that cannot be created.
    """
    devices = DeviceClaims()

    def defaults(profile: ProfileConfig) -> list[WeightedPlugin]:
        return default_plugins(client, _arguments(profile, config.extenders), clock=clock, devices=devices)

    return {profile.name: _build_profile(profile, config, defaults) for profile in config.profiles}


def _arguments(config: ProfileConfig, extenders: Iterable[ExtenderConfig]) -> dict[str, dict[str, Any]]:
    """Returns the keyword arguments of built-in plugins: upstream's, such as hardPodAffinityWeight, in snake case."""
    found = {
        plugin: {_snake_case(key): value for key, value in given.items() if key not in ("apiVersion", "kind")}
        for plugin, given in config.args.items()
    }
    ignored = [name for extender in extenders for name in extender.ignored_resources]
    if ignored:
        fit = found.setdefault("NodeResourcesFit", {})
        fit["ignored_resources"] = [*(fit.get("ignored_resources") or ()), *ignored]
    return found


def _create_extender(config: ExtenderConfig) -> WeightedPlugin:
    from apiserver.scheduler.plugins.extender import Extender  # noqa: PLC0415 - aiohttp is slow to load

    try:
        return WeightedPlugin(Extender(config), config.weight)
    except (OSError, ValueError) as cause:
        raise PluginError(f"extender {config.url}: {cause}") from cause


def _snake_case(name: str) -> str:
    return "".join(f"_{letter.lower()}" if letter.isupper() else letter for letter in name)


def _build_profile(
    config: ProfileConfig, scheduler_config: SchedulerConfig, defaults: Callable[[ProfileConfig], list[WeightedPlugin]]
) -> SchedulingProfile:
    try:
        known = {entry.plugin.name: entry for entry in defaults(config)}
    except PluginError as cause:
        raise PluginError(f"profile {config.name}: {cause}") from cause
    plugins = dict(known)
    for name in config.disabled:
        if name == "*":
            plugins = {kept: entry for kept, entry in plugins.items() if kept in ("PrioritySort", "DefaultBinder")}
        elif plugins.pop(name, None) is None:
            raise PluginError(f"profile {config.name}: disabled plugin {name} is not known")

    def create(wanted: Any) -> WeightedPlugin:
        if not isinstance(wanted, str):
            return create_plugin(wanted)
        name, weight = split_weight(wanted)
        if ":" in name:
            return load_plugin(wanted, config.args.get(name))
        if name not in known:
            message = f"profile {config.name}: plugin {name} is not known; a third-party one is package.module:Class"
            raise PluginError(message)
        return WeightedPlugin(known[name].plugin, weight or known[name].weight)

    enabled = [f"{name}={weight}" if weight else name for name, weight in config.enabled]
    for created in map(create, (*enabled, *scheduler_config.plugins)):
        plugins[name_of(created.plugin)] = created
    extenders = map(_create_extender, scheduler_config.extenders)
    return SchedulingProfile([*extenders, *plugins.values()], name=config.name, left_out=config.left_out)
