"""Assembles one member with its driver, client listeners and peer transport. `kvcluster serve` and `Server` run it.

    start: bind all sockets ─▶ member ─▶ driver ─▶ connect to the other members ─▶ accept clients, and let them wait
    ready: a leader is known, the cluster has this member's name and client URLs, and the member has caught up; serve clients
    drain: accept no connections, and wait for the open calls; only on SIGTERM, before the stop
    stop:  dismiss the waiters for locks, transfer leadership, fail pending requests with "server stopped", close the sockets

Without a data directory, the log is in memory, and a stopped member cannot restart. With it, see data_dir.py.

Upstream: server/etcdserver/server.go, and the listeners of server/embed/etcd.go.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from kvcluster.config import ServerConfig, is_https, parse_retention, request_timeout_ms
from kvcluster.errors import StoppedError
from kvcluster.member import Member, MemberConfig
from kvcluster.member.force_new_cluster import remove_other_members
from kvcluster.peer.gatekeeper import Gatekeeper, check_flags
from kvcluster.peer.identity import Identity, build_identity, start_new_history
from kvcluster.peer.secret import PeerSecret, read_secret
from kvcluster.peer.tcp import TcpPeerTransport
from kvcluster.raft import LogStorage, MemoryStorage
from kvcluster.rpc import RpcServices
from kvcluster.server.assembly import build_listener, build_member_config, build_services, draw_id
from kvcluster.server.connections import ClientPort
from kvcluster.server.driver import Driver
from kvcluster.server.joining import describe_membership, join
from kvcluster.server.keepalive import build_keepalive_policy
from kvcluster.server.listener import ClientListener, bind_url, max_message_bytes, remove_file, url_of
from kvcluster.server.peer_monitor import PeerMonitor
from kvcluster.server.transitions import dismiss_waiters, hold_clients_until_ready
from kvcluster.support.concurrency.tasks import Nursery
from kvcluster.support.security.tls import ReloadingTls, build_peer_client_context
from kvcluster.support.sockets.listening import is_unix_socket

if TYPE_CHECKING:
    from kvcluster.embedded import EmbeddedClient
    from kvcluster.server.data_dir import DataDir

log = logging.getLogger(__name__)


def _find_own_peer_urls(config: ServerConfig) -> tuple[str, ...]:
    """Returns the peer URLs that the flags give this member. A restart may leave out the flags --initial-…."""
    if config.initial_advertise_peer_urls == ServerConfig.initial_advertise_peer_urls:
        return config.listen_peer_urls
    return tuple(dict.fromkeys((*config.initial_advertise_peer_urls, *config.listen_peer_urls)))


def _is_told_to_join_itself(config: ServerConfig, identity: Identity) -> bool:
    """Returns whether the flags are those of a new member, and list the member of the data directory as its peer."""
    own = identity.membership.members.get(identity.member_id)
    if own is None or config.initial_cluster_state != "existing":
        return False
    # Not `config.members()`, because a restart accepts any value of --initial-cluster.
    listed_urls = [item.partition("=")[2] for item in config.initial_cluster.split(",")]
    return any(url in listed_urls and url not in config.initial_advertise_peer_urls for url in own.peer_urls)


class MemberServer:
    """Starts and stops one member with all its sockets."""

    def __init__(self, config: ServerConfig) -> None:
        """Validates the configuration. Raises ConfigError."""
        config.validate()
        self.config = config
        self.client_url = ""
        self._driver: Driver | None = None
        self._directory: DataDir | None = None
        self._services: RpcServices | None = None
        self._listener: ClientListener | None = None
        self._grpcio: object | None = None
        self._client_tls: ReloadingTls | None = None
        self._peer_tls: ReloadingTls | None = None
        self._peer_context: Any = None
        self._peer_secret: PeerSecret | None = None
        self._peers: TcpPeerTransport | None = None
        self._bound_sockets: list[socket.socket] = []
        """The listening sockets, until the start has handed all of them to the listeners."""

    @property
    def driver(self) -> Driver:
        assert self._driver is not None, "the server is not started"
        return self._driver

    @property
    def client_port(self) -> ClientPort:
        """The open connections of clients, and their limits."""
        assert self._listener is not None, "the server is not started"
        return self._listener.port

    @property
    def failed(self) -> asyncio.Future[None]:
        """Future with the error that stopped the server: a MemberRemovedError, a PeerRejectedError, or a bug.

        `stop` cancels it, so await it with asyncio.shield.
        """
        return self.driver.failed

    @property
    def member(self) -> Member:
        return self.driver.member

    async def start(self) -> None:
        """Starts serving, or stops again if that fails. Raises ConfigError if a port is in use."""
        try:
            await self.open()
        except BaseException:
            await self.stop()
            raise

    async def open(self) -> None:
        """Starts serving. If it fails or is cancelled, the caller must run the steps of the stop."""
        sockets: list[socket.socket] = []
        by_address: dict[str, socket.socket] = {}
        """An http URL and an https URL with the same address share one socket, except with port 0."""
        for url in self.config.listen_client_urls:
            address = url.partition("://")[2]
            if address not in by_address or address.endswith(":0"):
                by_address[address] = self._bind("listen-client-urls", url)
            sockets.append(by_address[address])
        await self._start(sockets)
        self._bound_sockets.clear()
        # Deferred, so that the caller can log the client URL first: scripts read it from the first line.
        self.driver.loop.call_soon(self.driver.events.on_started)

    def _bind(self, flag: str, url: str) -> socket.socket:
        listening = bind_url(flag, url, reuse_port=self.config.socket_reuse_port)
        self._bound_sockets.append(listening)
        return listening

    async def _start(self, sockets: list[socket.socket]) -> None:
        config = self.config
        urls = tuple(
            url_of(listening, "https" if is_https(url) else "http")
            for listening, url in zip(sockets, config.listen_client_urls, strict=True)
        )
        self._client_tls = ReloadingTls(config.client_tls) if config.client_tls.is_on else None
        if config.peer_tls.is_on or config.peer_tls.trusted_ca_file:
            self._peer_context = build_peer_client_context(config.peer_tls)
        self._peer_secret = read_secret(config.peer_secret_file) if config.peer_secret_file else None
        self.client_url = urls[0]
        member_config, identity, storage = await self._open_storage(config.advertise_client_urls or urls)
        member = Member(replace(member_config, founding_id=draw_id()), storage)
        self._driver = Driver(member, storage, tick_s=member_config.tick_ms / 1000)
        self._driver.slow_apply_s = config.warning_apply_duration_s
        await self._start_peers(member_config, identity)
        self._warn_about_open_peer_port()
        services = self._services = self._build_services()
        self._driver.build_unauthenticated_services = partial(self._build_services, trusts_callers=True)
        self._driver.start()
        hold_clients_until_ready(self._driver)
        if config.transport == "grpcio":
            self._start_grpcio(services, sockets)
        else:
            await self._start_listener(services, sockets)
        if parse_retention(config.auto_compaction_mode, config.auto_compaction_retention):
            self._start_compactor()

    async def _open_storage(self, client_urls: tuple[str, ...]) -> tuple[MemberConfig, Identity, LogStorage]:
        """Finds out who this member is: from its data directory, from the cluster that it joins, or from its flags."""
        config, incarnation = self.config, draw_id()
        if config.data_dir:
            from kvcluster.server.data_dir import DataDir  # noqa: PLC0415 - a member in memory needs no WAL

            self._directory = DataDir(config)
        directory = self._directory
        member_config = directory.find_config(client_urls, incarnation) if directory else None
        if directory is not None and member_config is not None:
            identity = directory.read_identity(member_config)
            if not config.force_new_cluster:  # the member that remains may take the address of a dead one
                urls, is_joining = _find_own_peer_urls(config), _is_told_to_join_itself(config, identity)
                check_flags(identity, config.name, urls, str(config.data_dir), is_joining=is_joining)
        elif config.initial_cluster_state == "existing":
            member_config, identity = await join(
                config, client_urls, incarnation, self._peer_context, self._peer_secret
            )
        else:
            member_config = build_member_config(config, client_urls, incarnation)
            identity = build_identity(member_config, log_id=draw_id())

        if directory is None:
            voters = [] if member_config.joins_cluster_id else [record.id for record in member_config.members]
            return member_config, identity, MemoryStorage(voters)
        storage = directory.open_log(member_config, identity)
        if config.force_new_cluster and (membership := remove_other_members(member_config, storage)) is not None:
            # The new history comes first. After a crash in between, the log then cannot reach the former members.
            identity = start_new_history(identity, membership, founding_id=draw_id())
            directory.save_identity(identity)
            storage.sync()
        return member_config, identity, storage

    def _warn_about_open_peer_port(self) -> None:
        config = self.config
        has_peer_mtls = config.peer_tls.trusted_ca_file and all(map(is_https, config.listen_peer_urls))
        if len(self.member.members()) > 1 and not (config.peer_secret_file or has_peer_mtls):
            log.warning(
                "anyone who can connect to %s can write as a member; --peer-secret-file prevents it",
                config.listen_peer_urls[0],
            )

    def _start_compactor(self) -> None:
        from kvcluster.server.compactor import build_compactor, run_compactor  # noqa: PLC0415 - few members need it

        compactor = build_compactor(self.config.auto_compaction_mode, self.config.auto_compaction_retention)
        assert compactor is not None
        run = partial(run_compactor, compactor, self.member, self.build_client())
        self.driver.tasks.keep_running(run, "auto-compaction")

    def build_client(self) -> EmbeddedClient:
        """Builds a client in this process, with the limits and timeouts of the configuration."""
        from kvcluster.embedded import EmbeddedClient  # noqa: PLC0415 - `kvcluster serve` starts faster without it

        return EmbeddedClient(
            self._find_running_driver,
            timeout_s=request_timeout_ms(self.config) / 1000,
            progress_interval_s=self.config.watch_progress_notify_interval_s,
            max_txn_ops=self.config.max_txn_ops,
        )

    def _find_running_driver(self) -> Driver:
        driver = self._driver
        if driver is None or not driver.is_running:
            raise StoppedError
        return driver

    def _build_services(self, *, trusts_callers: bool = False) -> RpcServices:
        return build_services(
            self.config,
            self.driver,
            trusts_callers=trusts_callers,
            offload=self.driver.offload,
            up_s=self._peers.up_s if self._peers is not None else lambda member: 0,
        )

    async def _start_listener(self, services: RpcServices, sockets: list[socket.socket]) -> None:
        config = self.config
        listener = self._listener = build_listener(config, self.driver, services, self._client_tls)
        schemes: dict[socket.socket, set[bool]] = {}
        for listening, url in zip(sockets, config.listen_client_urls, strict=True):
            schemes.setdefault(listening, set()).add(is_https(url))
        for listening, are_tls in schemes.items():
            await listener.serve(listening, is_tls=True in are_tls, is_plain=False in are_tls)
        for flag, urls, has_gateway in (
            ("listen-client-http-urls", config.listen_client_http_urls, True),
            ("listen-metrics-urls", config.listen_metrics_urls, False),
        ):
            for url in urls:
                listening = self._bind(flag, url)
                await listener.serve_http(listening, is_tls=is_https(url), has_gateway=has_gateway)

    async def _start_peers(self, member_config: MemberConfig, identity: Identity) -> None:
        driver = self.driver
        gatekeeper = Gatekeeper(
            identity,
            save=self._save_identity,
            stop=driver.fail_soon,
            last_index=driver.storage.last_index,
            find_name=driver.member.find_name,
            data_dir=str(self.config.data_dir),
        )
        self._peers = driver.peers = TcpPeerTransport(
            gatekeeper,
            deliver=driver.deliver,
            unreachable=driver.unreachable,
            reachable=driver.reachable,
            on_failure=driver.fail,
            chunk_arrived=driver.wake,
            describe=lambda: describe_membership(self.member, gatekeeper.identity),
            client_context=self._peer_context,
            secret=self._peer_secret,
        )
        monitor = PeerMonitor(driver.member, self._peers, driver.events)
        driver.events.measure_silence_s = monitor.measure_silence_s
        driver.on_tick.append(monitor.tick)
        driver.member.on_membership.append(self._observe_membership)
        self._observe_membership()  # a snapshot may list different members than the configuration
        tls = self.config.peer_tls
        if tls.is_on:
            self._peer_tls = ReloadingTls(tls, self._peer_context)
            driver.on_tick.append(self._peer_tls.tick)
        for url in self.config.listen_peer_urls:
            listening = self._bind("listen-peer-urls", url)
            await self._peers.serve(listening, self._peer_tls.context if self._peer_tls and is_https(url) else None)
        self._peers.start()
        ids = sorted(record.id for record in member_config.members)
        is_founding = not member_config.joins_cluster_id and not identity.membership.version
        if is_founding and member_config.id == ids[0] and len(ids) > 1:
            driver.tasks.start(self._campaign_when_connected(self._peers, ids[1:]), "first campaign")

    def _save_identity(self, identity: Identity) -> None:
        if self._directory is not None:
            self._directory.save_identity(identity)

    def _observe_membership(self) -> None:
        """Connects to new members, and stops this member if it was removed."""
        assert self._peers is not None
        self._peers.gatekeeper.on_membership(self.member.membership)
        self._peers.update_links()

    async def _campaign_when_connected(self, peers: TcpPeerTransport, peer_ids: list[int]) -> None:
        """Campaigns as soon as a quorum is connected, so that a new cluster need not wait for an election timeout.

        Only the first member calls this.
        """
        connected = asyncio.Semaphore(0)

        async def count(id: int) -> None:
            if peers.has_peer(id):  # the log may have removed it
                await peers.connected_both_ways(id)
                connected.release()

        async with Nursery() as nursery:
            for id in peer_ids:
                nursery.start(count(id), f"waiting for peer {id:x}", is_daemon=True)
            for _ in range((len(peer_ids) + 1) // 2):
                await connected.acquire()
        if not self.member.leader and not self.member.term:
            self.member.campaign()
            self.driver.wake()

    def _start_grpcio(self, services: RpcServices, sockets: list[socket.socket]) -> None:
        from kvcluster.server.grpcio_transport import GrpcioTransport  # noqa: PLC0415 - grpcio is slow to load

        transport = GrpcioTransport(
            self.driver,
            services.methods,
            keepalive=build_keepalive_policy(self.config),
            max_message_bytes=max_message_bytes(self.driver),
            only_owner=self.config.only_owner,
        )
        self._grpcio = transport
        for listening in dict.fromkeys(sockets):
            transport.listen(listening)

    async def wait_replayed(self) -> None:
        """Returns once the member has applied what it can of its own log. That needs no other member.

        Until then, a serializable read would find an older store than before the restart, and a new watch would get old
        events. Raises the error of `failed`, or StoppedError.
        """
        member = self.member
        commit_index = member.commit_index
        last_index = self.driver.storage.last_index()

        def is_replayed() -> bool:
            if member.disk.write_problem:  # the disk is full, which may last for hours
                return True
            # The commit index on disk may lag. An only voter commits the rest of its log by itself.
            return member.applied_index >= (last_index if member.is_only_voter else commit_index)

        await self._wait_until(is_replayed)

    async def ready(self) -> None:
        """Returns once this member serves its clients, knows a leader, and has published its URLs.

        Raises the error of `failed`, or StoppedError. Limit the time with asyncio.timeout.
        """
        member = self.member
        gate = self.driver.gate
        await self._wait_until(lambda: gate.is_open and bool(member.leader) and member.is_published)

    async def _wait_until(self, condition: Callable[[], bool]) -> None:
        """Waits for a condition of the running member. Raises the error of `failed`, or StoppedError."""
        with suppress(StoppedError):
            await self.driver.until(condition)
        if not self.driver.is_running:
            if not self.failed.cancelled():
                self.failed.result()
            raise StoppedError

    async def drain(self) -> None:
        """Accepts no new connection, and serves the open calls for at most the request timeout. `stop` must follow.

        etcd does so after SIGTERM. A leader still leads meanwhile. A member that was never ready drops its clients at once.
        """
        if self._driver is not None:
            self._driver.gate.close()
        if self._listener is None:  # the start has not come that far, or the transport is grpcio
            return
        timeout_s = request_timeout_ms(self.config) / 1000
        log.info("stopping; open calls have %g s to end, unless another signal arrives", timeout_s)
        await self._listener.stop_accepting()
        await self._listener.drain(timeout_s)

    async def stop(self) -> None:
        """Stops the server gracefully. Idempotent, and safe after a failed start."""
        for step in self.list_stop_steps():
            await step()

    def list_stop_steps(self) -> list[Callable[[], Awaitable[None]]]:
        """Returns the steps of the stop, in their order. Each works after a start that has ended at any point."""
        # Peers before clients, so that they notice at once: closing the clients' connections takes longer.
        return [self._stop_member, self._stop_peers, self._stop_listeners, self._close_bound_sockets, self._close_disk]

    async def _stop_member(self) -> None:
        try:
            if self._driver is not None:
                await self._driver.tasks.stop()
            if self._services is not None:
                await dismiss_waiters(self.driver, self._services)
            if self._peers is not None:
                await self.driver.transfer_leadership(self._peers.is_up)
        finally:
            if self._driver is not None:
                self._driver.stop()

    async def _stop_peers(self) -> None:
        if self._peers is not None:
            await self._peers.stop()

    async def _stop_listeners(self) -> None:
        if self._listener is not None:
            await self._listener.stop()
        if self._grpcio is not None:
            await self._grpcio.stop()  # type: ignore[attr-defined]

    async def _close_bound_sockets(self) -> None:
        """Closes the sockets of a start that has not finished. The event loop must have stopped serving them."""
        while self._bound_sockets:
            listening = self._bound_sockets.pop()
            if is_unix_socket(listening) and listening.fileno() >= 0:
                remove_file(listening.getsockname())
            listening.close()

    async def _close_disk(self) -> None:
        """Unlocks the data directory, but not while a thread may still write to it."""
        if self._directory is not None:
            if self._driver is not None:
                await self._driver.close_disk()
            self._directory.close()
            self._directory = None
