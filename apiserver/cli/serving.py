"""`apiserver serve`: runs the API server on its own. Upstream: cmd/kube-apiserver."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from functools import partial
from pathlib import Path

import kvcluster
from apiserver.cli.running import run_command
from apiserver.cli.serve_flags import ServeOptions
from apiserver.client import Client
from apiserver.cluster import Records, StoreControl, forward_request, write_kubeconfig
from apiserver.errors import StatusError
from apiserver.server import ApiServer
from kvcluster.cli.running import UsageError
from kvcluster.client import TlsConfig
from kvcluster.errors import KvClusterError
from kvcluster.terminal import echo

log = logging.getLogger(__name__)


def _check_files(tls: TlsConfig) -> None:
    """Raises UsageError if a TLS file is missing, which would otherwise go unnoticed with an http:// URL."""
    flags = ("--etcd-cafile", "--etcd-certfile", "--etcd-keyfile")
    for flag, file in zip(flags, (tls.ca_file, tls.cert_file, tls.key_file), strict=True):
        if file and not Path(file).is_file():
            raise UsageError(f"{flag} {file}: no such file")


def run_serve(options: ServeOptions, ignored: Mapping[str, str]) -> int:
    """Runs the API server and returns the exit code. `ignored` has the flags without effect, each with the reason."""
    store_tls = TlsConfig(options.etcd_cafile, options.etcd_certfile, options.etcd_keyfile)
    control_socket, admin_kubeconfig = options.control_socket, options.admin_kubeconfig

    async def command() -> None:
        for name, reason in ignored.items():
            log.warning("--%s is accepted and ignored: %s", name, reason)
        if not options.etcd_servers:
            raise UsageError("--etcd-servers: name at least one URL")
        _check_files(store_tls)
        store = await kvcluster.connect(options.etcd_servers, tls=store_tls)
        try:
            server = ApiServer(options.config, store)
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

    return run_command(command, options.effective_log_level, KvClusterError, StatusError, OSError)
