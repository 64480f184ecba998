"""Recognizes the files that outlast a cluster in its state directory, where the user may have files of the same names.

While a cluster has a record, each log has a lock file beside it. `down` removes those, and keeps the logs of the store and the
name of its data directory. Such a file is ours only if it has both the mode and the content that we give it.
"""

from __future__ import annotations

import os
import re
import stat
from pathlib import Path

from kvcluster.support.files.own_dir import open_without_link
from kvcluster.support.process.daemon import LOCK_SUFFIX

MEMBER_LOGS = ("m[0-9].log", "m[0-9][0-9].log", "m[0-9][0-9][0-9].log")
API_SERVER_LOG = "apiserver.log"
LOGS = (*MEMBER_LOGS, "proxy.log", API_SERVER_LOG)
"""Patterns of the logs that clusters write."""
HEAD_BYTES = 4096
"""How much of a file is read to recognize it. That is also the longest path."""
_STORE_OUTPUT = re.compile(rb"\A\Z|\Aserving on |kvcluster[.:/]")
"""Nothing, a member's first line, or our name in a log record, an error message or a traceback."""


def is_own_log(path: Path) -> bool:
    return path.with_suffix(LOCK_SUFFIX).exists() or is_store_log(path)


def is_store_log(path: Path) -> bool:
    """Returns whether a log is recognized without its lock file. Only such a log may outlast its cluster."""
    head = None if path.name == API_SERVER_LOG else _read_private_head(path)
    return head is not None and _STORE_OUTPUT.search(head) is not None


def is_foreign_log(path: Path) -> bool:
    return os.path.lexists(path) and not is_own_log(path)


def read_path_file(path: Path) -> str | None:
    """Returns the absolute path that we have written into a file; None if the file is missing or is not ours."""
    head = _read_private_head(path)
    return os.fsdecode(head) if head and head.startswith(b"/") and not head.endswith(b"\n") else None


def _read_private_head(path: Path) -> bytes | None:
    """Returns the start of a regular file that only its owner can read; otherwise None."""
    try:
        mode = path.lstat().st_mode
        if not stat.S_ISREG(mode) or mode & (stat.S_IRGRP | stat.S_IROTH):
            return None
        with open(path, "rb", opener=open_without_link) as file:
            return file.read(HEAD_BYTES)
    except OSError:
        return None
