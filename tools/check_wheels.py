"""Checks that kvcluster installs without a compiler on every supported platform: `python tools/check_wheels.py`.

For each platform and each version of Python, uv resolves the dependencies from wheels alone. Nothing is installed or run.
`make dist` runs this check with the Python of an environment that has uv. docs/reference/platforms.md lists the same platforms.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tomllib
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
PYTHON_CLASSIFIER = "Programming Language :: Python :: 3."
OLDEST_MACOS = "15.0"
"""The pinned version of google-re2 has no wheel for macOS 14."""


@dataclass(frozen=True)
class Platform:
    """A platform on which the installation must need no compiler.

    Attributes:
        name: The value of uv's `--python-platform`.
        is_pinned: Whether the versions of constraints.txt, which `make up` installs, must have wheels. Otherwise any
            version that pyproject.toml allows is enough.
    """

    name: str
    is_pinned: bool = True


PLATFORMS = (
    # orjson has no wheel for an older glibc.
    Platform("x86_64-manylinux_2_39"),
    Platform("aarch64-manylinux_2_39"),
    Platform("aarch64-apple-darwin"),
    # The newest versions of bcrypt and cryptography have no wheels for Intel Macs.
    Platform("x86_64-apple-darwin", is_pinned=False),
    Platform("x86_64-pc-windows-msvc"),
)


def list_python_versions() -> list[str]:
    classifiers = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["classifiers"]
    return [line.split()[-1] for line in classifiers if line.startswith(PYTHON_CLASSIFIER)]


def resolve(platform: Platform, python: str) -> subprocess.CompletedProcess[str]:
    """Resolves the dependencies of the three uses: the fixtures, the store, and the load tester with its plots."""
    command = [sys.executable, "-m", "uv", "pip", "compile", "pyproject.toml", "--extra", "pytest", "--extra", "plots"]
    command += ["--quiet", "--only-binary", ":all:", "--python-platform", platform.name, "--python-version", python]
    command += ["--no-python-downloads"]  # otherwise uv fetches that version of Python, which it needs only for builds
    if platform.is_pinned:
        command += ["--constraints", "constraints.txt"]
    environment = {**os.environ, "MACOSX_DEPLOYMENT_TARGET": OLDEST_MACOS}
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True)


def main() -> None:
    failures = 0
    for python in list_python_versions():
        for platform in PLATFORMS:
            result = resolve(platform, python)
            if result.returncode != 0:
                failures += 1
                print(f"Python {python} on {platform.name}:\n{result.stderr}", file=sys.stderr)
    if failures:
        sys.exit(f"{failures} combinations of Python and platform cannot be installed from wheels alone.")
    print("All dependencies have wheels for every supported platform and version of Python.")


if __name__ == "__main__":
    main()
