"""What the host's toolchains need in a container: their variables, their caches, and the data of coverage.py."""

from __future__ import annotations

import json
import os
import re
import shutil
import sys
import sysconfig
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import cache
from importlib.util import cache_from_source
from pathlib import Path
from urllib.parse import unquote, urlsplit

from kvcluster.support.files.user_files import read_file

INHERITED = re.compile(
    r"PATH|LANG|LANGUAGE|LC_\w+|LD_LIBRARY_PATH|XDG_CACHE_HOME"
    r"|GO(ROOT|PATH|CACHE|MODCACHE|FLAGS|TOOLCHAIN|WORK|EXPERIMENT|PRIVATE)|CGO_\w+|CC|CXX"
    r"|PYTHON(PATH|HOME|USERBASE|PYCACHEPREFIX|DONTWRITEBYTECODE)|VIRTUAL_ENV|CONDA_PREFIX|PYENV_(ROOT|VERSION)"
    r"|UV_(CACHE_DIR|PROJECT_ENVIRONMENT|PYTHON|PYTHON_INSTALL_DIR|NO_SYNC|FROZEN|OFFLINE)"
    r"|NVM_DIR|NODE_(PATH|OPTIONS)|VOLTA_HOME|JAVA_HOME|CARGO_(HOME|TARGET_DIR)|RUSTUP_(HOME|TOOLCHAIN)"
    r"|ASDF_(DIR|DATA_DIR)|MISE_DATA_DIR"
    r"|COVERAGE_(FILE|RCFILE|CORE|PROCESS_START|PROCESS_CONFIG)|COV_CORE_\w+|GOCOVERDIR|NODE_V8_COVERAGE"
    r"|PYTHONBREAKPOINT|DEBUGPY_\w+|PYDEVD_\w+|VSCODE_INSPECTOR_OPTIONS"
)
"""The whole names of the variables that a container inherits from a test. docs/reference/process.md lists them."""
_CACHE_VARIABLES = (
    *("GOCACHE", "GOMODCACHE", "UV_CACHE_DIR", "CARGO_TARGET_DIR", "PYTHONPYCACHEPREFIX"),
    *("GOCOVERDIR", "NODE_V8_COVERAGE"),
)
"""The variables that name a directory which the container shares with the host."""
_CACHES = {"go-build": "go", "uv": "uv", "pip": "", "ccache": "", "sccache": "", "deno": ""}
"""The build caches in ~/.cache. One that is missing is created if this tool is installed, or each process would fill its own."""
_HOME_CACHES = (".cargo/registry", ".cargo/git", ".gradle/caches", ".m2/repository", ".npm/_cacache")
_COVERAGE_FILES = ("COV_CORE_DATAFILE", "COVERAGE_FILE")
_UNCOMPILED_SHARE = 0.1
"""If more of the installed packages than this lack bytecode, as after `uv sync`, the processes share a cache for it."""


def select_variables() -> dict[str, str]:
    """Returns the variables of this process that are INHERITED, and the settings of `go env -w` with such a name."""
    variables = {**_read_saved_go_settings(), **{name: value for name, value in os.environ.items() if value}}
    return {name: value for name, value in variables.items() if INHERITED.fullmatch(name)}


def _read_saved_go_settings() -> dict[str, str]:
    """A container does not see that file, because GOPROXY may have a password."""
    try:
        settings = read_file(Path(os.environ.get("GOENV") or os.path.expanduser("~/.config/go/env")))
    except OSError:
        return {}
    return dict(re.findall(r"^(\w+)=(.*)", os.fsdecode(settings), re.MULTILINE))


def build_go_variables(variables: Mapping[str, str], directory: str) -> dict[str, str]:
    """Returns the variables with which `go run` keeps its temporary files in `directory`, although /tmp is read-only.

    An image would already contain the program. cgo ignores GOTMPDIR, so Go's tools get a TMPDIR that the program does not.
    """
    flags = f"""'-toolexec=env "TMPDIR={directory}"' {variables.get("GOFLAGS", "")}"""
    return {"GOTMPDIR": directory, "GOFLAGS": flags.rstrip()}


def _find_cache_home(variables: Mapping[str, str]) -> str:
    return variables.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")


def build_cache_variables(variables: Mapping[str, str], *, has_other_home: bool) -> dict[str, str]:
    """Returns the variables that lead toolchains to the host's caches, unless `variables` has them."""
    home, cache_home = os.path.expanduser("~"), _find_cache_home(variables)
    added = {}
    if has_other_home:
        places = {
            "GOCACHE": f"{cache_home}/go-build",
            "UV_CACHE_DIR": f"{cache_home}/uv",
            "GOPATH": f"{home}/go",
            "CARGO_HOME": f"{home}/.cargo",
            "RUSTUP_HOME": f"{home}/.rustup",
            "PYTHONUSERBASE": f"{home}/.local",
        }
        added = {name: path for name, path in places.items() if os.path.isdir(path)}
    if (
        "PYTHONDONTWRITEBYTECODE" not in variables
        and _lacks_bytecode()
        and _make_cache(f"{cache_home}/kvcluster-bytecode")
    ):
        added["PYTHONPYCACHEPREFIX"] = f"{cache_home}/kvcluster-bytecode"
    return {name: value for name, value in added.items() if name not in variables}


