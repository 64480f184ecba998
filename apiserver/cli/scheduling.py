"""`apiserver scheduler` and `apiserver scheduler simulate`. Upstream: cmd/kube-scheduler."""

from __future__ import annotations

import os
import sys
from contextlib import nullcontext
from pathlib import Path
from typing import Any

from apiserver.cli.clients import LostLeadershipError, read_server_features, run_client, run_with_leader_election
from apiserver.cli.options import SchedulerOptions
from apiserver.cli.running import fail
from apiserver.client import Client
from apiserver.cluster.control import SchedulerControl, serve_control
from apiserver.features import DEFAULT_VERSION, RELEASES, KubernetesVersion, find_features, using_features
from apiserver.objects.meta import load_config_file
from apiserver.scheduler import PluginError, Scheduler, SchedulerConfig, check_config, parse_config
from apiserver.scheduler.runtime.profile import PluginNotFoundError
from kvcluster.cli.running import UsageError
from kvcluster.support.files.user_files import read_file
lazy from apiserver.cli.simulate.command import run_simulation


def load_scheduler_config(options: SchedulerOptions, version: KubernetesVersion) -> SchedulerConfig:
    """Reads the configuration file, if any, and adds plugins from the command line. Raises UsageError.

    A plugin that is not installed is looked for in the working directory. Nothing else makes a command import from there.
    """
    try:
        try:
            return _load_config(options, version)
        except ValueError as error:
            if not _is_plugin_missing(error) or os.getcwd() in sys.path:
                raise
        sys.path.append(os.getcwd())  # last, so that a file such as secrets.py hides no module of the standard library
        return _load_config(options, version)
    except (ValueError, OSError) as cause:
        raise UsageError(str(cause)) from cause


def _is_plugin_missing(error: BaseException | None) -> bool:
    """Searches all causes, because each caller that adds its context, such as the profile's name, raises a new error."""
    while error is not None:
        if isinstance(error, PluginNotFoundError):
            return True
        error = error.__cause__
    return False


def _load_config(options: SchedulerOptions, version: KubernetesVersion) -> SchedulerConfig:
    config = SchedulerConfig()
    if options.file is not None:
        config = parse_config(_read_config_file(options.file), version=version)
    config = config._replace(plugins=options.plugins)
    check_config(config, version=version)
    return config


def _read_config_file(file: Path) -> Any:
    """Parses a configuration file. Raises OSError, or a ValueError that names the file."""
    try:
        return load_config_file(read_file(file))
    except ValueError as cause:
        raise ValueError(f"{file}: {cause}") from cause


def run_scheduler(
    kubeconfig: Path,
    options: SchedulerOptions,
    log_level: str,
    *,
    leader_elect: bool = False,
    feature_gates: str = "",
    control_socket: Path | None = None,
) -> int:
    async def start(client: Client) -> None:
        # Mistakes are reported without waiting for the server. The oldest version rejects the least, and the scheduler
        # validates the plugins' arguments again for the server's version.
        config = load_scheduler_config(options, min(RELEASES))
        features = await read_server_features(client, feature_gates)
        scheduler = Scheduler(client, config, version=features.version, feature_gates=features.overrides)
        control = SchedulerControl(scheduler.explain_decision)
        async with serve_control(control_socket, control) if control_socket else nullcontext():
            await run_with_leader_election(
                client, config.lease_name, leader_elect, scheduler.run, config.lease_namespace
            )

    return run_client(kubeconfig, log_level, "kube-scheduler/kvcluster", start, PluginError, LostLeadershipError)


def run_simulate(
    nodes: list[Path], pods: list[Path], options: SchedulerOptions, *, reschedule: bool, with_scores: bool
) -> int:
    try:
        loaded = load_scheduler_config(options, DEFAULT_VERSION)
        with using_features(find_features(DEFAULT_VERSION)):  # there is no server to ask; the manifests are decoded too
            return run_simulation(nodes, pods, loaded, reschedule=reschedule, with_scores=with_scores)
    except UsageError as cause:
        return fail(str(cause), 2)
