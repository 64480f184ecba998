"""A member process for the chaos test (tests/torture), with small limits, and a disk and links that can fail.

    python -m tests.helpers.faulty_member CONTROL_DIR serve FLAGS

It is `kvcluster serve`, with these changes:

- The log is so short that a run of seconds needs snapshots.
- SIGUSR1 cuts the power: the process dies, and a part of what it has not synced is lost.
- While CONTROL_DIR/NAME.capacity exists, its data directory cannot grow beyond the number of bytes in that file.
- While CONTROL_DIR/slow-link exists, a snapshot blocks its link for SNAPSHOT_S.
- It appends what it does to CONTROL_DIR/events, as lines of JSON.

This module is outside tests/torture, because importing that package would delay every start.
"""

from __future__ import annotations

import asyncio
import errno
import json
import os
import random
import signal
import sys
import threading
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from kvcluster.cli import run
from kvcluster.member import Member, MemberConfig, PeerMessage
from kvcluster.peer.tcp import TcpPeerTransport
from kvcluster.raft import Message
from kvcluster.wal import SECTOR_BYTES, DirFiles, files

CATCH_UP_ENTRIES = 50
SNAPSHOT_S = 1.5
"""Five election timeouts of the chaos test, and more than twice the time for which a leader holds a snapshot."""
POWER_S = 0.2
"""How long a power cut waits for an append that it can interrupt."""


class FaultyMember:
    """Installs the changes in this process."""

    def __init__(self, control_dir: Path, name: str) -> None:
        self._control_dir = control_dir
        self._name = name

    def install(self) -> None:
        self._shrink_limits()
        self._slow_down_snapshots()
        self._limit_disk()
        self._allow_power_cuts()

    def _record(self, event: str, **fields: int) -> None:
        with (self._control_dir / "events").open("a") as file:  # one short write, which is atomic
            file.write(json.dumps({"event": event, "member": self._name, **fields}) + "\n")

    def _shrink_limits(self) -> None:
        initialize = Member.__init__

        def initialize_small(member: Member, config: MemberConfig, storage: Any) -> None:
            initialize(member, replace(config, catch_up_entries=CATCH_UP_ENTRIES), storage)

        Member.__init__ = initialize_small

    def _slow_down_snapshots(self) -> None:
        send = TcpPeerTransport.send
        queues: dict[int, list[PeerMessage]] = {}

        def send_slowly(transport: TcpPeerTransport, messages: Sequence[PeerMessage]) -> None:
            passing: list[PeerMessage] = []
            for message in messages:
                to = message.to
                if isinstance(message, Message) and message.snapshot is not None:
                    self._record("snapshot", term=message.term, to=to, index=message.snapshot.index)
                    if to not in queues and (self._control_dir / "slow-link").exists():
                        queues[to] = []
                        asyncio.get_running_loop().call_later(SNAPSHOT_S, lambda to=to: send(transport, queues.pop(to)))
                queues.get(to, passing).append(message)
            send(transport, passing)

        TcpPeerTransport.send = send_slowly

    def _limit_disk(self) -> None:
        """Like a real disk, a full one accepts writes within a file's size, and the first part of a longer write."""
        write_all, initialize = files._write_all, DirFiles.__init__
        directories: list[Path] = []

        def initialize_and_record(dir_files: DirFiles, directory: Path, **options: bool) -> None:
            directories.append(directory)
            initialize(dir_files, directory, **options)

        def write_within_capacity(descriptor: int, data: bytes) -> None:
            try:
                capacity_bytes = int((self._control_dir / f"{self._name}.capacity").read_text())
            except FileNotFoundError:
                write_all(descriptor, data)
                return
            allocated_bytes = os.fstat(descriptor).st_size - os.lseek(descriptor, 0, os.SEEK_CUR)
            free_bytes = allocated_bytes + max(capacity_bytes - measure_directory(directories[-1]), 0)
            write_all(descriptor, data[:free_bytes])
            if len(data) > free_bytes:
                self._record("no space")
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

        files._write_all, DirFiles.__init__ = write_within_capacity, initialize_and_record

    def _allow_power_cuts(self) -> None:
        append, sync = DirFiles.append, DirFiles.sync
        unsynced: dict[Path, tuple[int, int]] = {}  # the start and end of each file's unsynced data
        lock, is_failing = threading.RLock(), threading.Event()

        def cut_power() -> None:
            with lock:
                self._record("power cut", lost_bytes=sum(_tear(path, *span) for path, span in unsynced.items()))
                os.kill(os.getpid(), signal.SIGKILL)

        def append_until_cut(dir_files: DirFiles, name: str, data: bytes) -> None:
            with lock:
                append(dir_files, name, data)
                path, end = dir_files._directory / name, dir_files._open_files[name].end
                unsynced[path] = (unsynced[path][0] if path in unsynced else end - len(data), end)
                if is_failing.is_set():
                    cut_power()

        def sync_and_record(dir_files: DirFiles, name: str) -> None:
            with lock:
                sync(dir_files, name)
                unsynced.pop(dir_files._directory / name, None)

        def on_signal(*_: object) -> None:
            is_failing.set()
            threading.Timer(POWER_S, cut_power).start()

        DirFiles.append, DirFiles.sync = append_until_cut, sync_and_record
        signal.signal(signal.SIGUSR1, on_signal)


def _tear(path: Path, start: int, end: int) -> int:
    """Zeroes at least one sector of a file's unsynced data, as if it had never been written. Returns the bytes lost."""
    sectors = range(start, end, SECTOR_BYTES)
    lost = random.sample(sectors, random.randint(1, len(sectors)))
    with path.open("r+b") as file:
        for offset in lost:
            file.seek(offset)
            file.write(bytes(SECTOR_BYTES))
    return len(lost) * SECTOR_BYTES


def measure_directory(directory: Path) -> int:
    """Returns the total size of the files in a directory, in bytes."""
    size_bytes = 0
    for path in directory.iterdir():
        with suppress(FileNotFoundError):  # the member has just removed it
            size_bytes += path.stat().st_size
    return size_bytes


if __name__ == "__main__":
    control_dir, *arguments = sys.argv[1:]
    (name,) = (flag.removeprefix("--name=") for flag in arguments if flag.startswith("--name="))
    FaultyMember(Path(control_dir), name).install()
    run(arguments)
