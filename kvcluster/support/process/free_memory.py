"""Returns free memory to the operating system with glibc's malloc_trim.

glibc's allocator keeps freed memory that lies between blocks still in use. Without this module, a server that has
dropped a gigabyte of old versions would hold that gigabyte until it exits. Trimming blocks the process for 0.1 ms per
megabyte, so a shrinking store returns its memory in steps.

Python's own allocator, for blocks of up to 512 bytes, returns only 1 MB arenas that are entirely free. That is not
tunable.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import cache
from typing import Final

STEP_BYTES: Final = 16 << 20
"""A store returns memory each time it has shrunk by this much.

A trim walks the heap, so it must be rare. Up to this much stays with the process.
"""

# Parameters of mallopt(3).
_M_TRIM_THRESHOLD: Final = -1
_M_MMAP_THRESHOLD: Final = -3


@cache
def _find_allocator_function(name: str) -> Callable[..., int] | None:
    """Returns a function of glibc's allocator; None with another allocator, or on a Python that was built without ctypes."""
    if sys.platform != "linux":
        return None
    try:
        import ctypes  # noqa: PLC0415 - members start faster without it
    except ImportError:
        return None
    return getattr(ctypes.CDLL(None), name, None)


def return_free_memory() -> None:
    """Calls malloc_trim. Does nothing if the system's allocator is not glibc's: others return memory themselves."""
    trim = _find_allocator_function("malloc_trim")
    if trim is not None:
        trim(0)


def keep_free_memory() -> None:
    """Makes glibc keep STEP_BYTES of freed memory for the next allocations. It is a setting of the whole process.

    By default, glibc returns the buffers of large responses to the system, and the next responses fault their pages in again.
    """
    mallopt = _find_allocator_function("mallopt")
    if mallopt is not None:
        mallopt(_M_TRIM_THRESHOLD, STEP_BYTES)
        mallopt(_M_MMAP_THRESHOLD, STEP_BYTES // 2)  # the ratio that glibc keeps when it adjusts both by itself


class MemoryTrimmer:
    """Returns the memory that a shrinking store or backlog frees. Call `observe` often, with its size."""

    __slots__ = ("_largest_bytes",)

    def __init__(self) -> None:
        self._largest_bytes = 0

    def observe(self, size_bytes: int) -> None:
        if size_bytes > self._largest_bytes:
            self._largest_bytes = size_bytes
        elif self._largest_bytes - size_bytes >= STEP_BYTES:
            self._largest_bytes = size_bytes
            return_free_memory()
