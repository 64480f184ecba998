"""Writes the directory for KUBEBUILDER_ASSETS.

The directory is named after its contents, so calls with other options, or from other environments, never change it. Calls
with the same options write the same bytes, atomically.

The scripts print the help text themselves, because envtest asks each binary for it before every start. Otherwise they replace
themselves with Python, so that envtest's SIGTERM reaches the server.

Upstream: controller-runtime's tools/setup-envtest.
"""

from __future__ import annotations

import hashlib
import os
import shlex
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

from apiserver.client import find_kubectl
from apiserver.envtest import placeholder
from kvcluster.support.process.user_files import read_file

HASH_DIGITS = 12
"""48 bits, as in a short image ID. A collision among the few directories of one user is out of reach."""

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


def choose_directory(parent: Path | None, version: str, scripts: Mapping[str, str]) -> Path:
    """Returns the directory for the scripts of a Kubernetes version, below `parent` or in the user's cache."""
    digest = hashlib.sha256(os.fsencode("\0".join(scripts.values()))).hexdigest()[:HASH_DIGITS]
    return (parent or _default_parent()).absolute() / f"{version}-{digest}"


def _default_parent() -> Path:
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "kvcluster", "envtest")


def build_scripts(flags: Sequence[str], *, etcd_help: str, server_help: str) -> dict[str, str]:
    """Returns the text of each script by its name. `flags` are those of `apiserver serve`."""
    scripts = {
        "etcd": _build_server_script(etcd_help, "-S", placeholder.__file__),
        "kube-apiserver": _build_server_script(server_help, "-m", "apiserver", "serve", "--envtest", *flags),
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


def write_scripts(directory: Path, scripts: Mapping[str, str]) -> None:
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
