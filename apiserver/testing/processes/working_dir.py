"""Chooses the working directory of a process of the rule `run`."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import PurePosixPath

_SHELLS = ("sh", "ash", "bash", "dash", "zsh")
_SCRIPT_WORD = re.compile(r"""[^\s;|&()<>`"']*\w[^\s;|&()<>`"']*""")
_APPLICATION = re.compile(r"([A-Za-z_]\w*)(\.\w+)*:[A-Za-z_]\w*")
"""How uvicorn and Gunicorn name a module and an object in it."""


def is_in_mount(path: str, mount_paths: Sequence[str]) -> bool:
    """Returns whether a path is absolute, and is a mount path or lies beneath one."""
    return any(PurePosixPath(os.path.normpath(path)).is_relative_to(mounted) for mounted in mount_paths)


def find_local_path(command: Sequence[str], env: Mapping[str, str]) -> str:
    """Returns a relative path that a command names and that exists in the test's directory, or "".

    A Python module counts as its file, and so does an entry of a search path in `env`, such as PYTHONPATH.
    """
    paths = (path for path in _list_possible_paths(command, env) if path and not os.path.isabs(path))
    return next(filter(os.path.lexists, paths), "")


def _list_possible_paths(command: Sequence[str], env: Mapping[str, str]) -> Iterator[str]:
    words = list(command)
    if os.path.basename(command[0]) in _SHELLS:
        words += [word for script in command[1:] for word in _SCRIPT_WORD.findall(script)]
    if "/" in command[0]:
        yield command[0]
    for before, word in zip(words, words[1:], strict=False):
        yield word.partition("=")[2] if word.startswith("-") else word
        if before == "-m" or _APPLICATION.fullmatch(word):
            package = re.split(r"[.:]", word)[0]
            yield from (package, f"{package}.py")
    for name, value in env.items():
        if name.endswith("PATH"):
            yield from value.split(os.pathsep)
