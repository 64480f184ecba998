"""Isolates keyrings, rlimits and priorities with seccomp.

Each workload gets its own session keyring. Without namespaces, a workload sees all processes of its user. Its
supervisor then allows or denies each system call that targets a process:

    workload  prlimit(PID, …)  ─▶  kernel waits  ─▶  supervisor: is PID the workload's own?  ─▶  EPERM, or the call runs

Landlock denies calls that inspect another process, such as ptrace. Sources: seccomp(2), seccomp_unotify(2).
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import struct
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from apiserver.sandbox import kernel

BpfInstruction = tuple[int, int, int, int]
"""A BPF instruction: opcode, jump if true, jump if false, and operand."""


class SyscallTable(NamedTuple):
    """The system call numbers of one architecture.

    Attributes:
        architecture: The AUDIT_ARCH_… value from linux/audit.h.
        seccomp: The call that installs a filter.
        keys: add_key, request_key and keyctl.
        limits: Calls whose first argument is a PID.
        groups: Calls that take an ID type first, and then the ID.
        owners: The index of the argument with a file's new owner, by call number. The next argument is the new group.
    """

    architecture: int
    seccomp: int
    keys: Sequence[int]
    limits: Sequence[int]
    groups: Mapping[int, int]
    owners: Mapping[int, int]


_GENERIC = (277, (217, 218, 219), (261, 118, 119, 122, 274), {140: 0, 30: 1}, {54: 2, 55: 1})
"""The generic system call numbers, in the order of SyscallTable's fields.

`limits` are prlimit64, sched_setparam, sched_setscheduler, sched_setaffinity and sched_setattr. `groups` are
setpriority and ioprio_set, each with its ID type for a process; the next two values mean a process group and a user.
`owners` are fchownat and fchown, and on x86 also chown and lchown.
"""
_TABLES = {
    "x86_64": SyscallTable(
        0xC000003E, 317, (248, 249, 250), (302, 142, 144, 203, 314), {141: 0, 251: 1}, {260: 2, 93: 1, 92: 1, 94: 1}
    ),
    "aarch64": SyscallTable(0xC00000B7, *_GENERIC),
    "riscv64": SyscallTable(0xC00000F3, *_GENERIC),
}
BPF_LOAD = 0x20
BPF_JEQ = 0x15
_BPF_JGT = 0x25
BPF_RET = 0x06
RET_ALLOW = 0x7FFF0000
_RET_USER_NOTIF = 0x7FC00000
_RET_EPERM = 0x00050000 | errno.EPERM
_RET_ENOSYS = 0x00050000 | errno.ENOSYS
_MAX_NUMBER = 0x3FFFFFFF
"""The largest native system call number. Larger ones belong to the x32 ABI."""
_SET_MODE_FILTER, _NEW_LISTENER = 1, 8
_IOCTL_NOTIF_RECV = 0xC0502100
_IOCTL_NOTIF_SEND = 0xC0182101
_REQUEST_BYTES = 80
_NOTIF_FLAG_CONTINUE = 1
_JOIN_SESSION_KEYRING = 1


def join_new_keyring() -> None:
    """Gives this process a new session keyring, without the keys of the session in which the cluster was started.

    If the user has too many keyrings, this process and its children cannot use the kernel's keys at all. Raises OSError.
    """
    table = find_syscall_table()
    try:
        kernel.call(table.keys[-1], _JOIN_SESSION_KEYRING, None)
    except OSError as error:
        if error.errno == errno.ENOSYS:  # The kernel has no keyrings.
            return
        _install_rules([(BPF_JEQ, number, _RET_EPERM) for number in table.keys], table, 0)


def install_notify_filter() -> int:
    """Installs a filter that sends the rlimit and priority calls of this process tree to `handle_notifications`.

    The filter also blocks the kernel's keyrings, which all processes of a user share. Returns the listener descriptor
    for `handle_notifications`. Raises OSError.
    """
    table = find_syscall_table()
    notified = [(BPF_JEQ, number, _RET_USER_NOTIF) for number in (*table.limits, *table.groups)]
    return _install_rules([*((BPF_JEQ, number, _RET_EPERM) for number in table.keys), *notified], table, _NEW_LISTENER)


def find_syscall_table() -> SyscallTable:
    name = os.uname().machine
    if name not in _TABLES:
        raise OSError(errno.ENOSYS, f"on {name}, pods cannot be isolated from other processes")
    return _TABLES[name]


def _install_rules(rules: Sequence[tuple[int, int, int]], table: SyscallTable, flags: int) -> int:
    """Installs a filter from `rules` of the form (comparison, system call number, action)."""
    instructions = [
        (BPF_LOAD, 0, 0, 4),  # the architecture
        (BPF_JEQ, 1, 0, table.architecture),
        (BPF_RET, 0, 0, _RET_ENOSYS),
        (BPF_LOAD, 0, 0, 0),  # the system call number
    ]
    for comparison, number, action in ((_BPF_JGT, _MAX_NUMBER, _RET_ENOSYS), *rules):
        instructions += (comparison, 0, 1, number), (BPF_RET, 0, 0, action)
    return install([*instructions, (BPF_RET, 0, 0, RET_ALLOW)], table, flags)


def install(instructions: Sequence[BpfInstruction], table: SyscallTable, flags: int) -> int:
    """Installs a filter for the system calls of this process and its children. Raises OSError."""
    code = ctypes.create_string_buffer(b"".join(struct.pack("=HBBI", *step) for step in instructions))
    kernel.set_no_new_privs()
    return kernel.call(
        table.seccomp, _SET_MODE_FILTER, flags, struct.pack("@HP", len(instructions), ctypes.addressof(code))
    )


def handle_notifications(listener: int, is_own: Callable[[int], bool]) -> None:
    """Handles seccomp notifications until this process exits. `is_own` returns whether the workload may change a PID."""
    table = find_syscall_table()
    while True:
        request = bytearray(_REQUEST_BYTES)
        with suppress(FileNotFoundError):  # The calling process was killed.
            fcntl.ioctl(listener, _IOCTL_NOTIF_RECV, request)
            id, _, _, number, _, _, *arguments = struct.unpack("=QIIiIQ6Q", request)
            is_allowed = _may_call(table, number, [argument & 0xFFFFFFFF for argument in arguments], is_own)
            response = struct.pack("=QqiI", id, 0, *((0, _NOTIF_FLAG_CONTINUE) if is_allowed else (-errno.EPERM, 0)))
            fcntl.ioctl(listener, _IOCTL_NOTIF_SEND, response)


def _may_call(table: SyscallTable, number: int, arguments: Sequence[int], is_own: Callable[[int], bool]) -> bool:
    if number not in table.groups:
        return arguments[0] == 0 or is_own(arguments[0])
    kind = arguments[0] - table.groups[number]
    return kind in (0, 1) and (arguments[1] == 0 or is_own(arguments[1]))
