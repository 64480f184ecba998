"""ClusterStore: the store of a fake cluster, which is embedded in the same event loop or is an external etcd."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import kvcluster  # it loads AsyncCluster and the network client only when they are used
from apiserver.cluster.store_access import StoreAccess
from kvcluster.client import Client as KvClient
from kvcluster.client import TlsConfig
from kvcluster.client.endpoints import parse_endpoints
from kvcluster.support.files.user_files import read_file
from kvcluster.virtual_time.virtual_clock import VirtualClock

if TYPE_CHECKING:
    from kvcluster import AsyncCluster
    from kvcluster.cluster import MemberStatus

REQUEST_TIMEOUT_S = 5.0
"""How long a request waits for a quorum of the embedded store: etcd's timeout, without its allowance for elections."""


class StoreSettings(NamedTuple):
    """The store of a cluster. `LocalBackend` documents these arguments; `port` is its `store_port`."""

    members: int
    port: int | None
    socket_dir: Path | None
    snapshot: str | Path | None
    etcd_servers: Sequence[str]
    tune_gc: bool
    insecure: bool = False
    etcd_tls: TlsConfig = TlsConfig()


class OpenStore(NamedTuple):
    """A store that a command has already opened, as `apiserver serve` does.

    Attributes:
        client: A client of the store.
        embedded: The store itself, if it runs in this event loop.
        endpoints: Otherwise, the URLs at which the status of its members is queried.
        tls: The certificate files for those URLs.
    """

    client: KvClient
    embedded: AsyncCluster | None
    endpoints: Sequence[str]
    tls: TlsConfig


class ClusterStore:
    """Opens and closes the store of a fake cluster. An embedded store has no TCP port by default (store_access.py).

    Attributes:
        settings: What the user has asked for.
        adopted: A store to use instead of the one that `settings` describes. Set it before `open`.
        single_tick_ms: The tick interval of a single member, and so the precision of its leases. Set it before `open`.
        is_secured: Whether the ports of an embedded store require client certificates. Set it before `open`.
        embedded: The store, if it runs in this event loop; None before `open`, and for an external etcd.
        urls: The URL of each member, for etcd clients; empty if the store has neither ports nor sockets.
    """

    def __init__(self, settings: StoreSettings) -> None:
        is_given = {
            "members": settings.members != 1,
            "store_port": settings.port is not None,
            "socket_dir": settings.socket_dir is not None,
            "snapshot": settings.snapshot is not None,
            "tune_gc": settings.tune_gc,
        }
        for name in is_given:
            if is_given[name] and settings.etcd_servers:
                raise ValueError(f"{name} configures the embedded store, so it has no effect with etcd_servers")
        if any(settings.etcd_tls):
            # Otherwise the settings would be ignored, and the caller would take a plain connection for an encrypted one.
            endpoints = parse_endpoints(settings.etcd_servers, is_tls=True) if settings.etcd_servers else []
            if not any(endpoint.is_tls for endpoint in endpoints):
                raise ValueError("etcd_tls has no effect without an https:// URL in etcd_servers")
        self.settings = settings
        self.adopted: OpenStore | None = None
        self.single_tick_ms = 100
        self.is_secured = False
        self.embedded: AsyncCluster | None = None
        self.urls: list[str] = []
        self._access: StoreAccess | None = None

    @property
    def starts_empty(self) -> bool:
        """Whether the settings ask for a new store, without a snapshot."""
        return self.settings.snapshot is None and not self.settings.etcd_servers

    @property
    def url(self) -> str:
        """The URL of the first member. Raises RuntimeError if the store has neither a port nor a socket."""
        if not self.urls:
            raise RuntimeError("the store has no port; use store_port=0")
        return self.urls[0]

    @property
    def client_tls(self) -> TlsConfig:
        """The client certificate files for `urls`; empty if they require none."""
        if self._access is None:
            return self.settings.etcd_tls
        return self._access.client_tls

    async def open(self, clock: VirtualClock | None, seed: int | None) -> KvClient:
        """Starts the embedded store or connects to the external one, and returns a client. Call `close` even if it fails.

        Args:
            clock: The cluster's virtual clock, or None for real time.
            seed: The cluster's seed.
        """
        assert self.embedded is None, "the store is already open"
        settings = self.settings
        if self.adopted is not None:
            self.embedded = self.adopted.embedded
            return self.adopted.client
        if settings.etcd_servers:
            from apiserver.server import connect_to_store  # noqa: PLC0415 - it loads the whole API server

            self.urls = list(settings.etcd_servers)
            return await connect_to_store(settings.etcd_servers, settings.etcd_tls)

        server = kvcluster.ServerConfig(quota_backend_bytes=-1)
        if settings.members == 1:
            # Ticks are most of the cost of an idle cluster. A single member sends no heartbeats, so it can tick slowly.
            server = replace(server, heartbeat_interval=self.single_tick_ms, election_timeout=10 * self.single_tick_ms)
        store = kvcluster.AsyncCluster(
            members=settings.members,
            server=server,
            insecure=settings.insecure,
            fast_elections=settings.members > 1,
            request_timeout_s=REQUEST_TIMEOUT_S,
            time=clock or "real",
            seed=seed or 0,  # with the same member IDs, a copy of the cluster can restore its snapshots
            fragments=False,  # nobody would defragment it
            tune_gc=settings.tune_gc,
        )
        self.embedded = store  # before the start, so that `close` stops a store whose start has failed
        await store.start()

        if settings.snapshot is not None:
            from kvcluster.server import extract_database  # noqa: PLC0415 - few clusters start from a snapshot

            await store.snapshots.load(extract_database(read_file(settings.snapshot)))
            await store.faults.free_quota()  # the snapshot may contain a NOSPACE alarm, which would block writes

        access = StoreAccess(settings.members, settings.socket_dir, settings.port, is_secured=self.is_secured)
        self._access = access
        socket_urls = []
        for member, path in enumerate(access.sockets):
            socket_urls.append(await store.listen(member, path=str(path)))
        port_urls = []
        for member, port in enumerate(access.ports):
            port_urls.append(await store.listen(member, port, tls=access.server_tls))

        # If the members have both sockets and ports, `urls` names the ports.
        self.urls = port_urls or socket_urls
        return store.client()

    async def query_members(self) -> Sequence[MemberStatus]:
        """Returns the status of each member."""
        if self.embedded is not None:
            return await self.embedded.status()
        from kvcluster.cluster.status.endpoints import endpoint_status  # noqa: PLC0415 - only an external store needs the network client

        if self.adopted is not None:
            return await endpoint_status(self.adopted.endpoints, self.adopted.tls)
        return await endpoint_status(self.settings.etcd_servers, self.settings.etcd_tls)

    async def close(self) -> None:
        """Stops an embedded store, and removes its certificates. Idempotent."""
        if self.embedded is not None:
            await self.embedded.stop()
        if self._access is not None:
            self._access.close()
