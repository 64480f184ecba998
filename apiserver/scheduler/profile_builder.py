"""Builds the scheduling profiles of a configuration, with their plugins.

Upstream: pkg/scheduler/scheduler.go.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Sequence
from functools import partial
from typing import Any

from apiserver.client import Client, TimerClock
from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.scheduler.config.config import ProfileConfig, SchedulerConfig
from apiserver.scheduler.config.config_types import raise_field_errors
from apiserver.scheduler.config.extender_config import ExtenderConfig
from apiserver.scheduler.config.plugin_args import IGNORED_ARGS, VALIDATORS, decode_args
from apiserver.scheduler.config.plugin_sets import POINTS, expand, implements, score_weights
from apiserver.scheduler.dra.device_claims import DeviceClaims
from apiserver.scheduler.plugins import default_plugins
from apiserver.scheduler.plugins.default_binder import DefaultBinder
from apiserver.scheduler.plugins.missing_state import WORK_WITHOUT_PRE_FILTER, find_missing_states
from apiserver.scheduler.runtime.profile import (
    PluginError,
    SchedulingProfile,
    WeightedPlugin,
    create_plugin,
    load_plugin,
    name_of,
    split_weight,
)
from kvcluster.support.configuration.argument_types import check_types, checked, find_mismatch

log = logging.getLogger(__name__)


@checked
def check_config(config: SchedulerConfig, *, version: str = DEFAULT_VERSION) -> None:
    """Validates a configuration by creating all of its plugins. Use it to fail before a cluster starts.

    Args:
        config: The configuration to validate.
        version: The Kubernetes version whose rules apply.

    Raises:
        TypeError: It is not a `SchedulerConfig` with `ProfileConfig`s.
        PluginError: A plugin is unknown or cannot be created.
    """
    if not isinstance(config, SchedulerConfig) or not all(
        isinstance(profile, ProfileConfig) for profile in config.profiles
    ):
        message = "a scheduler needs a SchedulerConfig with ProfileConfigs, which parse_config builds from a dict"
        raise TypeError(f"{message}; this is {config!r}")
    with using_features(find_features(version)):
        build_profiles(config, None)
    check_types(check_config, (config,), {})  # last, because the plugins have better messages


def build_profiles(
    config: SchedulerConfig, client: Client | None, clock: TimerClock | None = None
) -> dict[str, SchedulingProfile]:
    """Builds the profiles with their plugins, by name. Without a client they cannot bind pods.

    Raises PluginError for an unknown plugin, or one that cannot be created.
    """
    defaults = partial(default_plugins, client, clock=clock, devices=DeviceClaims())
    profiles = {}
    for profile in config.profiles:
        try:
            profiles[profile.name] = _build_profile(profile, config, defaults(_arguments(profile, config.extenders)))
        except PluginError as cause:
            raise PluginError(f"profile {profile.name}: {cause}") from cause
    return profiles


def _is_enabled(name: str, config: ProfileConfig) -> bool:
    """Returns whether a default plugin is used at any extension point."""
    named = [*(entry[0] for entry in config.enabled), *(entry[1] for entry in config.enabled_at)]
    return name in named or {name, "*"}.isdisjoint(config.disabled)


def _arguments(config: ProfileConfig, extenders: Sequence[ExtenderConfig]) -> dict[str, dict[str, Any]]:
    """Validates the arguments of the enabled built-in plugins, and returns them as keyword arguments."""
    arguments: dict[str, dict[str, Any]] = {}
    for plugin, given in config.args.items():
        if plugin in VALIDATORS and _is_enabled(plugin, config):
            try:
                args = decode_args(plugin, {_camel_case(key): value for key, value in given.items()})
                raise_field_errors(VALIDATORS[plugin](args, ""))
            except PluginError as cause:
                raise PluginError(f"pluginConfig of {plugin}: {cause}") from None
            arguments[plugin] = {_snake_case(key): value for key, value in args.items() if key not in IGNORED_ARGS}
    if ignored := [name for extender in extenders for name in extender.ignored_resources]:
        if not _is_enabled("NodeResourcesFit", config):
            raise PluginError("an extender has resources that are ignoredByScheduler, but NodeResourcesFit is disabled")
        # Like upstream's buildExtenders, this replaces the ignoredResources argument instead of adding to it.
        arguments.setdefault("NodeResourcesFit", {})["ignored_resources"] = ignored
    return arguments


def _snake_case(name: str) -> str:
    return re.sub("[A-Z]", lambda letter: f"_{letter[0].lower()}", name)


def _camel_case(name: str) -> str:
    return re.sub("_([a-z])", lambda letter: letter[1].upper(), name)


def _create_extenders(configs: Sequence[ExtenderConfig]) -> list[WeightedPlugin]:
    """Creates the plugins that call extenders. As in kube-scheduler, the ignorable ones are called last."""
    created: list[WeightedPlugin] = []
    chain: list[Any] = []
    for config in sorted(configs, key=lambda extender_config: extender_config.is_ignorable):
        from apiserver.scheduler.plugins.extender import Extender  # noqa: PLC0415 - aiohttp is slow to load

        try:
            extender = Extender(config, chain)
        except (OSError, ValueError) as cause:
            raise PluginError(f"extender {config.url}: {cause}") from cause
        if any(other.plugin.name == extender.name for other in created):
            extender.name += f" ({len(created) + 1})"
        chain.append(extender)
        created.append(WeightedPlugin(extender, config.weight))
    return created


class _Registry:
    """Creates each plugin of a profile once, even if the configuration lists it several times."""

    def __init__(self, config: ProfileConfig, defaults: Sequence[WeightedPlugin]) -> None:
        self._args = config.args
        self._created = {entry.plugin.name: entry for entry in defaults}
        self.plugins: dict[str, Any] = {name: entry.plugin for name, entry in self._created.items()}

    def find(self, reference: str, weight: int | None) -> tuple[str, int]:
        """Returns the name and weight of a built-in plugin, or of "package.module:Class". Raises PluginError."""
        if reference not in self._created:
            if ":" not in reference:
                raise PluginError(f"plugin {reference} is unknown; use package.module:Class for a third-party plugin")
            self._created[reference] = load_plugin(reference, self._args.get(reference))
        name, default = self.add(self._created[reference])
        return name, weight or default

    def resolve(self, reference: str) -> str:
        """Returns the name of the plugin created for "package.module:Class". Other references are returned unchanged."""
        return self._created[reference].plugin.name if reference in self._created else reference

    def add(self, given: Any) -> tuple[str, int]:
        """Returns the name and weight of an item of `SchedulerConfig.plugins`. Raises PluginError."""
        if isinstance(given, str):
            return self.find(*split_weight(given))
        plugin, weight = create_plugin(given)
        self.plugins[name_of(plugin)] = plugin
        return name_of(plugin), weight


def _merge(defaults: Sequence[tuple[str, int]], enabled: Sequence[tuple[str, int]]) -> list[tuple[str, int]]:
    """Replaces default plugins in place, and appends the other enabled ones. Upstream: mergePluginSet."""
    merged, replaceable = list(defaults), {name: index for index, (name, _) in enumerate(defaults)}
    for entry in enabled:
        if entry[0] in replaceable:
            merged[replaceable.pop(entry[0])] = entry
        else:
            merged.append(entry)
    return merged


def _check_names(config: ProfileConfig, registry: _Registry) -> None:
    """Raises PluginError if a profile disables or configures something that does not exist."""
    if mismatch := find_mismatch("disabled", config.disabled, Sequence[str]):
        raise TypeError(mismatch)
    for point, _ in config.disabled_at:
        if point not in POINTS.values():
            raise PluginError(f"extension point {point} is unknown; there are: {', '.join(POINTS.values())}")
    for name in (*config.disabled, *(name for _, name in config.disabled_at), *config.args):
        if name != "*" and registry.resolve(name) not in registry.plugins:
            raise PluginError(f"plugin {name} is unknown; there are: {', '.join(registry.plugins)}")
    for name, arguments in config.args.items():
        if arguments and name not in VALIDATORS and ":" not in name:
            raise PluginError(
                f"the args of {name} would be ignored; only these plugins take args: {', '.join(VALIDATORS)}, "
                'and those that are given as "package.module:Class"'
            )
        if arguments and name in VALIDATORS and not _is_enabled(name, config):
            raise PluginError(f"the args of {name} would be ignored, because the plugin is disabled")


def _check_binders(config: ProfileConfig, binders: list[str], plugins: dict[str, Any], added: list[str]) -> None:
    """Raises PluginError for a `bind` that is never called, because DefaultBinder comes first and skips no pod.

    An order that the profile has chosen stays valid, and so do the plugins of a configuration file, as in kube-scheduler.
    """
    if "DefaultBinder" not in binders or type(plugins["DefaultBinder"]) is not DefaultBinder:
        return
    is_ordered = any(entry[0] == "bind" for entry in (*config.enabled_at, *config.disabled_at))
    for name in binders[binders.index("DefaultBinder") + 1 :]:
        problem = (
            f"plugin {name} has a method 'bind', which is never called, because DefaultBinder binds every pod first"
        )
        if is_ordered or (config.allows_unknown_names and name not in added):
            log.warning("profile %s: %s", config.name, problem)
        else:
            raise PluginError(f"{problem}; disable DefaultBinder, or enable {name} at the extension point bind")


def _build_profile(
    config: ProfileConfig, scheduler_config: SchedulerConfig, defaults: Sequence[WeightedPlugin]
) -> SchedulingProfile:
    registry = _Registry(config, defaults)
    kept = [(plugin.name, weight) for plugin, weight in defaults if {plugin.name, "*"}.isdisjoint(config.disabled)]
    everywhere = _merge(kept, [registry.find(*entry) for entry in config.enabled])
    scheduler_added = [registry.add(plugin) for plugin in scheduler_config.plugins]
    everywhere = _merge(everywhere, scheduler_added)
    single = [(point, *registry.find(name, weight)) for point, name, weight in config.enabled_at]
    if not config.allows_unknown_names:
        _check_names(config, registry)
    plugins = {name: registry.plugins[name] for name in [*dict(everywhere), *(name for _, name, _ in single)]}
    points = {
        method: expand(
            method,
            plugins,
            [name for name, _ in everywhere],
            enabled=[name for point, name, _ in single if point == method],
            disabled=[registry.resolve(name) for point, name in config.disabled_at if point == method],
        )
        for method in [*POINTS.values(), *(point for point, _, _ in single)]
    }
    scored = [(name, weight) for point, name, weight in single if point == "score"]
    weights = score_weights([*scored, *(entry for entry in everywhere if implements(plugins[entry[0]], "score"))])
    # Extenders, and the stand-ins of plugins/missing_state.py, are used at all of their extension points, before the
    # other plugins.
    first = [*_create_extenders(scheduler_config.extenders), *map(WeightedPlugin, find_missing_states(points))]
    for name in WORK_WITHOUT_PRE_FILTER:
        if name in points["filter"] and name not in points["pre_filter"]:
            points["pre_filter"].append(name)
    weighted = [WeightedPlugin(plugin, weights.get(name, 1)) for name, plugin in plugins.items()]
    percentage = config.percentage_of_nodes_to_score
    if not 0 <= percentage <= 100:
        raise PluginError(f"percentage_of_nodes_to_score {percentage} is not between 0 and 100")
    _check_binders(config, points["bind"], plugins, [name for name, _ in scheduler_added])
    return SchedulingProfile(
        weighted, name=config.name, order=points, first=first, percentage_of_nodes_to_score=percentage
    )
