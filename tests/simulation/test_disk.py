"""The simulated disk: which data survives a power failure, and the errors of a full and of a broken disk."""

from __future__ import annotations

import errno
from random import Random

import pytest

from kvcluster.wal import SECTOR_BYTES
from tests.simulation import Disk

BLANK = bytes(SECTOR_BYTES)
SYNCED = b"s" * SECTOR_BYTES
UNSYNCED = [b"%d" % number * SECTOR_BYTES for number in range(4)]


def lose_power(seed: int) -> bytes:
    """Returns a file with one synced sector and four others after a power failure."""
    disk = Disk(Random(seed))
    disk.append("log", SYNCED)
    disk.sync("log")
    disk.append("log", b"".join(UNSYNCED))
    disk.lose_power()
    return disk.read("log")


def test_synced_data_survives_a_power_failure():
    assert all(lose_power(seed).startswith(SYNCED) for seed in range(50))


def test_unsynced_sectors_may_survive_in_part_and_in_any_order():
    files = [lose_power(seed)[SECTOR_BYTES:] for seed in range(50)]
    assert b"".join(UNSYNCED) in files, "unsynced data never survives completely"
    assert any(len(file) % SECTOR_BYTES for file in files), "the last sector is never written partially"
    assert any(file.startswith(BLANK) and file[SECTOR_BYTES:].strip(b"\0") for file in files), (
        "later data never survives without the data before it"
    )


def test_full_disks_write_a_part_and_broken_disks_do_not_sync():
    disk = Disk(Random(1))
    disk.is_full = disk.is_broken = True
    with pytest.raises(OSError) as full:
        disk.append("log", SYNCED)
    assert full.value.errno == errno.ENOSPC and len(disk.read("log")) < len(SYNCED)
    with pytest.raises(OSError) as broken:
        disk.sync("log")
    assert broken.value.errno == errno.EIO
    disk.repair()
    disk.append("log", SYNCED)
    disk.sync("log")