@cache
def _lacks_bytecode() -> bool:
    """Returns whether Python would compile the test's packages anew in each container, whose __pycache__ is gone with it."""
    packages = list(Path(sysconfig.get_path("purelib")).glob("*/__init__.py"))
    uncompiled = [path for path in packages if not os.path.exists(cache_from_source(path))]
    return len(uncompiled) > _UNCOMPILED_SHARE * len(packages)


def _make_cache(path: str) -> bool:
    with suppress(OSError):  # the home directory may be missing or read-only
        if os.path.isdir(os.path.expanduser("~")):
            os.makedirs(path, exist_ok=True)
    return os.path.isdir(path)


def prepare_caches(variables: Mapping[str, str], is_covered: Callable[[str], bool]) -> list[str]:
    """Returns the directories of the host in which toolchains with these variables keep what they have built or measured.

    It creates those that are missing, except where the container has a volume, as `is_covered` says.
    """
    cache_home = _find_cache_home(variables)
    named = [variables[name] for name in _CACHE_VARIABLES if os.path.isabs(variables.get(name, ""))]
    for path in named:
        if not is_covered(path):
            _make_cache(path)
    for name, tool in _CACHES.items():
        path = f"{cache_home}/{name}"
        if tool and not os.path.isdir(path) and not is_covered(path) and shutil.which(tool, path=variables.get("PATH")):
            _make_cache(path)
    go_path = variables.get("GOPATH", "").partition(os.pathsep)[0] or os.path.expanduser("~/go")
    paths = [*named, f"{go_path}/pkg", *(f"{cache_home}/{name}" for name in _CACHES)]
    return [
        path for path in (*paths, *(os.path.expanduser(f"~/{name}") for name in _HOME_CACHES)) if os.path.isdir(path)
    ]


def list_installations(variables: Mapping[str, str]) -> Iterator[str]:
    """Yields the paths that toolchains need to read, so that they stay visible even in a hidden entry of the home directory."""
    yield from (
        sys.prefix,
        sys.base_prefix,
        *filter(os.path.isabs, sys.path),
        *_list_editable_projects(),
    )
    for name, value in variables.items():
        if INHERITED.fullmatch(name):
            yield from filter(os.path.isabs, value.split(os.pathsep))


@cache
def _list_editable_projects() -> list[str]:
    """Returns the source directories of editable installations. Source of the format: PEP 610."""
    projects = []
    for path in Path(sysconfig.get_path("purelib")).glob("*.dist-info/direct_url.json"):
        with suppress(OSError, ValueError, LookupError):
            origin = json.loads(read_file(path))
            if origin["dir_info"]["editable"]:
                projects.append(unquote(urlsplit(origin["url"]).path))
    return projects


class CoverageData:
    """Lets coverage.py write to a directory of the container's own, and moves its files to where it would have written them.

    Their usual place is the project's directory, which a container cannot change.

    Args:
        variables: The variables that the test gives the process.
        working_dir: The host's directory for a relative path.
        directory: A new directory of the host, for the files in the meantime.

    Attributes:
        data_file: The path on the host. Parallel runs add a suffix to it.
    """

    def __init__(self, variables: Mapping[str, str], working_dir: str, directory: Path) -> None:
        self._names = [name for name in _COVERAGE_FILES if name in variables] or ["COVERAGE_FILE"]
        self.data_file = Path(working_dir, variables.get(self._names[0]) or _find_measured_file())
        self._directory = directory

    def build_variables(self, mount_path: str) -> dict[str, str]:
        """Returns the variables for a container that has the directory at this path."""
        return dict.fromkeys(self._names, f"{mount_path}/{self.data_file.name}")

    def provide_earlier_data(self) -> None:
        """Copies the data file into the directory, for `coverage run --append`."""
        with suppress(FileNotFoundError):
            shutil.copy(self.data_file, self._directory)

    def collect(self) -> None:
        """Moves the data files to the host. Call it when the container has exited."""
        for entry in os.scandir(self._directory):
            if entry.name.startswith(self.data_file.name) and entry.is_file(follow_symlinks=False):
                with suppress(OSError):  # without a container, the process could not have written there either
                    shutil.move(entry.path, self.data_file.with_name(entry.name))


def _find_measured_file() -> str:
    """Returns the data file of the measurement that is running in this process, or else the default of coverage.py."""
    module = sys.modules.get("coverage")
    current = None if module is None else module.Coverage.current()
    return ".coverage" if current is None else os.path.abspath(current.get_option("run:data_file"))
