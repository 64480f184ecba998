"""Installs the test libraries of an extra into the environment whose Python runs it: `python tools/install_libraries.py test`.

Wheels for a new version of Python can take months. A library without one is left out and listed in MISSING, and
tests/plugins/missing_libraries.py skips the tests that need it. Nothing is compiled, because that can take an hour and then fail.

pip fails in the same way without a network. So CI, which sets STRICT_INSTALL=1, tolerates no gap.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tomllib
from collections.abc import Callable, Sequence
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
MISSING = Path(sys.prefix) / "missing-libraries.txt"
ESSENTIAL = {"hypothesis", "pytest", "pytest-asyncio", "pytest-timeout", "pytest-xdist"}
"""No test runs without these."""


def list_requirements(extra: str) -> list[str]:
    """Returns the requirements of an extra, with those of the extras that it includes."""
    requirements = []
    for requirement in tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"][extra]:
        included = re.fullmatch(r"kvcluster\[(\w+)\]", requirement)
        requirements += list_requirements(included[1]) if included else [requirement]
    return requirements


def install_available(requirements: Sequence[str], install: Callable[[Sequence[str]], bool]) -> list[str]:
    """Installs what can be installed, and returns the rest. pip installs all or nothing, so a failed list is halved."""
    if install(requirements):
        return []
    if len(requirements) == 1:
        return list(requirements)
    half = len(requirements) // 2
    return install_available(requirements[:half], install) + install_available(requirements[half:], install)


def install_wheels(requirements: Sequence[str]) -> bool:
    options = ["--quiet", "--disable-pip-version-check", "--only-binary", ":all:", "-c", ROOT / "constraints.txt"]
    # The clients of Kubernetes have thousands of generated modules. Python compiles those that a test imports.
    options.append("--no-compile")
    done = subprocess.run(
        [sys.executable, "-m", "pip", "install", *options, *requirements], capture_output=True, text=True
    )
    if done.returncode and len(requirements) == 1:
        print(done.stderr, end="", file=sys.stderr)
    return done.returncode == 0


def main(extra: str) -> None:
    missing = [re.split("[<=>]", line)[0] for line in install_available(list_requirements(extra), install_wheels)]
    if essential := ESSENTIAL.intersection(missing):
        sys.exit(f"The tests cannot run without {', '.join(sorted(essential))}.")
    if os.environ.get("STRICT_INSTALL") and missing:
        sys.exit(f"CI must not skip the tests that need {', '.join(missing)}.")
    MISSING.write_text("".join(f"{name}\n" for name in missing))
    if missing:
        print(
            f"Not installed: {', '.join(missing)}. The tests that need these will be skipped. Run `make clean` to try again."
        )


if __name__ == "__main__":
    main(sys.argv[1])
