"""Sets the command line that `ps` shows for this process. Linux only.

Overwriting the original arguments, as setproctitle does, would limit the length and destroy /proc/PID/environ. So this
module tells the kernel another address. That needs no privilege, but a kernel with CONFIG_CHECKPOINT_RESTORE.

Sources: PR_SET_MM_MAP in prctl(2), and /proc/PID/stat in proc(5).
"""

from __future__ import annotations

import ctypes
import os
import struct
from collections.abc import Sequence

from kvcluster.support.files.own_dir import read_own_file

PR_SET_NAME = 15
PR_SET_MM = 35
PR_SET_MM_MAP = 14
MEMORY_MAP = struct.Struct("11QPIi0Q")
"""struct prctl_mm_map: eleven addresses, the auxiliary vector with its size, and a descriptor of the executable."""
BRK_OFFSET = 5 * 8
"""The position of the heap's end in MEMORY_MAP."""

_titles: list[ctypes.Array[ctypes.c_char]] = []
"""The kernel reads this memory for as long as the process runs."""


def set_command_line(command: Sequence[str]) -> None:
    """Shows this process as if `command` had started it. No other thread may run. Raises OSError."""
    encoded = b"".join(os.fsencode(argument) + b"\0" for argument in command)
    title = ctypes.create_string_buffer(encoded)
    _titles.append(title)

    # The call sets all addresses of the process, so the others are repeated. The fields have the numbers of proc(5).
    stat = dict(enumerate(read_own_file("/proc/self/stat").rpartition(b") ")[2].split(), start=3))
    code = (int(stat[26]), int(stat[27]))
    data = (int(stat[45]), int(stat[46]))
    heap = (int(stat[47]), 0)
    stack = int(stat[28])
    arguments = (ctypes.addressof(title), ctypes.addressof(title) + len(encoded))
    environment = (int(stat[50]), int(stat[51]))
    unchanged = (0, 0, -1)  # the auxiliary vector and the executable
    packed = MEMORY_MAP.pack(*code, *data, *heap, stack, *arguments, *environment, *unchanged)
    memory_map = ctypes.create_string_buffer(packed)

    libc = ctypes.CDLL(None, use_errno=True)
    libc.sbrk.argtypes = [ctypes.c_ssize_t]
    libc.sbrk.restype = ctypes.c_void_p
    libc.prctl.argtypes = [ctypes.c_int, *[ctypes.c_ulong] * 4]
    name = ctypes.create_string_buffer(os.fsencode(os.path.basename(command[0])))
    libc.prctl(PR_SET_NAME, ctypes.addressof(name), 0, 0, 0)

    # Any allocation can move the end of the heap, so that address is read last, and checked afterward.
    heap_end = libc.sbrk(0)
    struct.pack_into("Q", memory_map, BRK_OFFSET, heap_end)
    if libc.prctl(PR_SET_MM, PR_SET_MM_MAP, ctypes.addressof(memory_map), MEMORY_MAP.size, 0) != 0:
        raise OSError(ctypes.get_errno(), "the kernel does not let a process change its command line")
    if libc.sbrk(0) != heap_end:
        raise OSError("the heap changed its size during the call")
