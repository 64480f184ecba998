"""Builds the command that runs our code in a new Python process, such as the init process of a node."""

import sys
from pathlib import Path

CODE_DIR = str(Path(__file__).resolve().parents[2])
"""The directory that contains the packages apiserver and kvcluster."""


def python_command(script: str, python: str = sys.executable) -> list[str]:
    """Returns the command that runs a line of Python. The line can use `os` and `sys`, and import our packages.

    The process ignores the PYTHON* variables (-I) and site-packages (-S), so it starts quickly and stays small.
    """
    return [python, "-I", "-S", "-c", f"import os, sys; sys.path.append({CODE_DIR!r}); {script}"]
