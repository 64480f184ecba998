"""`apiserver envtest`: writes the directory for KUBEBUILDER_ASSETS, and prints its path.

The directory is named after its contents, so calls with other options, or from other environments, never change it. Calls
with the same options write the same bytes, atomically.

The scripts print the help text themselves, because envtest asks each binary for it before every start. Otherwise they replace
themselves with Python, so that envtest's SIGTERM reaches the server.

Upstream: controller-runtime's tools/setup-envtest.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import shlex
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

from apiserver.cli import serve_flags
from apiserver.cli.envtest import placeholder
from apiserver.cli.running import fail
from apiserver.client import find_kubectl
from apiserver.config import ApiServerConfig, features_of
from kvcluster.cli import flags as etcd_flags
from kvcluster.errors import ConfigError
from kvcluster.process.user_files import read_file
from kvcluster.terminal import echo

HASH_DIGITS = 12

SERVER_SCRIPT = """\
#!/bin/sh
# Written by `apiserver envtest`.
if [ "$1" = --help ]; then
    printf '%s\\n' {help}
    exit
fi
# Without cached bytecode, each start would take several times as long.
unset PYTHONDONTWRITEBYTECODE
export PYTHONPATH={python_path}
exec {command} "$@"
"""


def run_envtest(flags: Sequence[str], parent: Path | None) -> int:
    """Writes the scripts below `parent` and returns the exit code. `flags` are those of `apiserver serve`."""
    if os.name != "posix":
        return fail("envtest: the binaries are shell scripts, which need Linux or macOS; on Windows, use WSL", 1)
    try:
        version = _check_flags(flags)
    except (ConfigError, ValueError) as error:
        return fail(str(error), 2)
    scripts = _build_scripts(flags)
    digest = hashlib.sha256(os.fsencode("\0".join(scripts.values()))).hexdigest()[:HASH_DIGITS]
    directory = (parent or _default_parent()).absolute() / f"{version}-{digest}"
    try:
        _write_scripts(directory, scripts)
    except OSError as error:
        return fail(f"cannot write to {directory}: {error.strerror}; choose another directory with --bin-dir", 1)
    echo(str(directory))
    return 0


def _check_flags(flags: Sequence[str]) -> str:
    """Validates the flags now, because envtest hides the server's errors. Returns the Kubernetes version.

    Raises ConfigError or ValueError.
    """
    options, _ = serve_flags.parse_flags(flags)
    if options.shows_help or options.shows_version:
        raise ConfigError(
            "-h and --version would make the API server exit at once; see --help and --kubernetes-version"
        )
    if options.components.controllers:
        from apiserver.controllers import choose_controllers  # noqa: PLC0415 - it loads all controllers

        choose_controllers(options.components.controllers)
    server = options.server
    if server.runtime_config or server.enabled_admission or server.disabled_admission:
        asyncio.run(_check_apis_and_plugins(server))
    return features_of(server).version  # this validates the feature gates


async def _check_apis_and_plugins(server: ApiServerConfig) -> None:
    """Assembles a server without starting it. Omits settings that may depend on flags that the test suite adds."""
    from apiserver.server import ApiServer  # noqa: PLC0415 - most calls do not need the server
    from kvcluster import AsyncCluster  # noqa: PLC0415 - nor the store

    config = ApiServerConfig(
        version=server.version,
        feature_gates=server.feature_gates,
        runtime_config=server.runtime_config,
        enabled_admission=server.enabled_admission,
        disabled_admission=server.disabled_admission,
    )
    async with AsyncCluster() as store:
        ApiServer(config, store.client())


def _default_parent() -> Path:
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "kvcluster", "envtest")


def _build_scripts(flags: Sequence[str]) -> dict[str, str]:
    """Returns the text of each script by its name."""
    scripts = {
        "etcd": _build_server_script(etcd_flags.help_text(), "-S", placeholder.__file__),
        "kube-apiserver": _build_server_script(
            serve_flags.help_text(), "-m", "apiserver", "serve", "--envtest", *flags
        ),
    }
    if kubectl := find_kubectl():
        scripts["kubectl"] = f'#!/bin/sh\nexec {shlex.quote(os.path.abspath(kubectl))} "$@"\n'
    return scripts


def _build_server_script(help_text: str, *arguments: str) -> str:
    """Returns a script that runs Python with these arguments. -P keeps the directory of the Go package out of sys.path."""
    command = shlex.join([sys.executable, "-P", *arguments])
    python_path = [os.path.abspath(entry) for entry in os.environ.get("PYTHONPATH", "").split(":") if entry]
    return SERVER_SCRIPT.format(
        help=shlex.quote(help_text), python_path=shlex.quote(":".join(python_path)), command=command
    )


def _write_scripts(directory: Path, scripts: Mapping[str, str]) -> None:
    """Writes the scripts that are missing or damaged. Raises OSError."""
    directory.mkdir(parents=True, exist_ok=True)
    for name, text in scripts.items():
        path, content = directory / name, os.fsencode(text)
        if os.access(path, os.X_OK) and read_file(path) == content:
            continue
        with tempfile.TemporaryDirectory(prefix=".", dir=directory.parent) as scratch:
            draft = Path(scratch, name)
            draft.write_bytes(content)
            draft.chmod(0o755)
            draft.replace(path)
