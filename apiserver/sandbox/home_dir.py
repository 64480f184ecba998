"""Decides which hidden entries of the user's home directory a pod of `--runtime process` must not see.

Such entries hold credentials, as ~/.ssh and ~/.aws do. But they also hold the interpreters and packages that pods run, as
~/.pyenv does. So all of them are hidden, except for a list of tools, the directories on the PATH, and the working directory.

An entry that is created later has no name yet that could be hidden. So the directories that get such entries are *sealed*: a
pod sees only those of their entries that existed at its start.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

TOOL_PATHS = (
    # Packages and build caches.
    ".cache", ".local", ".cargo", ".gradle", ".m2", ".npm", "go", ".config/go",
    "Library/Caches", "Library/Python", "Library/Application Support/go",
    # Version managers, whose shims look for the interpreter here.
    ".asdf", ".tool-versions", ".config/mise", ".conda", ".nvm", ".pyenv", ".rbenv", ".rustup", ".sdkman", ".volta", "sdk",
)  # fmt: skip
"""The paths in a home directory that the user's programs need to run."""
TOKEN_PATHS = (
    ".cache/huggingface/token", ".cache/huggingface/stored_tokens", ".config/go/env",
    ".cargo/config", ".cargo/config.toml", ".cargo/credentials", ".cargo/credentials.toml",
    ".gradle/gradle.properties", ".gradle/init.gradle", ".gradle/init.d", ".m2/settings.xml", ".m2/settings-security.xml",
    ".local/share/keyrings", ".local/share/kwalletd", ".local/share/python_keyring", ".local/share/uv/credentials",
)  # fmt: skip
"""The settings and key stores inside TOOL_PATHS that can hold tokens."""
_ENVIRONMENT_MARKS = ("pyvenv.cfg", "conda-meta")
"""The entries by which a directory is a virtual environment of Python, or an environment of conda."""


class HomeView(NamedTuple):
    """What a pod must not see of the home directory. The paths have no symlinks.

    Attributes:
        hidden: The existing paths to hide.
        sealed: For each sealed directory, the names of its visible entries. It may not exist yet.
    """

    hidden: list[str]
    sealed: dict[str, list[str]]


def inspect_home(programs: Iterable[str] = (), paths: Iterable[str] = ()) -> HomeView:
    """Returns the view of HOME, and of the account's own home.

    Args:
        programs: Directories that stay visible like those on the PATH.
        paths: Further files and directories that stay visible.
    """
    import pwd  # noqa: PLC0415 - Unix only

    named = [os.environ.get("HOME", "")]
    with suppress(KeyError):
        named.append(pwd.getpwuid(os.geteuid()).pw_dir)
    needed = {*_list_needed_dirs(programs), *map(Path, paths)}
    homes = dict.fromkeys(_resolve(home) for home in named if os.path.isabs(home))
    listings: dict[Path, list[Path]] = {}
    hidden = dict.fromkeys(path for home in homes for path in _find_hidden(home, needed, listings))
    sealed = {
        str(directory): [entry.name for entry in entries if entry not in hidden]
        for directory, entries in listings.items()
        if directory != directory.parent  # some accounts have / as their home, which a pod builds anew anyway
    }
    return HomeView(list(map(str, hidden)), sealed)


def _list_needed_dirs(programs: Iterable[str]) -> list[Path]:
    """Returns the working directory, and the directories on the PATH with their environments of Python."""
    needed = []
    with suppress(FileNotFoundError):  # the user has deleted it
        needed.append(Path.cwd())
    for directory in map(Path, filter(os.path.isabs, [*os.get_exec_path(), *programs])):
        needed.append(directory)
        if any(os.path.exists(directory.parent / mark) for mark in _ENVIRONMENT_MARKS):
            # Its programs need the packages beside them, and the installation that the environment was made from.
            needed += [directory.parent, _resolve(directory / "python3").parent.parent]
    return needed


def _find_hidden(home: Path, needed: Collection[Path], listings: dict[Path, list[Path]]) -> Iterator[Path]:
    """Yields the paths to hide. `listings` gets the directories of which only some entries are visible, with all entries."""
    # A cluster that starts in the home directory, or above it, must not reveal all of it.
    wanted = [*map(str, needed), *(f"{home}/{name}" for name in TOOL_PATHS)]
    kept = {_resolve(path) for path in wanted if os.path.exists(path)}
    kept -= {home, *home.parents}
    leading_to_kept = _collect_parents(kept)
    # A symlink such as ~/.system may lead to a directory that is much more than a part of the home directory.
    outside = [_resolve(path) for path in needed if not _is_in(path, home)]
    public = {home, *_collect_parents([home, *(path for path in outside if not _is_in(path, home))])}

    entries = [entry for entry in _list_entries(home, listings) if entry.name.startswith(".")]
    visited = set()
    while entries:
        path = _resolve(entries.pop())
        if path in visited or path in kept or path in public:
            continue
        visited.add(path)
        if path in leading_to_kept:
            entries += _list_entries(path, listings)
        elif os.path.exists(path) if _is_in(path, home) else _is_own(path):
            yield path
    for token in (home / name for name in TOKEN_PATHS):
        if os.path.exists(token):
            yield _resolve(token)
        # A login may create the token later, and also the directories above it. The first that is missing is sealed empty.
        existing = next(filter(os.path.isdir, token.parents))
        if (directory := _resolve(existing)) in public:
            continue
        if existing == token.parent:
            _list_entries(directory, listings)
        elif directory not in listings and not kept.isdisjoint((directory, *directory.parents)):
            listings[directory / token.relative_to(existing).parts[0]] = []


def _is_in(path: Path, directory: Path) -> bool:
    """Like `Path.is_relative_to`, which is too slow for the start of every container."""
    return f"{path}/".startswith(str(directory).rstrip("/") + "/")


def _collect_parents(paths: Iterable[Path]) -> set[Path]:
    """Returns the directories above absolute paths."""
    parents: set[str] = set()
    for path in map(str, paths):
        while (path := os.path.dirname(path)) not in parents:  # noqa: PLW2901 - it climbs
            parents.add(path)
    return set(map(Path, parents))


def _resolve(path: str | Path) -> Path:
    return Path(os.path.realpath(path))  # unlike `Path.resolve`, it tolerates a loop of symlinks


def _list_entries(directory: Path, listings: dict[Path, list[Path]]) -> list[Path]:
    try:
        return listings.setdefault(directory, list(directory.iterdir()))
    except OSError:  # pods cannot list it either
        return []


def _is_own(path: Path) -> bool:
    """Whether the target of a symlink is a file or directory of this user, unlike /dev/null, /tmp or a package of Nix."""
    try:
        found = path.stat()
    except OSError:
        return False
    is_private_dir = stat.S_ISDIR(found.st_mode) and not found.st_mode & stat.S_ISVTX
    return found.st_uid == os.geteuid() and (stat.S_ISREG(found.st_mode) or is_private_dir)
