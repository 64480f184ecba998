"""The store of `apiserver serve --envtest`, which runs in the API server's process on behalf of a placeholder for etcd.

The placeholder's data directory connects the two (placeholder.py). The store serves a Unix socket there, and writes its
WAL there, so that a suite can kill or restart the API server alone.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

import aiohttp

from apiserver.envtest.placeholder import DATA_DIR_HEADER, LOCAL_ADDRESSES, SNAPSHOT_FILE, SOCKET_FILE, WAL_DIR
from kvcluster import AsyncCluster
from kvcluster.support.files.file_locks import try_lock
from kvcluster.support.files.own_dir import check_own_dir, read_own_file
from kvcluster.support.sockets.dialing import new_tcp_socket
from kvcluster.virtual_time.virtual_clock import Time
from kvcluster.wal import DirFiles, DiskStorage

PROBE_TIMEOUT_S = 10.0
"""Half of envtest's default start timeout. Without a response by then, the server treats the address as a real etcd."""
MEMBER_SEED = 0
"""The seed of the member's ID. It is fixed, because the WAL contains that ID."""


async def claim_data_dir(etcd_servers: Sequence[str]) -> Path | None:
    """Returns the data directory of the placeholder at `etcd_servers`, and locks it until this process exits.

    Returns None if the caller must connect to `etcd_servers` instead: they are real members, or another API server holds
    the store. Raises OSError if the directory is gone, or belongs to another user.
    """
    address, _, port = etcd_servers[0].rpartition(":")
    if address not in LOCAL_ADDRESSES:
        return None
    connector = aiohttp.TCPConnector(socket_factory=new_tcp_socket)
    try:
        async with (
            aiohttp.ClientSession(connector=connector, timeout=aiohttp.ClientTimeout(PROBE_TIMEOUT_S)) as session,
            session.get(f"http://127.0.0.1:{int(port)}/health", allow_redirects=False) as response,
        ):
            encoded_path = bytes.fromhex(response.headers[DATA_DIR_HEADER.decode()])
    except aiohttp.ClientError, OSError, KeyError, ValueError:
        return None  # it is a real member, or the store's client reports the error
    data_dir = Path(os.fsdecode(encoded_path))
    check_own_dir(data_dir)  # any process can listen on that port
    return None if try_lock(data_dir) is None else data_dir


class HostedStore(AsyncCluster):
    """A store with one member, whose WAL is in a placeholder's data directory.

    Like envtest's etcd, it never calls fsync. So its writes survive a SIGKILL, but not a crash of the system.
    """

    def __init__(self, data_dir: Path, time: Time) -> None:
        # A single member sends no heartbeats, and ticks are most of the cost of an idle store.
        super().__init__(time=time, seed=MEMBER_SEED, fast_elections=False, fragments=False, tune_gc=True)
        self._data_dir = data_dir
        self._files: DirFiles | None = None

    async def start(self) -> None:
        """Starts the member from its WAL, and serves the socket."""
        member = self._members[0]
        self._files = DirFiles(self._data_dir / WAL_DIR, is_synced=False)
        try:
            member.storage = DiskStorage(self._files, [member.config.id])
            # Each start has a higher term. So the IDs of new requests differ from those of the requests in the WAL.
            member.starts = member.storage.initial_state()[0].term
            last_index = member.storage.last_index()
            await super().start()
            # The WAL does not say that its last entries are committed, so they are applied only after the election.
            await member.running.until(lambda: member.running.member.applied_index > last_index)
            saved = self._data_dir / SNAPSHOT_FILE
            if saved.exists():
                await self.snapshots.restore((await self.snapshots.create())._replace(data=read_own_file(saved)))
                saved.unlink()
            await self.listen(path=str(self._data_dir / SOCKET_FILE))
        except BaseException:
            await self.stop()
            raise

    async def stop(self) -> None:
        """Stops the member, and closes its WAL."""
        await super().stop()
        if self._files is not None:
            self._files.close()
            self._files = None
