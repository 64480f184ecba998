"""Where this user's state, caches and data are kept, also in a container that gives the user no home directory."""

from __future__ import annotations

import os
import tempfile
from pathlib import Path
from typing import Literal

from kvcluster.support.files.own_dir import temporary_home_name

_DEFAULTS = {"XDG_STATE_HOME": ".local/state", "XDG_CACHE_HOME": ".cache", "XDG_DATA_HOME": ".local/share"}
"""The paths below the home directory, from the XDG Base Directory Specification."""


def find_home() -> Path | None:
    """Returns the home directory, or None if HOME is not set and the UID has no name."""
    try:
        return Path.home()
    except RuntimeError:
        return None


def find_user_dir(variable: Literal["XDG_STATE_HOME", "XDG_CACHE_HOME", "XDG_DATA_HOME"]) -> Path:
    """Returns the directory `kvcluster` in the directory that an environment variable names, or in its default.

    Without a usable home directory, a temporary one takes its place, which is the same for each command of this UID.
    Nothing is created. Other users can guess the path, so check it with `checks_parents` (own_dir.py) before each use.
    """
    if chosen := os.environ.get(variable):
        return Path(chosen, "kvcluster")
    relative = Path(_DEFAULTS[variable], "kvcluster")
    home = find_home()
    # Container runtimes set HOME=/ for a UID without a name.
    if home is None or home == Path("/") or not _exists_or_can_be_created(home / relative):
        home = Path(tempfile.gettempdir(), temporary_home_name())
    return home / relative


def _exists_or_can_be_created(directory: Path) -> bool:
    if os.path.lexists(directory):
        return True
    for parent in directory.parents:
        if os.path.lexists(parent):
            return os.path.isdir(parent) and os.access(parent, os.W_OK | os.X_OK)
    return False
