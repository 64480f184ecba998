"""The scheduler's configuration. config_file.py parses the file, and profile_builder.py builds the profiles.

Every fake cluster imports this module, so it imports no plugin.

Upstream: pkg/scheduler/apis/config.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from apiserver.scheduler.config.extender_config import ExtenderConfig
from kvcluster.support.configuration.settings import repr_non_defaults

if TYPE_CHECKING:
    from apiserver.scheduler.extension_points import Plugin
    from apiserver.scheduler.runtime.profile import WeightedPlugin


class ProfileConfig(NamedTuple):
    """The plugins of one scheduling profile. Pods select a profile with `spec.schedulerName`.

    Attributes:
        name: The scheduler name.
        enabled: Additional plugins, as (name, weight). A weight of None keeps the plugin's default.
        disabled: The names of default plugins to disable, or "*" for all. A profile needs PrioritySort and DefaultBinder,
            or replacements for them.
        args: The arguments of plugins: those of kube-scheduler by the name of a built-in plugin, and keyword arguments by the
            "package.module:Class" of a third-party one.
        disabled_at: Plugins to disable at individual extension points, as (extension point, plugin name or "*").
        enabled_at: Plugins to enable at individual extension points, as (extension point, plugin name, weight). An extension
            point is the name of a method, such as "pre_filter".
        percentage_of_nodes_to_score: Filtering stops when this percentage of all nodes is feasible, but not before 100 nodes
            are, as with kube-scheduler's `percentageOfNodesToScore`. With 0, all nodes are filtered and scored.
        allows_unknown_names: Whether `disabled`, `disabled_at` and `args` may name plugins that do not exist. The profiles
            of a configuration file may, as in kube-scheduler.

    Example:

        profile = ProfileConfig(name="batch-scheduler", disabled=("PodTopologySpread",))
    """

    name: str = "default-scheduler"
    enabled: tuple[tuple[str, int | None], ...] = ()
    disabled: tuple[str, ...] = ()
    args: Mapping[str, dict[str, Any]] = frozendict()
    disabled_at: tuple[tuple[str, str], ...] = ()
    enabled_at: tuple[tuple[str, str, int], ...] = ()
    percentage_of_nodes_to_score: int = 0
    allows_unknown_names: bool = False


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
            requeued. The time at a breakpoint does not count.
        lease_name: The Lease that `apiserver scheduler --leader-elect` holds (`leaderElection.resourceName`).
        lease_namespace: The namespace of that Lease (`leaderElection.resourceNamespace`).

    Example:

        config = SchedulerConfig(profiles=(ProfileConfig(disabled=("ImageLocality",)),), plugins=["TaintToleration=1"])
        check_config(config)
    """

    profiles: tuple[ProfileConfig, ...] = (ProfileConfig(),)
    # kube-scheduler's podInitialBackoffSeconds, podMaxBackoffSeconds and --pod-max-in-unschedulable-pods-duration.
    initial_backoff_s: float = 1.0
    max_backoff_s: float = 10.0
    max_unschedulable_s: float = 300.0
    seed: int = 0
    plugins: Sequence[Plugin | type[Plugin] | WeightedPlugin | str] = ()
    extenders: tuple[ExtenderConfig, ...] = ()
    # Enough concurrent writes to share the store's commits. At the limit, scheduling waits.
    max_bindings: int = 64
    # Far above the time of a working plugin, even on a busy host. No other pod is scheduled meanwhile.
    plugin_limit_s: float = 5.0
    lease_name: str = "kube-scheduler"
    lease_namespace: str = "kube-system"

    def __repr__(self) -> str:
        return repr_non_defaults(self)
