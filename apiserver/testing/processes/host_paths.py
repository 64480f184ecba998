"""Decides how the host's files appear in a container: which are shared, where it starts, and how it reaches its program.

A container sees the host's files through overlays (sandbox/rootfs.py), so what it writes is gone with it. There are exceptions:

    shared            mounted from the host: build caches, the temporary paths that the test names, and `shared=`
    covered           a volume is mounted over them. The program is then reached below HOST_ROOT
    below /tmp, /run  if the container has a directory of its own there, a copy of the program is mounted into that
"""

from __future__ import annotations

import os
import re
import shutil
import sys
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from apiserver.objects import api
from apiserver.sandbox.rootfs import HOST_ROOT, Volume
from apiserver.testing.processes.container import INTERPRETER
from apiserver.testing.processes.errors import ProgramError
from apiserver.testing.processes.program import Program

MOVED_DIR = "/.work"
"""Where a process finds its working directory if a volume covers that, and its command needs the files there."""
_PROJECT_MARKS = (".git", "pyproject.toml", "setup.py", "go.mod", "package.json", "Cargo.toml")
_SHELLS = ("sh", "ash", "bash", "dash", "zsh")
_RUNNERS = ("go", "dlv", "uv", "npm", "npx", "cargo", "kopf", "uvicorn", "gunicorn", "coverage")
"""The tools that take a program of the working directory as an argument, besides interpreters."""
_SCRIPT_WORD = re.compile(r"""[^\s;|&()<>`"']*\w[^\s;|&()<>`"']*""")
_APPLICATION = re.compile(r"([A-Za-z_]\w*)(\.\w+)*:[A-Za-z_]\w*")
"""How uvicorn and Gunicorn name a module and an object in it."""
_ABSOLUTE_PATH = re.compile(r"""(?<![\w./])/[^\s:,;'"]+""")
_SHEBANG = re.compile(rb"#!\s*(\S+)")


def is_beneath(path: str, directories: Iterable[str]) -> bool:
    """Returns whether a path is absolute, and is one of the directories or lies beneath one."""
    path = os.path.normpath(path) + "/"
    return any(path.startswith(os.path.normpath(directory).rstrip("/") + "/") for directory in directories)


def find_executable(program: Program, search_path: str) -> str | None:
    """Returns the absolute path at which a container finds the first word of the test's command; None if there is none."""
    name = program.words[0]
    if "/" in name:
        candidates = [os.path.join(program.cwd, name), name]
    else:
        candidates = [os.path.join(directory, name) for directory in search_path.split(os.pathsep)]
    for path in map(os.path.abspath, candidates):
        source = path
        for target in sorted(program.files):
            if is_beneath(path, [target]):
                source = program.files[target] + path.removeprefix(target)
        if shutil.which(source):
            return path
    return None


