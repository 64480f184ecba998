"""The write-ahead log (WAL): Raft log segments, snapshots and crash recovery. Upstream: server/storage/wal.

files       the file operations that the WAL needs; the simulator has its own implementation
frames      the format of a segment: checksummed frames, each written and synced as a whole
records     the payload of a frame
recovery    reads the files after a restart
storage     the log itself, which Raft reads and a member's driver writes
"""

from kvcluster.wal.files import DirFiles, Files
from kvcluster.wal.frames import SECTOR_BYTES
from kvcluster.wal.recovery import find_snapshot
from kvcluster.wal.storage import DiskStorage
