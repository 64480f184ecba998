"""What the driver tells a member about its disk. The member does no I/O, so it cannot find that out by itself."""

from __future__ import annotations

from collections.abc import Callable

from kvcluster.errors import EtcdError

DefragmentDone = Callable[[EtcdError | OSError | None], object]


def _free_nothing(done: DefragmentDone) -> None:
    done(None)


class DiskStatus:
    """The driver sets these attributes, and the services read them. The defaults describe a member without a disk."""

    def __init__(self) -> None:
        self.has_space = True
        """If False, new client writes must be rejected."""
        self.write_problem = ""
        """The reason why the log cannot be written at present; "" if writing works."""
        self.defragment: Callable[[DefragmentDone], object] = _free_nothing
        """Frees the disk space of compacted data, and calls done(None) or done(error)."""
