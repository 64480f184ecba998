"""`apiserver serve` with --controllers, --nodes or --test-api: runs them in the API server's process."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from apiserver.cli.serve_flags import ServeOptions
from apiserver.scheduler import SchedulerConfig
from apiserver.server import ApiServer
from apiserver.testing.aio import AsyncLocalCluster
from kvcluster import AsyncCluster
from kvcluster.client import Client as KvClient
from kvcluster.cluster import MemberStatus, endpoint_status
from kvcluster.support.process.private_dir import write_private_file
from kvcluster.support.timing.virtual_clock import Time

TEST_URL_FILE = "test-api-url"
"""The file in --cert-dir with the URL of the test API, which contains a secret."""
NODE_CONTROLLER = "node-lifecycle-controller"
"""The controller that --nodes implies. Without it, new nodes would keep the taint not-ready."""


class ServedCluster(AsyncLocalCluster):
    """A cluster on a store that the command has opened. `store` is None if `kv` is the client of an external one."""

    def __init__(self, options: ServeOptions, kv: KvClient, store: AsyncCluster | None, time: Time) -> None:
        config, nodes = options.config, options.components.nodes
        controllers = (*options.components.controllers, *([NODE_CONTROLLER] if nodes else []))
        super().__init__(
            nodes=nodes, controllers=controllers or None, scheduler=SchedulerConfig() if nodes else None, time=time,
            host=config.host, port=config.port, access=config.access, server=config,
        )  # fmt: skip
        self._opened = kv, store
        self._options = options

    async def members(self) -> Sequence[MemberStatus]:
        if self._store is not None:
            return await super().members()
        return await endpoint_status(self._options.etcd_servers, self._options.etcd_tls)

    async def _open_store(self) -> KvClient:
        kv, self._store = self._opened
        return kv

    def _has_own_nodes(self) -> bool:
        return self._settings.nodes > 0 or self._server_config.has_own_nodes

    @asynccontextmanager
    async def serving(self, *, has_test_api: bool) -> AsyncIterator[ApiServer]:
        """Runs the cluster inside the block. It is healthy only once the nodes are Ready and the test API is served."""
        async with self, AsyncExitStack() as stack:
            self._api_server.may_be_healthy.clear()
            await self.wait_ready()
            if has_test_api:
                from apiserver.testing.test_api import serve_test_api  # noqa: PLC0415 - only this option needs it

                url_file = Path(self._server_config.access.cert_dir, TEST_URL_FILE)
                write_private_file(url_file, await stack.enter_async_context(serve_test_api(self)))
                stack.callback(url_file.unlink, missing_ok=True)
            self._api_server.may_be_healthy.set()
            yield self._api_server