class HostPaths:
    """The host's paths in one container. Call `place` once, before the other methods.

    Args:
        program: What the test says.
        container: The container.
        volumes: Its volumes.

    Attributes:
        volumes: Those volumes, and the mounts that this class adds.
        directory: The working directory in the container.
        host_directory: The directory of the host that the test means by a relative path.
        local_path: The relative path because of which the container's `workingDir` does not apply; or "".
        programs: The host's directories that have the test's program.
    """

    def __init__(self, program: Program, container: api.Container, volumes: Sequence[Volume]) -> None:
        self._program = program
        self._container = container
        self._projects = _list_projects()
        self._own = {os.path.realpath(volume.target): volume for volume in volumes}
        self._temporary = os.path.realpath("/tmp")
        self._covering = [target for target in self._own if target not in (self._temporary, "/dev/shm")]
        self._replaced = ["/run", "/dev/shm", *([self._temporary] if self._temporary in self._own else [])]
        self.volumes = list(volumes)
        for target, source in program.files.items():
            if not is_beneath(os.path.realpath(target), self._covering):
                self._add(Volume(source, target, is_copy=True))
        self.host_directory = program.cwd if os.path.isdir(program.cwd) else os.getcwd()
        self.directory = self.local_path = ""
        self.programs: list[str] = []

    def _add(self, volume: Volume) -> None:
        """Adds a mount, unless its path has one."""
        target = os.path.realpath(volume.target)
        if all(os.path.realpath(other.target) != target for other in self.volumes):
            self.volumes.append(volume)

    def _is_mounted(self, path: str) -> bool:
        """Returns whether a path lies in a volume or in `files`."""
        return os.path.isabs(path) and is_beneath(
            os.path.realpath(path), [*self._own, *map(os.path.realpath, self._program.files)]
        )

    def is_covered(self, path: str) -> bool:
        """Returns whether the container lacks the host's file at an absolute path, because it has its own directory there."""
        path = os.path.join(os.path.realpath(os.path.dirname(path)), os.path.basename(path))
        if is_beneath(path, [volume.target for volume in self.volumes if volume.source == volume.target]):
            return is_beneath(path, self._covering)
        return is_beneath(path, [*self._covering, *self._replaced])

    def reach(self, path: str) -> str:
        """Returns where the container finds a file of the host."""
        if not os.path.isabs(path) or not self.is_covered(path):
            return path
        directory = os.path.realpath(os.path.dirname(path))
        return f"{HOST_ROOT}{os.path.join(directory, os.path.basename(path))}"

    def extend_search_path(self, search_path: str) -> str:
        """Returns a PATH in which each directory that a volume covers is followed by that of the host."""
        entries = []
        for entry in search_path.split(os.pathsep):
            entries.append(entry)
            if os.path.isabs(entry) and self.is_covered(entry) and os.path.isdir(entry):
                entries.append(self.reach(os.path.realpath(entry)))
        return os.pathsep.join(entries)

    def share(self, path: str) -> None:
        """Lets the container change an existing path of the host, unless a volume covers it."""
        path = os.path.realpath(path)
        if (
            not self.is_covered(path)
            and not is_beneath(path, self._list_shared())
            and not any(is_beneath(project, [path]) for project in self._projects)
        ):
            self._add(Volume(path, path))

    def is_kept(self, path: str) -> bool:
        """Returns whether a file that the container writes outlasts it."""
        return is_beneath(os.path.realpath(path), [*self._covering, *self._list_shared()])

    def _list_shared(self) -> list[str]:
        return [volume.target for volume in self.volumes if volume.source == volume.target and not volume.is_copy]

    def list_layered(self) -> list[str]:
        """Returns the host's directories in which the container must be able to write."""
        return [
            path
            for path in dict.fromkeys((os.getcwd(), self.directory))
            if not self._is_mounted(path) and path != MOVED_DIR
        ]

    def place(self, arguments: Sequence[str], search_path: str) -> list[str]:
        """Adds the mounts, chooses the working directory, and returns the command line for the container.

        Raises:
            ProgramError: The program or the working directory cannot be reached.
        """
        self._share_named_paths()
        arguments = list(arguments)
        words = self._program.words
        is_own = bool(words) and arguments[0] == words[0]
        self._copy_program(find_executable(self._program, search_path) if is_own else None)
        directory, is_of_host = self._choose_directory(arguments if is_own else ["", *words])
        if is_own:
            self._reach_program(arguments, search_path, is_of_host=is_of_host)
        if is_of_host and self.is_covered(directory):
            is_in_volume = is_beneath(os.path.realpath(directory), [*self._covering]) or directory in self._own
            if not is_in_volume or (is_own and _needs_directory(arguments, self._program.env, directory)):
                self._add(Volume(directory, MOVED_DIR, is_copy=True))
                directory = MOVED_DIR
        self.directory = directory
        return arguments

    def _share_named_paths(self) -> None:
        for path in self._program.shared:
            if os.path.realpath(path) not in self._own:
                self._add(Volume(os.path.realpath(path), os.path.realpath(path)))
        for path in _list_temporary_paths(self._program, self._projects):
            if is_beneath(path, self._covering) or is_beneath(path, self._list_shared()):
                continue
            self._add(Volume(path, path))
            for project in self._projects:
                if is_beneath(project, [path]):
                    self._add(Volume(project, project, is_copy=True))

    def _copy_program(self, executable: str | None) -> None:
        """Mounts what the test's command needs below a directory that the container has for itself, such as /tmp."""
        needed = list(self._program.path)
        if executable is not None and not self._is_in_files(executable):
            needed += [os.path.dirname(executable), os.path.dirname(os.path.realpath(executable))]
        self.programs = list(needed)
        for path in _ABSOLUTE_PATH.findall(" ".join([*self._program.words, *self._program.env.values()])):
            if os.path.exists(path) and not is_beneath(path, [os.path.expanduser("~")]):
                needed.append(
                    path if os.path.isdir(path) or os.path.dirname(path) in self._replaced else os.path.dirname(path)
                )
        needed = [_find_installation(os.path.realpath(path)) for path in needed]
        if is_beneath(os.path.realpath(sys.prefix), needed):
            needed += map(os.path.realpath, (sys.base_prefix, *self._projects))  # for editable installations
        for path in sorted(set(needed)):
            is_replaced = path not in self._replaced and is_beneath(path, self._replaced)
            is_plain = os.path.isdir(path) or os.path.isfile(path)
            if is_replaced and is_plain and self.is_covered(path) and not is_beneath(path, self._covering):
                self._add(Volume(path, path, is_copy=True))

    def _is_in_files(self, path: str) -> bool:
        return is_beneath(path, self._program.files)

    def _choose_directory(self, command: Sequence[str]) -> tuple[str, bool]:
        """Returns the working directory, and whether the test means the host's directory at that path."""
        program, declared = self._program, self._container.get("workingDir") or ""
        if declared and program.is_as_written:
            return os.path.join("/", declared), False
        if program.cwd:
            if not os.path.isdir(program.cwd) and not self._is_mounted(program.cwd):
                raise ProgramError(
                    f"cwd {program.cwd!r} of the rule run is neither a directory of the host, nor in `files` or in a volume "
                    f"that is mounted in the container {self._container['name']}"
                )
            return program.cwd, os.path.isdir(program.cwd) and not self._is_in_files(program.cwd)
        if self._is_mounted(declared):
            self.local_path = "" if self._is_in_files(declared) else find_local_path(command, program.env, os.getcwd())
            if not self.local_path:
                return declared, False
        return os.getcwd(), True

    def _reach_program(self, arguments: list[str], search_path: str, *, is_of_host: bool) -> None:
        """Replaces the executable and the script of an interpreter by paths that no volume covers."""
        executable = find_executable(self._program, search_path)
        if executable is None or self._is_in_files(executable):
            return  # the container may have it
        if self._program.is_as_written and self._is_in_volume(executable):
            return
        if "/" in arguments[0] or self.is_covered(executable):
            arguments[0] = self._reach_executable(executable)
        if not INTERPRETER.fullmatch(os.path.basename(executable)):
            return
        index = next((index for index, word in enumerate(arguments) if index and not word.startswith("-")), 0)
        if index and arguments[index] in self._program.words and (is_of_host or os.path.isabs(arguments[index])):
            script = os.path.join(self.host_directory, arguments[index])
            if os.path.isfile(script) and not self._is_in_volume(script):
                self.programs.append(os.path.dirname(script))
                if is_beneath(os.path.realpath(script), [*self._covering]) or os.path.isabs(arguments[index]):
                    arguments[index] = self.reach(script)

    def _is_in_volume(self, path: str) -> bool:
        """Returns whether one of the container's volumes has a file at this path."""
        return any(
            is_beneath(path, [target])
            and os.path.lexists(os.path.join(volume.source, volume.sub_path).rstrip("/") + path.removeprefix(target))
            for target, volume in self._own.items()
        )

    def _reach_executable(self, executable: str) -> str:
        """An executable is of no use if a volume covers the interpreter or the installation that it names by its path."""
        resolved, needed = os.path.realpath(executable), ""
        if resolved != executable and self.is_covered(resolved):
            if _find_installation(os.path.dirname(executable)) == os.path.dirname(executable):
                executable = resolved
            else:
                needed = resolved  # at that path, it would not find its virtual environment
        if os.access(resolved, os.R_OK):
            with open(resolved, "rb") as file:
                shebang = _SHEBANG.match(file.readline(4096))
            if shebang and self.is_covered(os.fsdecode(shebang[1])):
                needed = os.fsdecode(shebang[1])
        if needed:
            raise ProgramError(
                f"{executable} cannot run in the container {self._container['name']}, because a volume is mounted over "
                f"{needed}. Move that file, or mount the volume at another path."
            )
        return self.reach(executable)


