"""A seccomp filter that turns chown to unmapped users into a successful no-op.

A rootless pod has a single UID. When run as root in the pod, `tar` (and so `kubectl cp`), `cp -a` and many
entrypoint scripts chown files to other users. They would fail, because the kernel rejects IDs that are not mapped.

Sources: seccomp(2), user_namespaces(7).
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress

from apiserver.sandbox.seccomp import (
    BPF_JEQ,
    BPF_LOAD,
    BPF_RET,
    RET_ALLOW,
    BpfInstruction,
    SyscallTable,
    find_syscall_table,
    install,
)

_RET_SUCCESS = 0x00050000
"""The seccomp action that skips the system call and returns 0."""
_ARGUMENTS = 16
"""The offset of the arguments in struct seccomp_data. Each has 8 bytes, the low word first."""
_UNCHANGED = 0xFFFFFFFF
"""The ID -1, with which chown leaves the owner or group unchanged."""
_SPEC_ALLOW = 4
"""SECCOMP_FILTER_FLAG_SPEC_ALLOW. Without it, Linux before 5.16 slows down all processes with a filter."""


def ignore_chown_to_unmapped_users() -> None:
    """Installs the filter if this process is root and the only mapped user. Without seccomp, such calls still fail."""
    with open("/proc/self/uid_map") as ranges:
        users = sum(int(line.split()[2]) for line in ranges)
    if users == 1 and os.getuid() == 0:
        with suppress(OSError):
            table = find_syscall_table()
            install([*_build_filter(table, os.getgid())], table, _SPEC_ALLOW)


def _build_filter(table: SyscallTable, group: int) -> Iterator[BpfInstruction]:
    yield BPF_LOAD, 0, 0, 4  # the architecture
    yield BPF_JEQ, 1, 0, table.architecture
    yield BPF_RET, 0, 0, RET_ALLOW
    for number, argument in table.owners.items():
        yield BPF_LOAD, 0, 0, 0  # the system call number
        yield BPF_JEQ, 0, 8, number
        yield BPF_LOAD, 0, 0, _ARGUMENTS + 8 * argument
        yield BPF_JEQ, 1, 0, 0  # root
        yield BPF_JEQ, 0, 4, _UNCHANGED
        yield BPF_LOAD, 0, 0, _ARGUMENTS + 8 * (argument + 1)
        yield BPF_JEQ, 1, 0, group
        yield BPF_JEQ, 0, 1, _UNCHANGED
        yield BPF_RET, 0, 0, RET_ALLOW
        yield BPF_RET, 0, 0, _RET_SUCCESS
    yield BPF_RET, 0, 0, RET_ALLOW
