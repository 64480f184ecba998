"""`apiserver envtest`: validates the flags, writes the directory for KUBEBUILDER_ASSETS, and prints its path."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from pathlib import Path

from apiserver.cli.running import fail
from apiserver.cli.script_directory import write_and_print
from apiserver.cli.serve import flags as serve_flags
from apiserver.config import ApiServerConfig, features_of
from apiserver.envtest.assets import build_scripts, choose_directory, default_parent
from kvcluster.cli import flags as etcd_flags
from kvcluster.support.errors import ConfigError
lazy from apiserver.controllers import choose_controllers
lazy from apiserver.server import ApiServer
lazy from kvcluster import AsyncCluster


def run_envtest(flags: Sequence[str], parent: Path | None) -> int:
    """Writes the scripts below `parent` and returns the exit code. `flags` are those of `apiserver serve`."""
    if os.name != "posix":
        return fail("envtest: the binaries are shell scripts, which need Linux or macOS; on Windows, use WSL", 1)
    try:
        options, _ = serve_flags.parse_flags(flags)
        version = _check_options(options)
    except (ConfigError, ValueError) as error:
        return fail(str(error), 2)
    scripts = build_scripts(
        flags,
        etcd_help=etcd_flags.help_text(shows_all=False),
        server_help=serve_flags.help_text(shows_all=False),
        is_insecure=options.server.access.is_exposed,
    )
    directory = choose_directory(parent or default_parent("envtest"), version, scripts)
    return write_and_print(directory, scripts)


def _check_options(options: serve_flags.ServeOptions) -> str:
    """Validates the flags now, because envtest hides the server's errors. Returns the Kubernetes version.

    Raises ConfigError or ValueError.
    """
    if options.shows_help or options.shows_all_help or options.shows_version:
        raise ConfigError(
            "-h and --version would make the API server exit at once; see --help and --kubernetes-version"
        )
    if options.components.controllers:
        choose_controllers(options.components.controllers)
    server = options.server
    if server.runtime_config or server.enabled_admission or server.disabled_admission:
        asyncio.run(_check_apis_and_plugins(server))
    return features_of(server).version  # this validates the feature gates


async def _check_apis_and_plugins(server: ApiServerConfig) -> None:
    """Assembles a server without starting it. Omits settings that may depend on flags that the test suite adds."""
    config = ApiServerConfig(
        version=server.version,
        feature_gates=server.feature_gates,
        runtime_config=server.runtime_config,
        enabled_admission=server.enabled_admission,
        disabled_admission=server.disabled_admission,
    )
    async with AsyncCluster() as store:
        ApiServer(config, store.client())