def _find_installation(path: str) -> str:
    """Returns the virtual or conda environment whose programs are in a directory; otherwise that path itself."""
    parent = os.path.dirname(path)
    is_environment = any(os.path.exists(f"{parent}/{mark}") for mark in ("pyvenv.cfg", "conda-meta"))
    return parent if is_environment and os.path.basename(path) == "bin" else path


def _list_projects() -> list[str]:
    """Returns the directories that have the user's project, outer ones first."""
    # A test may change its directory, and pytest may be started outside the project.
    paths = [os.getcwd(), os.environ.get("PWD", "")]
    if pytest_run := sys.modules.get("kvcluster.testing.pytest_run"):  # an import would need pytest
        paths += pytest_run.project_dirs
    projects = {os.path.realpath(path) for path in paths if os.path.isabs(path) and os.path.isdir(path)}

    # Each of those may be a subdirectory of the project. That matters only where named paths are shared.
    temporary = _list_temporary_dirs()
    for parent in {str(parent) for project in projects for parent in Path(project).parents}:
        is_temporary = is_beneath(parent, temporary) and parent not in temporary
        if is_temporary and any(os.path.exists(f"{parent}/{mark}") for mark in _PROJECT_MARKS):
            projects.add(parent)
    return sorted(projects)


def _list_temporary_dirs() -> set[str]:
    return {os.path.realpath("/tmp"), os.path.realpath(tempfile.gettempdir())}


