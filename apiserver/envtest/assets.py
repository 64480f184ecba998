"""Writes the directory for KUBEBUILDER_ASSETS. `apiserver kind` writes its directory with the same functions.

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

PYTHON_SCRIPT = """\
#!/bin/sh
# Written by `apiserver`, a command of kvcluster.
{prologue}# Without cached bytecode, each start would take several times as long.
unset PYTHONDONTWRITEBYTECODE
export PYTHONPATH={python_path}
exec {command} "$@"
"""
HELP_PROLOGUE = """\
if [ "$1" = --help ]; then
    printf '%s\\n' {help}
    exit
fi
"""


def choose_directory(parent: Path, prefix: str, scripts: Mapping[str, str]) -> Path:
    """Returns the directory for the scripts below `parent`. Its name begins with `prefix`, such as a Kubernetes version."""
    digest = hashlib.sha256(os.fsencode("\0".join(scripts.values()))).hexdigest()[:HASH_DIGITS]
    return parent.absolute() / f"{prefix}-{digest}"


def default_parent(command: str) -> Path:
    """Returns the directory in the user's cache for the scripts of a command, such as "envtest"."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "kvcluster", command)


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
    return build_python_script(*arguments, prologue=HELP_PROLOGUE.format(help=shlex.quote(help_text)))


def build_python_script(*arguments: str, prologue: str = "") -> str:
    """Returns a script that runs the shell code `prologue`, and then this Python with these arguments and its own.

    -P keeps the working directory, such as that of a Go package, out of sys.path.
    """
    command = shlex.join([sys.executable, "-P", *arguments])
    python_path = [os.path.abspath(entry) for entry in os.environ.get("PYTHONPATH", "").split(":") if entry]
    return PYTHON_SCRIPT.format(prologue=prologue, python_path=shlex.quote(":".join(python_path)), command=command)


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
