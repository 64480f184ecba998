"""Finds the host's Node.js for the linter and for the tests that need it. kvcluster itself needs no Node.js.

`python -m tools.host_node` prints nothing if Node.js is new enough. Otherwise it fails, and says what to install.
"""

from __future__ import annotations

import shutil
import subprocess
import sys

OLDEST_MAJOR = 26


class NoNodeError(Exception):
    """The PATH has no Node.js, or one that is too old."""


def find_node() -> str:
    """Returns the path of the first `node` on the PATH. Raises NoNodeError."""
    advice = f"install Node.js {OLDEST_MAJOR} or newer from nodejs.org"
    node = shutil.which("node")
    if node is None:
        raise NoNodeError(f"Node.js is not on the PATH: {advice}.")
    version = subprocess.run([node, "--version"], stdout=subprocess.PIPE, text=True).stdout.strip()  # such as v26.1.0
    major = version.removeprefix("v").partition(".")[0]
    if not major.isdecimal():
        raise NoNodeError(f"{node} does not report a version: {advice}.")
    if int(major) < OLDEST_MAJOR:
        raise NoNodeError(f"{node} is Node.js {version}, which is too old: {advice}.")
    return node


if __name__ == "__main__":
    try:
        find_node()
    except NoNodeError as error:
        sys.exit(str(error))
