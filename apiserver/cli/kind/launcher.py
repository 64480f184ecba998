"""Starts the process of a cluster before its order is known.

Imports are most of the time of `kind create cluster`. This module imports little, so the command can use it first, and
both processes then load their modules at the same time.
"""

from __future__ import annotations

import subprocess
import sys


class Launcher:
    """Provides processes of server.py that wait for their order. Such a process exits if this one dies."""

    def __init__(self) -> None:
        self._prepared: subprocess.Popen[str] | None = None

    def prepare(self) -> None:
        """Starts the process that `take` will return."""
        self._prepared = self.take()

    def take(self) -> subprocess.Popen[str]:
        """Returns the prepared process, or a new one. The caller must stop it."""
        prepared, self._prepared = self._prepared, None
        if prepared is not None:
            return prepared
        command = [sys.executable, "-P", "-m", "apiserver.cli.kind.server"]
        stderr = subprocess.DEVNULL if sys.stderr is None else None  # the server needs one, to replace it with its log
        return subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=stderr, start_new_session=True, text=True
        )

    def close(self) -> None:
        """Kills a process that was not taken, for example because the command line was invalid."""
        if self._prepared is not None:
            with self.take() as process:
                process.kill()
