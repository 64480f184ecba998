"""Keeps child processes from the user's own clusters, for the block of `KubeCluster.env`.

A child inherits the block's variables, unless it gets an environment that was copied before the block, or a small one with
only HOME and PATH. So the functions that start a process are wrapped. connection_guard.py installs the wrappers.

    the child's KUBECONFIG, or else its HOME, leads to such a cluster     it gets the block's variables
    it has neither variable                                               it keeps its exact environment
    its command line names a kubeconfig of such a cluster                 RuntimeError
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import wraps
from itertools import pairwise
from pathlib import Path
from typing import Any

from apiserver.testing.client_env.own_clusters import IN_CLUSTER_SERVER, active, is_forbidden, parse_urls
from kvcluster.support.kubeconfig import KubeconfigError, extract_context, list_servers

FLAGS = ("--kubeconfig", "-kubeconfig")
"""Go's package `flag`, which controller-runtime uses, also takes one dash."""
PREFIXES = ("--kubeconfig=", "-kubeconfig=", "KUBECONFIG=")
POPEN_PARAMETERS = (
    "bufsize",
    "executable",
    "stdin",
    "stdout",
    "stderr",
    "preexec_fn",
    "close_fds",
    "shell",
    "cwd",
    "env",
)
"""The positional parameters of `subprocess.Popen` after `args`, as far as they matter here."""
_VARIABLE = re.compile(r"\$(\w+)|\$\{(\w+)\}")


def guard_popen(original: Callable[..., None]) -> Callable[..., None]:
    """Wraps `subprocess.Popen.__init__`, which asyncio and `os.popen` use too."""

    @wraps(original)
    def start(self: object, args: Any, *arguments: Any, **options: Any) -> None:
        if not isinstance(args, str | bytes | os.PathLike | Sequence):
            args = list(args)  # an iterator can be read only once
        given = dict(zip(POPEN_PARAMETERS, arguments, strict=False)) | options
        environment = _redirect(args, given.get("env"), given.get("cwd"))
        if environment is not None and len(arguments) >= len(POPEN_PARAMETERS):
            arguments = (*arguments[: len(POPEN_PARAMETERS) - 1], environment, *arguments[len(POPEN_PARAMETERS) :])
        elif environment is not None:
            options["env"] = environment
        original(self, args, *arguments, **options)

    return start


def guard_exec(original: Callable[..., object]) -> Callable[..., object]:
    """Wraps `os.posix_spawn`, `os.posix_spawnp` or `os.execve`. pexpect and `os.spawnve` use the last one."""

    @wraps(original)
    def start(path: Any, argv: Any, env: Any, **options: Any) -> object:
        return original(path, argv, _redirect(argv, env, None) or env, **options)

    return start


def guard_system(original: Callable[..., int]) -> Callable[..., int]:
    """Wraps `os.system`. It takes no environment, so its shell sets the variables."""

    @wraps(original)
    def system(command: Any) -> int:
        environment = _redirect(command, None, None)
        if environment is None or os.name != "posix":
            return original(command)
        lines = [f"unset {name}" for name in os.environ if name not in environment]
        lines += [
            f"export {name}={shlex.quote(value)}"
            for name, value in environment.items()
            if os.environ.get(name) != value
        ]
        return original("\n".join([*lines, os.fsdecode(command)]))

    return system


def _redirect(command: Any, given: Mapping[Any, Any] | None, cwd: Any) -> dict[str, str] | None:
    """Returns the environment that a child must get in place of `given`, or None. Raises RuntimeError for its command line."""
    blocks = list(active)
    if not blocks:
        return None
    try:
        words = [
            os.fsdecode(word) for word in ([command] if isinstance(command, str | bytes | os.PathLike) else command)
        ]
        environment = {
            os.fsdecode(name): os.fsdecode(value) for name, value in (os.environ if given is None else given).items()
        }
        directory = os.fsdecode(cwd or "")
    except TypeError, AttributeError:  # the wrapped function reports the wrong argument
        return None

    for value in _find_named_kubeconfigs(words):
        if _leads_to_own_cluster(_expand(value, environment), directory):
            raise RuntimeError(
                f"kube.env() blocked a command with the kubeconfig {value}, which has another cluster than the one "
                "under test. Pass kube.kubeconfig_path, or give the test the marker own_clusters"
            )

    kubeconfig, home = environment.get("KUBECONFIG"), environment.get("HOME") or environment.get("USERPROFILE")
    if not kubeconfig and not home:
        return None
    is_overridden = any(environment.get(name) == value for block in blocks for name, value in block.overrides.items())
    if not is_overridden and not _leads_to_own_cluster(kubeconfig or f"{home}/.kube/config", directory):
        return None
    merged = {**environment, **blocks[-1].variables}
    return {name: value for name, value in merged.items() if value is not None}


def _find_named_kubeconfigs(words: Sequence[str]) -> Iterator[str]:
    """Yields the kubeconfigs on a command line. Each word may also be a script, as after `sh -c`."""
    commands = [words]
    for word in words:
        if "kubeconfig" in word.lower():
            lexer = shlex.shlex(word, posix=True, punctuation_chars=True)
            lexer.whitespace_split = True
            with suppress(ValueError):  # it has an open quote, so it is no script
                commands.append(list(lexer))
    for command in commands:
        yield from (value for flag, value in pairwise(command) if flag in FLAGS)
        yield from (word.partition("=")[2] for word in command if word.startswith(PREFIXES))


def _expand(value: str, environment: Mapping[str, str]) -> str:
    """Replaces `~` and variables, as the child's shell would."""
    if value.startswith("~/") and "HOME" in environment:
        value = environment["HOME"] + value[1:]
    return _VARIABLE.sub(lambda match: environment.get(match[1] or match[2], ""), os.path.expanduser(value))


def _leads_to_own_cluster(kubeconfig: str, directory: str) -> bool:
    """Returns whether a value of KUBECONFIG has one of the user's files, or selects one of the user's clusters as a copy does."""
    files = [Path(directory, path) for path in kubeconfig.split(os.pathsep) if path and "\0" not in path]
    with_own_cluster = [file for file in files if _has_own_cluster(list_servers(file))]
    if not with_own_cluster:
        return False
    own_files = {os.path.realpath(path) for block in list(active) for path in block.kubeconfigs}
    if any(os.path.realpath(file) in own_files for file in with_own_cluster):
        return True
    # A test may have merged the user's contexts with that of its own cluster, and selected the latter.
    try:
        selected = extract_context([file for file in files if file.exists()])["clusters"][0]["cluster"]
    except KubeconfigError:
        return True
    return _has_own_cluster([str(selected.get("server", ""))])


def _has_own_cluster(urls: Sequence[str]) -> bool:
    # The kubeconfig of an operator under test may name the in-cluster server, which its own pod provides.
    return any(is_forbidden(address) for address in parse_urls(urls) - {IN_CLUSTER_SERVER})
