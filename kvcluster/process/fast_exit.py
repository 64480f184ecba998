"""Exits a process quickly even if it has a large heap."""

from __future__ import annotations

import atexit
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def fast_exit() -> Iterator[None]:
    """Use it around a command's `main`. When the process exits, the system frees its memory as a whole.

    Python itself would free every object one by one, which takes 4 s after 147,000 events. Functions registered with atexit still
    run.
    """
    code = 1

    def leave() -> None:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code)

    atexit.register(leave)  # functions registered first run last
    try:
        yield
        code = 0
    except SystemExit as end:
        code = end.code if isinstance(end.code, int) else int(end.code is not None)
        raise
