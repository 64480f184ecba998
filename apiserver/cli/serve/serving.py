"""`apiserver serve`: runs the API server on its own. Upstream: cmd/kube-apiserver."""

from __future__ import annotations

import asyncio
import gc
import logging
from collections.abc import AsyncIterator, Mapping
from contextlib import AbstractAsyncContextManager, AsyncExitStack, ExitStack, asynccontextmanager
from functools import cache, partial
from pathlib import Path

from apiserver.cli.running import import_aiohttp, run_command, usage_errors
from apiserver.cli.serve.flags import DEFAULT_PREFIX, ComponentOptions, ServeOptions
from apiserver.config import check_observer
from apiserver.errors import StatusError
from apiserver.server import ApiServer, connect_to_store
from apiserver.server.assembly.server import check_catalog
from apiserver.server.http import Extension
from kvcluster.cli.running import UsageError
from kvcluster.client import Client as KvClient
from kvcluster.support.errors import KvClusterError
from kvcluster.support.files.private_dir import PrivateDir
from kvcluster.support.process.free_memory import keep_free_memory
from kvcluster.support.process.gc_tuning import GcTuner
from kvcluster.support.terminal import echo
from kvcluster.virtual_time.virtual_clock import Time, VirtualClock
lazy from apiserver.cli.default_kubeconfig import choose_default_kubeconfig
lazy from apiserver.cli.serve.cluster import serve_cluster
lazy from apiserver.client import Client
lazy from apiserver.cluster.control import StoreControl, forward_request, request_components
lazy from apiserver.cluster.kubeconfig import remove_kubeconfig, write_kubeconfig
lazy from apiserver.cluster.records import Records
lazy from apiserver.envtest.placeholder import exit_with_envtest
lazy from apiserver.envtest.store import HostedStore, claim_data_dir
lazy from kvcluster import AsyncCluster
lazy from kvcluster.client.namespace import Relocated

log = logging.getLogger(__name__)


def run_serve(options: ServeOptions, ignored: Mapping[str, str]) -> int:
    """Runs the API server and returns the exit code. `ignored` has the flags without effect, each with the reason."""
    import_aiohttp()
    components = options.components
    clock = VirtualClock(components.time) if components.has_virtual_clock else None

    async def command() -> None:
        for name, reason in ignored.items():
            log.warning("--%s is accepted and ignored: %s", name, reason)
        _check_options(options)
        async with AsyncExitStack() as stack:
            store = await _host_store(options, clock or "real", stack) if options.for_envtest else None
            client = store.client() if store else await connect_to_store(options.etcd_servers, options.etcd_tls)
            stack.push_async_callback(client.close)
            kv = _with_prefix(client, options.etcd_prefix)
            with usage_errors():
                server = await stack.enter_async_context(_serving(options, kv, store, clock or "real"))
            report = f"serving on {server.url}\n"
            if options.admin_kubeconfig is not None:
                _write_admin_kubeconfig(options.admin_kubeconfig, server, stack)
            elif options.needs_default_kubeconfig:
                report += f"kubeconfig: {await _write_default_kubeconfig(server, stack)}\n"
            if store is None:  # a hosted store has a tuner already
                GcTuner().start()  # otherwise collections keep visiting the decoded objects of the watch caches
            keep_free_memory()
            gc.freeze()
            gc.enable()  # cli/__init__.py disabled GC during startup
            echo(report, end="", flush=True)  # in one write, because a script may close the pipe after the first line
            await asyncio.Event().wait()

    return run_command(
        command,
        options.effective_log_level,
        KvClusterError,
        StatusError,
        OSError,
        new_event_loop=None if clock is None else clock.new_event_loop,
    )


def _with_prefix(kv: KvClient, prefix: str) -> KvClient:
    """Returns a client that stores the server's keys under --etcd-prefix."""
    if prefix == DEFAULT_PREFIX:
        return kv
    return Relocated(kv, DEFAULT_PREFIX.encode(), prefix.removesuffix("/").encode())


def _check_options(options: ServeOptions) -> None:
    """Raises UsageError for invalid options, before the store is contacted. An http:// URL would hide a missing file."""
    with usage_errors():
        check_catalog(options.server)
    if not options.etcd_servers:
        raise UsageError("--etcd-servers: specify at least one URL")
    files = {"cafile": options.etcd_cafile, "certfile": options.etcd_certfile, "keyfile": options.etcd_keyfile}
    for name, file in files.items():
        if file and not Path(file).is_file():
            raise UsageError(f"--etcd-{name} {file}: no such file")
    if options.components.test_api and not options.server.access.cert_dir:
        raise UsageError("--test-api needs --cert-dir, where it writes its URL")
    if options.components.test_api and options.etcd_prefix != DEFAULT_PREFIX:
        raise UsageError("--test-api resets the whole store, so it cannot be used with --etcd-prefix")


async def _host_store(options: ServeOptions, time: Time, stack: AsyncExitStack) -> AsyncCluster | None:
    """Starts the store in this process if --etcd-servers names a placeholder. `stack` stops it."""
    exit_with_envtest(options.server.access.cert_dir)
    data_dir = await claim_data_dir(options.etcd_servers)
    return None if data_dir is None else await stack.enter_async_context(HostedStore(data_dir, time))


def _serving(
    options: ServeOptions, kv: KvClient, store: AsyncCluster | None, time: Time
) -> AbstractAsyncContextManager[ApiServer]:
    """Returns a context in which the API server runs. Raises ValueError for an invalid setting."""
    if options.components == ComponentOptions():
        check_observer(options.config, has_simulated_nodes=False)
        return _serving_alone(options, kv)
    return serve_cluster(options, kv, store, time)


@asynccontextmanager
async def _serving_alone(options: ServeOptions, kv: KvClient) -> AsyncIterator[ApiServer]:
    server = ApiServer(options.config, kv)
    server.has_aggregated_roles = options.aggregated_roles
    find_control = cache(partial(_build_control, options, server, kv))
    server.control = lambda request, serve: find_control()(request, serve)
    if options.control_socket:
        server.find_components = partial(request_components, options.control_socket)
    try:
        await server.start()
        yield server
    finally:
        await server.stop()


def _build_control(options: ServeOptions, server: ApiServer, kv: KvClient) -> Extension:
    """Builds the handler of the control API, for `apiserver history`, `top` and `kill`."""
    socket = options.control_socket
    store = StoreControl(options.etcd_servers, options.etcd_tls)
    control = partial(forward_request, socket) if socket else store.handle
    return Records(server.registry, kv, lambda: Client(server.in_process_transport())).with_fallback(control)


def _write_admin_kubeconfig(path: Path, server: ApiServer, stack: AsyncExitStack) -> None:
    try:
        write_kubeconfig(path, server.url, server.credentials, reserve_until=stack)
    except ValueError as cause:
        raise UsageError(f"--admin-kubeconfig: {cause}") from cause


async def _write_default_kubeconfig(server: ApiServer, stack: AsyncExitStack) -> Path:
    """Writes an administrator's kubeconfig, which `stack` removes, and returns its path."""
    with ExitStack() as name_lock:
        try:
            path = await choose_default_kubeconfig(name_lock)
            _write_admin_kubeconfig(path, server, stack)
        except KvClusterError, OSError, UsageError:  # a service may run in a directory that it cannot write to
            path = Path(stack.enter_context(PrivateDir()), "kubeconfig")
            _write_admin_kubeconfig(path, server, stack)
    stack.callback(remove_kubeconfig, path, server.url)
    return path
