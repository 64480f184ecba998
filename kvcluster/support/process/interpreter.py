"""Builds the command line of every Python process that this project starts.

`python -m` and `python -c` put the working directory first on `sys.path`. A file there with the name of a module of the
standard library, such as `selectors` or `secrets`, would then run in place of that module, whoever has put it there.
tests/architecture/test_processes.py rejects any other way to start Python.
"""

from __future__ import annotations

import os
import sys

CODE_DIR = os.path.realpath(os.path.join(os.path.dirname(__file__), "..", "..", ".."))
"""The directory that contains the packages kvcluster and apiserver."""


def python_command(module: str, *arguments: str, is_isolated: bool = False, python: str | None = None) -> list[str]:
    """Returns the command that runs one of our modules. The process imports nothing from its working directory.

    Args:
        module: The module's full name, such as "kvcluster".
        *arguments: What the module finds in `sys.argv[1:]`.
        is_isolated: Ignore site-packages and the PYTHON* variables, so that the process starts quickly and stays small.
            The module may then use only the standard library and our packages. Its function `main` is called, and the
            result is the exit code.
        python: The interpreter; by default that of this process.
    """
    python = python or sys.executable
    if not is_isolated:
        return [python, "-P", "-m", module, *arguments]
    # A guard can get two SIGTERMs: from its parent, and from `exit_with_stdin`. During a normal exit, Python removes its
    # signal handlers, so the second signal would replace the exit code. `os._exit` leaves no time for that.
    script = f"import os, sys; sys.path.append({CODE_DIR!r}); from {module} import main; os._exit(main() or 0)"
    return [python, "-I", "-S", "-c", script, *arguments]