def _list_temporary_paths(program: Program, projects: Sequence[str]) -> list[str]:
    """Returns the existing paths below the temporary directory that the test names, outer ones first."""
    temporary = _list_temporary_dirs()
    protected = [*projects, os.path.realpath(os.path.expanduser("~"))]
    found = set()
    for named in program.list_named_paths():
        path = os.path.realpath(named)
        if not os.path.exists(path) or (named in program.new_paths and os.path.isfile(path)):
            path = os.path.dirname(path)
        # The innermost directory decides, because a project may be in the temporary directory, or contain it.
        around = [directory for directory in (*temporary, *protected) if is_beneath(path, [directory])]
        if max(around, key=len, default="") in temporary and path not in temporary and os.path.exists(path):
            found.add(path)
    return sorted(found)


def _needs_directory(command: Sequence[str], env: Mapping[str, str], directory: str) -> bool:
    """Returns whether a command starts a program that it names relative to a directory."""
    name, local_path = os.path.basename(command[0]), find_local_path(command, env, directory)
    if name in _SHELLS:
        return local_path.startswith("./")
    return bool(local_path) and (name in _RUNNERS or bool(INTERPRETER.fullmatch(name)))


def find_local_path(command: Sequence[str], env: Mapping[str, str], directory: str) -> str:
    """Returns a relative path that a command names and that exists in a directory, or "".

    A Python module counts as its file, and so does an entry of a search path in `env`, such as PYTHONPATH.
    """
    paths = (path for path in _list_possible_paths(command, env) if path and not os.path.isabs(path))
    return next((path for path in paths if os.path.lexists(os.path.join(directory, path))), "")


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
