"""Durable storage of the raft log in a directory: a write-ahead log in segments, snapshots, and recovery after a crash.

files       the few operations on files that this needs; a simulation has its own
frames      the format of a segment: what is written and synced together, with checksums
records     what a frame contains
recovery    reads the files after a restart
storage     the log itself, which raft reads and a member's driver writes
"""

from kvcluster.wal.files import DirFiles, Files
from kvcluster.wal.frames import SECTOR_BYTES, DamagedLogError
from kvcluster.wal.recovery import find_snapshot
from kvcluster.wal.storage import DiskStorage
