"""The name and version of this build, for reports and for the flag --version of both commands."""

from __future__ import annotations

from kvcluster import __version__


def build_version() -> str:
    """Returns "kvcluster VERSION", followed by " compiled" in the compiled build (docs/reference/compiled-build.md)."""
    build = "" if __file__.endswith((".py", ".pyc")) else " compiled"  # setup.py compiles this module, too
    return f"kvcluster {__version__}{build}"
