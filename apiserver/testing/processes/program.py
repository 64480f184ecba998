"""What a test says about the program that takes the place of a container."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from apiserver.nodes.pods import MAX_EXPANSION, SizeLimit, expand_words
from apiserver.objects import api
from apiserver.testing.processes.container import fill_arguments
from apiserver.testing.processes.errors import ProgramError

type AnyPath = str | os.PathLike[str]

INVENTED_ID = 999
"""The UID and GID for a name that the host lacks. The official images of PostgreSQL and Redis give it to their users."""
MAX_ID = 2**31 - 1


class ImageUser(NamedTuple):
    """The USER of an image. `name` is "" if it was given by its number."""

    user: int
    group: int
    name: str = ""


class Program(NamedTuple):
    """A command of the test's own, or what stands for the image of a container that runs as written. See `Pods.run`.

    Attributes:
        command: The test's own command; None for the container's.
        cwd: An absolute path, or "".
        path: Absolute directories.
        files: The absolute path on the host for each path in the container.
        shared: Absolute paths.
        inherits_all: Whether the process inherits the variables of this one, and not only those of toolchains.
        has_port_placeholder: Whether each `{port}` becomes a free port.
        new_paths: The named paths that did not exist yet at `note_new_paths`.
    """

    command: Sequence[str] | None
    env: Mapping[str, str] = frozendict()
    entrypoint: Sequence[str] = ()
    cmd: Sequence[str] = ()
    cwd: str = ""
    path: Sequence[str] = ()
    files: Mapping[str, str] = frozendict()
    user: ImageUser | None = None
    shared: Sequence[str] = ()
    inherits_all: bool = False
    has_port_placeholder: bool = False
    new_paths: Sequence[str] = ()

    @property
    def is_as_written(self) -> bool:
        return self.command is None

    @property
    def words(self) -> Sequence[str]:
        """The words of a command line that come from the test."""
        return [*self.entrypoint, *self.cmd] if self.command is None else self.command

    def list_named_paths(self) -> list[str]:
        """Returns the absolute paths among the words, the values of flags and of `env`, and `cwd`."""
        flag_values = [word.partition("=")[2] for word in self.words if word.startswith("-")]
        texts = (*self.words, *flag_values, *self.env.values(), self.cwd)
        return [text for text in texts if os.path.isabs(text) and "\0" not in text]

    def note_new_paths(self) -> Program:
        """Returns the program with `new_paths`, so that a later process can replace a file that the first has created."""
        return self._replace(new_paths=[path for path in self.list_named_paths() if not os.path.exists(path)])

    def build_arguments(self, container: api.Container, variables: Mapping[str, str]) -> list[str]:
        """Returns the command line for a container with these variables. Raises ProgramError or RuntimeFailure."""
        if self.command is not None:
            return fill_arguments(container, self.command, variables)
        limit = SizeLimit(MAX_EXPANSION)
        command = expand_words(container.get("command") or (), variables, limit)
        arguments = expand_words(container.get("args") or (), variables, limit)
        if command:
            return [*command, *arguments]
        if words := [*self.entrypoint, *(arguments or self.cmd)]:
            return words
        raise ProgramError(
            f"the container {container['name']} has no command, and the rule run cannot know that of its image "
            f'{container.get("image", "")}. Name it, as in `run(entrypoint=["redis-server"])`.'
        )


def read_words(name: str, words: Sequence[AnyPath]) -> list[str]:
    """Returns an argument that is a list of words or paths. Raises TypeError."""
    if not isinstance(words, list | tuple):
        raise TypeError(f"{name} {words!r}: expected a list, such as [{words!r}]")
    return [os.fspath(word) for word in words]


def read_host_paths(name: str, paths: Sequence[AnyPath]) -> list[str]:
    """Returns an argument that is a list of the host's files, as absolute paths. Raises TypeError or ValueError."""
    for path in read_words(name, paths):
        if not os.path.exists(path):
            raise ValueError(f"{name} {path!r}: there is no such file or directory")
    return [os.path.abspath(path) for path in paths]


def read_files(files: Mapping[str, AnyPath]) -> dict[str, str]:
    """Returns the argument `files` with absolute paths. Raises ValueError."""
    located = {}
    for target, source in files.items():
        target = os.path.normpath(target)
        if not os.path.isabs(target) or not target.strip("/"):
            raise ValueError(
                f'files {target!r}: a path in the container must be absolute and not "/", as in {{"/app": "src"}}'
            )
        [located[target]] = read_host_paths("files", [source])
    return located


def read_user(user: str | int) -> ImageUser:
    """Reads a user as a Dockerfile has it: a name or a number, and after a colon a group. Raises ValueError."""
    import grp  # noqa: PLC0415 - Unix only
    import pwd  # noqa: PLC0415 - Unix only

    name, has_group, group = str(user).partition(":")
    for part in (name, group) if has_group else (name,):
        is_name = part.replace("-", "_").replace(".", "_").isidentifier() and part[0] != "-"
        if not (is_name or (part.isascii() and part.isdigit() and int(part) <= MAX_ID)):
            raise ValueError(f'user {user!r}: expected a name or a number, and optionally a group, as in "1001:1001"')
    found = ImageUser(int(name), 0) if name.isdigit() else ImageUser(INVENTED_ID, INVENTED_ID, name)
    if not name.isdigit():
        with suppress(KeyError):
            found = ImageUser(pwd.getpwnam(name).pw_uid, pwd.getpwnam(name).pw_gid, name)
    if group.isdigit():
        return found._replace(group=int(group))
    if group:
        with suppress(KeyError):
            return found._replace(group=grp.getgrnam(group).gr_gid)
        return found._replace(group=INVENTED_ID)
    return found
