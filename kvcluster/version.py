"""The name and version of this build, for reports, for the flag --version of both commands, and for Status."""

from __future__ import annotations

from kvcluster import __version__

STATUS_FIELD = 1000
"""The number of the field of StatusResponse in which a member sends `build_version()`. etcd's clients ignore it."""


def build_version() -> str:
    """Returns "kvcluster VERSION", followed by " compiled" in the compiled build (docs/fast.md)."""
    build = "" if __file__.endswith(".py") else " compiled"  # setup.py compiles this module, too
    return f"kvcluster {__version__}{build}"
