"""Exits a process quickly even if it has a large heap."""

from __future__ import annotations

import atexit
import io
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager

INTERRUPTED = 130
"""The shell's exit code for Ctrl-C (SIGINT)."""


@contextmanager
def fast_exit() -> Iterator[None]:
    """Skips Python's object teardown at exit, so that the system frees the memory as a whole. Wrap `main` in it.

    Python itself would free every object one by one, which takes 4 s after 147,000 events. Functions registered with
    atexit still run. Ctrl-C, for example during the imports, exits with INTERRUPTED and without a traceback.
    A standard stream that the parent has closed is opened on /dev/null, so that the exit does not fail.
    A character that the encoding of stdout lacks is printed as an escape sequence, as Python does on stderr.
    """
    _open_closed_streams()
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout.encoding != "utf-8":
        sys.stdout.reconfigure(errors="backslashreplace")
    code = 1

    def exit_now() -> None:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code)

    atexit.register(exit_now)  # functions registered first run last
    try:
        yield
        code = 0
    except KeyboardInterrupt:
        code = INTERRUPTED
        sys.exit(code)
    except SystemExit as error:
        code = error.code if isinstance(error.code, int) else int(error.code is not None)
        raise


def _open_closed_streams() -> None:
    # Otherwise the event loop would get one of the descriptors 0 to 2, and libuv asserts that it never closes one of them.
    # A new descriptor has the lowest free number, so each stream gets its own number in this order.
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            descriptor = os.open(os.devnull, os.O_RDWR)
            os.set_inheritable(descriptor, True)
            setattr(sys, name, os.fdopen(descriptor, mode, encoding="utf-8"))
