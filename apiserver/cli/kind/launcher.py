"""Starts the process of a cluster before its order is known.

Imports are most of the time of `kind create cluster`. This module imports little, so the command can use it first, and
both processes then load their modules at the same time.
"""

from __future__ import annotations

from kvcluster.support.process.child import Child
from kvcluster.support.process.interpreter import python_command


class Launcher:
    """Provides processes of server.py that wait for their order. Such a process exits if this one dies."""

    def __init__(self) -> None:
        self._prepared: Child | None = None

    def prepare(self) -> None:
        """Starts the process that `take` will return."""
        self._prepared = self.take()

    def take(self) -> Child:
        """Returns the prepared process, or a new one. The caller must stop it."""
        prepared, self._prepared = self._prepared, None
        if prepared is not None:
            return prepared
        return Child(python_command("apiserver.cli.kind.server"), pipes_stdout=True)

    def close(self) -> None:
        """Kills a process that was not taken, for example because the command line was invalid."""
        if self._prepared is not None:
            child = self.take()
            child.kill()
            child.join()
