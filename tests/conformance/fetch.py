"""Downloads the conformance suites into `.conformance/NAME/`.

Each gets an environment (`venv/` or `node_modules/`) and its tests (`source/`). A suite is downloaded again only after
its entry in suites.py has changed. `install` creates such environments for tools without a suite.
"""

from __future__ import annotations

import fcntl
import hashlib
import shutil
import subprocess
import sys
import tarfile
from collections.abc import Sequence
from pathlib import Path

from tests.conformance.suites import Suite

ROOT = Path(__file__).resolve().parents[2]
CACHE = ROOT / ".conformance"
SMOKE = Path(__file__).parent / "smoke"


class NotFetched(Exception):
    """The client cannot be installed on this host: no wheel for this Python, no npm, or no network."""


def dir_of(suite: Suite) -> Path:
    return CACHE / suite.key


def python_of(suite: Suite) -> Path:
    return dir_of(suite) / "venv" / "bin" / "python"


def work_dir(suite: Suite) -> Path:
    """The directory in which the suite runs."""
    return dir_of(suite) / "source" if suite.source == "sdist" else SMOKE


def pytest_settings(suite: Suite) -> list[str]:
    """Flags that keep pytest from using the settings of this repository. Suites with settings of their own need none."""
    own = work_dir(suite) / "pyproject.toml"
    if suite.source == "sdist" and own.exists() and "[tool.pytest" in own.read_text():
        return []
    empty = dir_of(suite) / "pytest.ini"
    empty.write_text("[pytest]\n")
    directory = str(work_dir(suite))
    return ["-c", str(empty), "--rootdir", directory, "--confcutdir", directory]


def is_fetched(suite: Suite) -> bool:
    stamp = dir_of(suite) / "stamp"
    return stamp.exists() and stamp.read_text() == _fingerprint(suite)


def fetch(suite: Suite) -> None:
    """Downloads a suite unless that was done before. Raises NotFetched."""
    if is_fetched(suite):
        return
    directory = dir_of(suite)
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    if suite.source == "npm":
        package = suite.requirement.replace("==", "@")
        _run(["npm", "install", "--silent", "--no-audit", "--no-fund", "--prefix", str(directory), package])
    else:
        pip = _make_environment(directory, [suite.requirement, *suite.needs, "pytest-timeout<3"])
        if suite.source == "sdist":
            _run([*pip, "download", "--no-binary", ":all:", "--no-deps", "--dest", str(directory), suite.requirement])
            unpack_sdist(directory)
    (directory / "stamp").write_text(_fingerprint(suite))


def install(name: str, requirements: Sequence[str], constraints: Path, python: str = sys.executable) -> Path:
    """Installs packages from PyPI, unless that was done before. Returns their bin directory. Raises NotFetched.

    `constraints` is a file that pins all packages, including transitive dependencies.
    `python` is the command of another Python, for packages that have no build for ours.
    """
    directory, entry = CACHE / name, repr((requirements, constraints.read_text(), python, sys.version_info[:2]))
    directory.mkdir(parents=True, exist_ok=True)
    with (directory / "stamp").open("a+") as stamp:
        fcntl.flock(stamp, fcntl.LOCK_EX)  # other test processes may need the same packages
        stamp.seek(0)
        if stamp.read() != entry:
            stamp.truncate(0)
            shutil.rmtree(directory / "venv", ignore_errors=True)
            _make_environment(directory, ["--constraint", str(constraints), *requirements], python)
            stamp.write(entry)
    return directory / "venv" / "bin"


def _make_environment(directory: Path, arguments: Sequence[str], python: str = sys.executable) -> list[str]:
    """Makes `venv/` with the packages that the arguments of `pip install` name. Returns the command that runs its pip."""
    _run([python, "-m", "venv", str(directory / "venv")])
    pip = [str(directory / "venv" / "bin" / "python"), "-m", "pip", "--quiet", "--disable-pip-version-check"]
    _run([*pip, "install", *arguments])
    return pip


def unpack_sdist(directory: Path) -> None:
    """Extracts the only sdist in a directory into its subdirectory `source/`."""
    (archive,) = directory.glob("*.tar.gz")
    with tarfile.open(archive) as tar:
        tar.extractall(directory / "unpacked")
    (top,) = (directory / "unpacked").iterdir()
    top.rename(directory / "source")


def _run(command: list[str]) -> None:
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    except FileNotFoundError as error:
        raise NotFetched(f"{command[0]} is not installed") from error
    if done.returncode:
        raise NotFetched(
            (done.stderr.strip() or done.stdout.strip() or f"exit code {done.returncode}").splitlines()[-1]
        )


def _fingerprint(suite: Suite) -> str:
    entry = repr((suite.requirement, suite.needs, suite.source, sys.version_info[:2]))
    return hashlib.sha256(entry.encode()).hexdigest()
