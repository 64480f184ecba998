"""`apiserver serve` with --controllers, --nodes or --test-api: runs them in the API server's process."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from pathlib import Path

from apiserver.cli.serve.flags import ServeOptions
from apiserver.cluster.store import OpenStore
from apiserver.scheduler import SchedulerConfig
from apiserver.server import ApiServer
from apiserver.testing.local_backend import LocalBackend
from kvcluster import AsyncCluster
from kvcluster.client import Client as KvClient
from kvcluster.support.files.private_files import write_private_file
from kvcluster.virtual_time.virtual_clock import Time
lazy from apiserver.testing.test_api import serve_test_api

TEST_URL_FILE = "test-api-url"
"""The file in --cert-dir with the URL of the test API, which contains a secret."""
NODE_CONTROLLER = "node-lifecycle-controller"
"""The controller that --nodes implies. Without it, new nodes would keep the taint not-ready."""


def serve_cluster(
    options: ServeOptions, kv: KvClient, store: AsyncCluster | None, time: Time
) -> AbstractAsyncContextManager[ApiServer]:
    """Returns a context in which a cluster runs on a store that the command has opened.

    `store` is None if `kv` is the client of an external store. Raises ValueError at once for an invalid setting.
    """
    config, nodes = options.config, options.components.nodes
    controllers = list(options.components.controllers)
    if nodes:
        controllers.append(NODE_CONTROLLER)
    cluster = LocalBackend(
        nodes=nodes,
        controllers=controllers or None,
        scheduler=SchedulerConfig() if nodes else None,
        time=time,
        host=config.host,
        port=config.port,
        access=config.access,
        server=config,
    )
    cluster.drains_streams = True
    cluster.cluster_store.adopted = OpenStore(kv, store, options.etcd_servers, options.etcd_tls)
    return _serving(cluster, options)


@asynccontextmanager
async def _serving(cluster: LocalBackend, options: ServeOptions) -> AsyncIterator[ApiServer]:
    """Runs the cluster inside the block. It is healthy only once the nodes are Ready and the test API is served."""
    async with cluster, AsyncExitStack() as stack:
        server = cluster.api_server
        server.may_be_healthy.clear()
        await cluster.wait_ready()
        if options.components.test_api:
            url = await stack.enter_async_context(serve_test_api(cluster))
            url_file = Path(options.config.access.cert_dir, TEST_URL_FILE)
            write_private_file(url_file, url)
            stack.callback(url_file.unlink, missing_ok=True)
        server.may_be_healthy.set()
        yield server
