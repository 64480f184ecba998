"""`apiserver serve`: runs the API server on its own. Upstream: cmd/kube-apiserver."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

import kvcluster
from apiserver.cli.options import with_tls
from apiserver.cli.running import run_command
from apiserver.client import Client
from apiserver.cluster import Records, StoreControl, forward_request, write_kubeconfig
from apiserver.config import ApiServerConfig
from apiserver.errors import StatusError
from apiserver.server import ApiServer
from kvcluster.cli.running import UsageError
from kvcluster.client import TlsConfig
from kvcluster.configuration.settings import split_list
from kvcluster.errors import KvClusterError
from kvcluster.terminal import echo


def _check_files(tls: TlsConfig) -> None:
    """Raises UsageError if a TLS file is missing, which would otherwise go unnoticed with an http:// URL."""
    flags = ("--etcd-cafile", "--etcd-certfile", "--etcd-keyfile")
    for flag, file in zip(flags, (tls.ca_file, tls.cert_file, tls.key_file), strict=True):
        if file and not Path(file).is_file():
            raise UsageError(f"{flag} {file}: no such file")


def run_serve(
    etcd_servers: str, store_tls: TlsConfig, config: ApiServerConfig, admin_kubeconfig: Path | None,
    control_socket: Path | None, log_level: str,
) -> int:  # fmt: skip
    """Runs the API server and returns the exit code. Control requests are forwarded to `control_socket`, if given."""

    async def command() -> None:
        endpoints = split_list(etcd_servers)
        if not endpoints:
            raise UsageError("--etcd-servers: name at least one URL")
        _check_files(store_tls)
        store = await kvcluster.connect(endpoints, tls=store_tls)
        try:
            server = ApiServer(with_tls(config), store)
        except ValueError as cause:
            await store.close()
            raise UsageError(str(cause)) from cause
        control = partial(forward_request, control_socket) if control_socket else StoreControl(store, store_tls).handle
        server.control = Records(server.registry, store, lambda: Client(server.in_process_transport())).with_fallback(
            control
        )
        try:
            await server.start()
            if admin_kubeconfig is not None:
                try:
                    write_kubeconfig(admin_kubeconfig, server.url, server.credentials, holds=True)
                except ValueError as cause:
                    raise UsageError(f"--admin-kubeconfig: {cause}") from cause
            echo(f"serving on {server.url}", flush=True)
            await asyncio.Event().wait()
        finally:
            await server.stop()
            await store.close()

    return run_command(command, log_level, KvClusterError, StatusError, OSError)
