"""Runs the servers of a round in one event loop, with real TCP connections and shortened waits.

All periods keep their default values and so their ratios, but the loop's clock runs fast while the loop is idle. It stands
still while the loop computes, writes to the disk or waits for a CPU. So a busy host does not use up a limit.
"""

from __future__ import annotations

import asyncio
import selectors
import socket
from collections.abc import Callable, Coroutine, Sequence
from contextlib import AsyncExitStack
from contextvars import ContextVar
from pathlib import Path
from typing import Any
from unittest.mock import patch

from apiserver.client import Client, HttpTransport, load_kubeconfig
from apiserver.config import AccessConfig, ApiServerConfig
from apiserver.controllers import ControllerManager
from apiserver.scheduler import Scheduler, SchedulerConfig
from apiserver.server import ApiServer, connect_to_store
from kvcluster.cli.flags import parse_flags
from kvcluster.cli.serving import build_config
from kvcluster.client import TlsConfig
from kvcluster.server.disk_writer import DiskWriter
from kvcluster.server.member_server import MemberServer
from kvcluster.support.concurrency.tasks import cancel_tasks
from tests.connections.plan import Component
from tests.connections.rounds import Kill
from tests.histories.in_process import LoopTimeClock

DELIVERY_S = 0.001
"""The real time that replaces each wait. Unlike a Unix socket, TCP may deliver its data only after the write has returned."""
MIN_STEP_S = 0.05
"""The clock's resolution, half a heartbeat. Timers that are closer together share one wait."""

_dialed: ContextVar[list[socket.socket]] = ContextVar("dialed")
"""Collects the sockets that a member connects. All tasks of that member inherit it."""


class _ShorteningSelector(selectors.DefaultSelector):
    now_s = 0.0

    def select(self, timeout: float | None = None) -> list[Any]:
        if not timeout:
            return super().select(timeout)
        events = super().select(DELIVERY_S)
        if not events:
            self.now_s += max(timeout, MIN_STEP_S)
        return events


class _FastLoop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self._shortener = _ShorteningSelector()
        super().__init__(self._shortener)

    def time(self) -> float:
        return self._shortener.now_s

    async def sock_connect(self, sock: socket.socket, address: Any) -> None:
        _dialed.get([]).append(sock)
        await super().sock_connect(sock, address)

    def run_in_executor[T](self, executor: Any, func: Callable[..., T], *args: Any) -> asyncio.Future[T]:  # type: ignore[override]
        """Runs the function in the loop, because the clock would not wait for a thread."""

        async def run() -> T:
            return func(*args)

        return self.create_task(run())


def _sync_in_loop(writer: DiskWriter) -> bool:
    writer._sync()
    return True


def with_shortened_waits[T](main: Coroutine[Any, Any, T]) -> T:
    with patch.object(DiskWriter, "try_sync", _sync_in_loop), asyncio.Runner(loop_factory=_FastLoop) as runner:
        return runner.run(main)


class LoopHost:
    """A Host for `with_shortened_waits`."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.etcdctl: str | None = None
        self._sockets: dict[str, list[socket.socket]] = {}

    def has_dialed(self, name: str, source_port: int) -> bool:
        open_sockets = [dialed for dialed in self._sockets[name] if dialed.fileno() != -1]
        return any(dialed.getsockname()[1] == source_port for dialed in open_sockets)

    async def start_member(self, name: str, flags: Sequence[str]) -> Kill:
        values, _ = parse_flags(flags, {})
        server = MemberServer(build_config(values))
        self._sockets[name] = []
        token = _dialed.set(self._sockets[name])
        try:
            await server.start()
        finally:
            _dialed.reset(token)

        async def kill() -> None:
            server.driver.stop()  # first, so that a leader hands nothing over
            await server.stop()

        return kill

    async def start_api_server(self, port: int, store_urls: Sequence[str], store_tls: TlsConfig) -> Kill:
        access = AccessConfig(
            tls_cert_file=f"{self.directory}/server.crt",
            tls_private_key_file=f"{self.directory}/server.key",
            client_ca_file=f"{self.directory}/ca.crt",
            authorization_modes=("RBAC",),
        )
        async with AsyncExitStack() as stack:
            store = await connect_to_store(store_urls, store_tls)
            stack.push_async_callback(store.close)
            server = ApiServer(ApiServerConfig(port=port, access=access), store, LoopTimeClock())
            stack.push_async_callback(server.stop)
            await server.start()
            return stack.pop_all().aclose

    async def start_component(self, component: Component, kubeconfig: Path) -> Kill:
        clock = LoopTimeClock()
        config = load_kubeconfig(kubeconfig)
        client = Client(HttpTransport(config.server, ssl_context=config.ssl_context, clock=clock), clock=clock)
        if component is Component.SCHEDULER:
            task = asyncio.create_task(Scheduler(client, SchedulerConfig(), clock=clock).run())
        else:
            task = asyncio.create_task(ControllerManager(client, clock, ["replicaset-controller"]).run())

        async def kill() -> None:
            async with client:
                if task.done():
                    task.result()
                await cancel_tasks([task])

        return kill
