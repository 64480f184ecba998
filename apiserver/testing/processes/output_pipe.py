"""The pipe through which the output of a process reaches its file.

With the file itself as its output, a process would truncate that file by `echo text > /dev/stderr`. A thread empties the pipe, so
the process never blocks while the cluster is busy.
"""

from __future__ import annotations

import os
import selectors
import threading
from collections.abc import Callable
from pathlib import Path
from weakref import WeakValueDictionary

READ_BYTES = 1024 * 1024
"""The largest capacity that a process can give a pipe by default, so one read takes all that was written before it."""
END_S = 1.0
"""How long `close` waits for the last writer. Only outside Linux can a descendant outlive its guard, and keep the pipe."""

_open: dict[Path, OutputPipe] = {}
listeners: WeakValueDictionary[Path, Callable[[], object]] = WeakValueDictionary()
"""Each is called, in any thread, when its file has grown. Its owner must keep a reference to it."""


class OutputPipe:
    """Appends to a file what is written to the descriptor `writer`. Close that descriptor when the process has started."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._file = path.open("ab")
        self._lock = threading.Lock()
        self._reader, self.writer = os.pipe()
        os.set_blocking(self._reader, False)
        if os.uname().sysname == "Linux":
            os.fchmod(self.writer, 0o622)  # so that a process can open /dev/stdout after it has changed its user
        _open[path] = self
        self._thread = threading.Thread(target=self._follow, daemon=True, name="output of a process")
        self._thread.start()

    def copy(self) -> bool:
        """Appends what has been written by now. Returns False once the last writer has closed the pipe."""
        with self._lock:
            if self._file.closed:
                return False
            try:
                data = os.read(self._reader, READ_BYTES)
            except BlockingIOError:
                return True
            self._file.write(data)
            self._file.flush()
            if data and (listener := listeners.get(self._path)) is not None:
                listener()
            return bool(data)

    def _follow(self) -> None:
        try:
            with selectors.PollSelector() as selector:  # unlike epoll, it needs no descriptor
                selector.register(self._reader, selectors.EVENT_READ)
                while self.copy():
                    selector.select()
        finally:
            with self._lock:
                os.close(self._reader)
                self._file.close()

    def close(self) -> None:
        """Appends the rest. Call it when the process is gone. This method is idempotent."""
        self._thread.join(END_S)
        if _open.get(self._path) is self:
            del _open[self._path]


def catch_up(path: Path) -> None:
    """Makes a file contain all that its process has written by now."""
    if (pipe := _open.get(path)) is not None:
        pipe.copy()
